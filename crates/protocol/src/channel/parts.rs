//! Bodies that are larger than what a broker takes in one packet, sent in parts.
//!
//! ```text
//! body of 60 kB ─► Part 0 of 4, sequence 70 ┐
//!                  Part 1 of 4, sequence 71 ├─► the receiver puts them together: 70 + 71 + 72 + 73
//!                  …                        ┘
//! ```
//!
//! Each part is a frame like any other: sealed, fresh, taken once. The parts of one body have
//! consecutive sequence numbers, so that a part's own number and place tell which body it is of. If one
//! is lost, so is the body, and the protocol that sent it recovers as from the loss of any frame.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use litemap::LiteMap;
use raft::NodeKey;

use crate::channel::frame::{HEADER, Header, MAX_BODY, SEAL_TAG};
use crate::channel::keys::Incarnation;
use crate::wire::Part;

/// The largest MQTT packet that is ever needed: what fits it need not be asked about.
pub const ANY_PACKET: usize = 256 << 10;

/// The smallest packet that bodies are cut for: a peer with a lower limit gets larger ones and misses them.
pub(crate) const LEAST_PACKET: u32 = 4 << 10;

/// What MQTT puts before topic and payload, at most: kind, length, the topic's length, a packet id, and
/// the length of no properties.
const PACKET_HEAD: usize = 16;

/// What a part has beside its bytes.
const PART_HEAD: usize = 16;

/// The most parts that a body has: enough for the largest body and a broker that takes 4 KiB.
const MAX_PARTS: u32 = 64;

/// How many bodies of one process are put together at once: parts of two topics may overtake each other.
const MAX_OF_ONE: usize = 4;

/// How many bytes of parts are kept of all processes together.
const MAX_BYTES: usize = 8 << 20;

/// How many bodies are put together at once.
const MAX_BEGUN: usize = 512;

/// How long a topic is at most where its dots are encoded.
pub(crate) fn topic_length(topic: &str) -> usize {
    topic.len() + 2 * topic.matches('.').count()
}

/// How long the payload of a packet to a topic may be, where a packet has at most `packet` bytes.
pub(crate) fn payload_room(packet: usize, topic: usize) -> usize {
    packet.saturating_sub(PACKET_HEAD + topic)
}

/// How long a frame's body may be, likewise.
pub fn body_room(packet: usize, topic: usize) -> usize {
    payload_room(packet, topic).saturating_sub(HEADER + SEAL_TAG)
}

/// A body in parts that fit packets of at most `packet` bytes to a topic.
pub(crate) fn split(body: &Bytes, packet: usize, topic: usize) -> impl Iterator<Item = Part> {
    let least = body.len().div_ceil(MAX_PARTS as usize).max(1);
    let room = body_room(packet, topic).saturating_sub(PART_HEAD);
    let room = room.max(least);
    let count = body.len().div_ceil(room) as u32;
    (0..count).map(move |place| {
        let from = place as usize * room;
        Part {
            place,
            count,
            data: body.slice(from..(from + room).min(body.len())),
        }
    })
}

/// A part that no correct process sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadPart;

/// What has come of bodies that are not complete.
#[derive(Default)]
pub(crate) struct Assembly {
    /// By process and the sequence number of the first part.
    begun: BTreeMap<(NodeKey, Incarnation, u64), Begun>,
    bytes: usize,
    /// How many parts have been taken.
    taken: u64,
}

struct Begun {
    parts: LiteMap<u32, Bytes>,
    count: u32,
    bytes: usize,
    /// When the last of them came, by the number of parts taken until then.
    touched: u64,
}

impl Assembly {
    /// Takes a part that came in a fresh frame; the body, if that completes it.
    pub(crate) fn take(&mut self, header: &Header, part: Part) -> Result<Option<Bytes>, BadPart> {
        let Part { place, count, data } = part;
        let first = header.sequence.checked_sub(u64::from(place));
        let (true, Some(first)) = (place < count && count <= MAX_PARTS, first) else {
            return Err(BadPart);
        };
        let key = (header.node_key, header.incarnation, first);
        self.taken += 1;
        let begun = self.begun.entry(key).or_insert_with(|| Begun {
            parts: LiteMap::new(),
            count,
            bytes: 0,
            touched: 0,
        });
        begun.touched = self.taken;
        begun.bytes += data.len();
        self.bytes += data.len();
        let replaced = begun.parts.insert(place, data);
        if begun.count != count || begun.bytes > MAX_BODY || replaced.is_some() {
            self.forget(key);
            return Err(BadPart);
        }
        if begun.parts.len() == count as usize {
            let body = begun.parts.values().fold(
                BytesMut::with_capacity(begun.bytes),
                |mut body, part| {
                    body.extend_from_slice(part);
                    body
                },
            );
            self.forget(key);
            return Ok(Some(body.freeze()));
        }
        self.make_room(key);
        Ok(None)
    }

    fn forget(&mut self, key: (NodeKey, Incarnation, u64)) {
        if let Some(begun) = self.begun.remove(&key) {
            self.bytes -= begun.bytes;
        }
    }

    /// Drops the oldest body of the sender of `key` if that has too many, and of all senders the bodies that
    /// have waited longest for a part.
    fn make_room(&mut self, key: (NodeKey, Incarnation, u64)) {
        let (node, incarnation, _) = key;
        let of_it = (node, incarnation, 0)..=(node, incarnation, u64::MAX);
        if self.begun.range(of_it.clone()).count() > MAX_OF_ONE
            && let Some(oldest) = self.begun.range(of_it).next().map(|(key, _)| *key)
        {
            self.forget(oldest);
        }
        while self.bytes > MAX_BYTES || self.begun.len() > MAX_BEGUN {
            let oldest = self.begun.iter().min_by_key(|(_, begun)| begun.touched);
            let Some(oldest) = oldest.map(|(key, _)| *key) else {
                return;
            };
            self.forget(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::channel::frame::{Destination, Sealer, VERSION};
    use crate::channel::keys::{ClusterId, ClusterKey, KEY_BYTES, KeyId, KeyRing};
    use crate::name::Name;

    fn header(node: u128, sequence: u64) -> Header {
        Header {
            version: 2,
            key_id: KeyId(0),
            cluster: ClusterId([0; 8]),
            node_key: NodeKey(node),
            incarnation: Incarnation([1; 16]),
            sequence,
        }
    }

    fn body(length: usize) -> Bytes {
        (0..length).map(|n| n as u8).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testsize::sized(8, 256)))]

        /// Whatever the order, a body is what it was, and each part fits its packet.
        #[test]
        fn parts_make_the_body(
            length in 1..MAX_BODY,
            packet in 4_096..40_000_usize,
            topic in 1..300_usize,
            order in any::<u64>(),
        ) {
            let body = body(length);
            let mut parts: Vec<Part> = split(&body, packet, topic).collect();
            let count = parts.len();
            parts.sort_by_key(|part| order.rotate_left(part.place) ^ u64::from(part.place));
            let mut assembly = Assembly::default();
            for (n, part) in parts.into_iter().enumerate() {
                let size = crate::wire::to_vec(&crate::wire::Body::Part(part.clone())).len();
                prop_assert!(size <= body_room(packet, topic), "{size} of {packet}");
                let header = header(1, 100 + u64::from(part.place));
                let whole = assembly.take(&header, part);
                prop_assert_eq!(whole, Ok((n + 1 == count).then(|| body.clone())));
            }
            prop_assert_eq!((assembly.bytes, assembly.begun.len()), (0, 0));
        }
    }

    /// The size of a PUBLISH packet without properties.
    fn packet_size(topic: &str, payload: &[u8]) -> usize {
        let after_length = 2 + topic.len() + 2 + 1 + payload.len();
        let length = match after_length {
            0..128 => 1,
            128..16_384 => 2,
            16_384..2_097_152 => 3,
            _ => 4,
        };
        1 + length + after_length
    }

    #[test]
    fn a_sealed_body_that_fills_its_room_fits_its_packet() {
        let ring = KeyRing::of(ClusterKey::from_bytes([7; KEY_BYTES]));
        let from = Name::new("a").expect("a name");
        let incarnation = Incarnation([1; 16]);
        let sealer = Sealer::new(&ring, ClusterId([0; 8]), from, NodeKey(1), incarnation);
        let topic = "raft/plant/rpc/all/a";
        for limit in [LEAST_PACKET as usize, 20_480, ANY_PACKET] {
            let body = body(body_room(limit, topic.len()));
            let write = |bytes: &mut Vec<u8>| bytes.extend_from_slice(&body);
            let frame = sealer.seal(VERSION, 1, Destination::All, write);
            let size = packet_size(topic, &frame);
            let nearly_full = limit - PACKET_HEAD..=limit;
            assert!(nearly_full.contains(&size), "{size} of {limit} bytes");
        }
    }

    #[test]
    fn parts_that_contradict_each_other_are_refused() {
        let part = |place, count, length| Part {
            place,
            count,
            data: body(length),
        };
        let mut assembly = Assembly::default();
        let refused = [
            (5, part(0, 0, 1)),
            (5, part(2, 2, 1)),
            (5, part(0, MAX_PARTS + 1, 1)),
            (5, part(6, 9, 1)),
            (5, part(0, 2, MAX_BODY + 1)),
        ];
        for (sequence, part) in refused {
            let label = format!("{} of {}", part.place, part.count);
            let taken = assembly.take(&header(1, sequence), part);
            assert_eq!(taken, Err(BadPart), "{label}");
        }
        assert_eq!(assembly.take(&header(1, 5), part(0, 3, 1)), Ok(None));
        assert_eq!(assembly.take(&header(1, 6), part(1, 2, 1)), Err(BadPart));
        assert_eq!((assembly.bytes, assembly.begun.len()), (0, 0));
    }

    /// Unfinished bodies take bounded memory, and do not keep other senders from beginning theirs.
    #[test]
    fn what_is_never_completed_is_bounded() {
        let part = || Part {
            place: 0,
            count: 2,
            data: body(60_000),
        };
        let mut assembly = Assembly::default();
        for n in 0..100 {
            assert_eq!(assembly.take(&header(1, 10 * n), part()), Ok(None));
        }
        assert_eq!(assembly.begun.len(), MAX_OF_ONE);
        for node in 2..1_000 {
            assert_eq!(assembly.take(&header(node, 7), part()), Ok(None));
            assert!(assembly.bytes <= MAX_BYTES && assembly.begun.len() <= MAX_BEGUN);
        }
    }
}
