//! What an endpoint sends: bodies that may wait for each other share a frame, and one that is larger than a
//! packet goes in parts.

use bytes::Bytes;

use super::Endpoint;
use crate::channel::frame::{Destination, SEAL_TAG, Sealer};
use crate::channel::keys::ClusterId;
use crate::channel::parts::{self, ANY_PACKET};
use crate::name::Name;
use crate::wire::{Body, Handshake, Value, append_to, to_vec};

/// How many bytes of bodies go in one frame where several do.
pub(super) const TOGETHER: usize = 32 << 10;

/// How much room for the bodies to come is kept.
const KEPT_ROOM: usize = 2 * TOGETHER;

/// Something to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    /// Where.
    pub topic: String,
    /// What.
    pub payload: Bytes,
    /// Whether the broker is to keep it; retained messages go at QoS 1, all others at QoS 0.
    pub retain: bool,
}

impl Publish {
    /// A message that the broker retains.
    pub fn retained(topic: String, payload: Bytes) -> Publish {
        Publish {
            topic,
            payload,
            retain: true,
        }
    }
}

/// Bodies for one process that may share a frame.
pub(super) struct Gathered {
    /// The first of them, which goes alone if no other follows.
    first: Body,
    /// All of them, one behind the other.
    written: Vec<u8>,
    /// Where each ends.
    ends: Vec<usize>,
}

impl Gathered {
    fn new(first: &Body) -> Gathered {
        let mut gathered = Gathered {
            first: first.clone(),
            written: Vec::new(),
            ends: Vec::new(),
        };
        gathered.add(first);
        gathered
    }

    fn add(&mut self, body: &Body) {
        append_to(body, &mut self.written);
        self.ends.push(self.written.len());
    }
}

impl Endpoint {
    /// What is to be published since the last call.
    pub fn take_out(&mut self) -> Vec<Publish> {
        for (to, gathered) in std::mem::take(&mut self.gathered) {
            match gathered.ends.as_slice() {
                [_] => self.send_alone(&to, &gathered.first),
                _ => self.send_together(&to, gathered),
            }
        }
        std::mem::take(&mut self.out)
    }

    /// The frame that was sealed last, until it is taken out.
    pub fn last_out(&self) -> Option<&Bytes> {
        self.out.last().map(|publish| &publish.payload)
    }

    /// To every node of the formed cluster; nothing before there is one.
    pub fn broadcast(&mut self, body: &Body) {
        let topic = self.broadcast_topic.clone();
        self.seal(false, topic, Destination::All, body);
    }

    /// To one process of the formed cluster. Questions and answers wait for [`Endpoint::take_out`], so that
    /// those of one step share a frame: the busier a process is, the fewer frames it sends for each.
    pub fn send(&mut self, to: &Name, body: &Body) {
        if is_gathered(body) {
            if let Some(gathered) = self.gathered.get_mut(to) {
                return gathered.add(body);
            }
            if self.peers.has_admitted(to) {
                return drop(self.gathered.insert(to.clone(), Gathered::new(body)));
            }
        }
        self.send_alone(to, body);
    }

    fn send_together(&mut self, to: &Name, gathered: Gathered) {
        let Gathered { written, ends, .. } = gathered;
        let written = Bytes::from(written);
        let (mut together, mut first, mut last) = (Vec::with_capacity(ends.len()), 0, 0);
        for end in ends {
            if last > first && end - first > TOGETHER {
                self.send_alone(to, &Body::Several(std::mem::take(&mut together)));
                first = last;
            }
            together.push(Value(written.slice(last..end)));
            last = end;
        }
        self.send_alone(to, &Body::Several(together));
    }

    /// Sends a body in a frame of its own.
    fn send_alone(&mut self, to: &Name, body: &Body) {
        let topic = self.topics.unicast(to, &self.name);
        let takes = self.takes as u32;
        let is_least = self.takes < ANY_PACKET;
        if self.peers.is_to_be_told(to, takes, is_least) {
            let news = self.handshake(None, None);
            self.send_in_lobby(to, &news);
        }
        self.seal(false, topic, Destination::One(to), body);
    }

    /// To every process in the lobby.
    pub fn broadcast_in_lobby(&mut self, body: &Body) {
        let topic = self.broadcast_topic.clone();
        self.seal(true, topic, Destination::All, body);
    }

    /// Broadcasts a frame of a cluster that does not exist. Every release takes it for a sign of another leader.
    pub fn broadcast_as_stranger(&mut self) {
        let cluster = ClusterId::new(self.topics.root(), Some(&[0; 32]));
        let name = self.name.clone();
        let sealer = Sealer::new(&self.ring, cluster, name, self.key, self.incarnation);
        let own = self.formed.replace((cluster, sealer));
        self.broadcast(&Body::Probe);
        self.formed = own;
    }

    /// To one process in the lobby.
    pub fn send_in_lobby(&mut self, to: &Name, body: &Body) {
        let topic = self.topics.unicast(to, &self.name);
        self.seal(true, topic, Destination::One(to), body);
    }

    /// A roll call, or the answer to one, to one process or to all.
    pub fn call(&mut self, to: Option<&Name>, body: &Body) {
        let topic = self.topics.roll(to, &self.name);
        let destination = to.map_or(Destination::All, Destination::One);
        self.seal(true, topic, destination, body);
    }

    /// Publishes a body in one frame, or in parts if that would be larger than a packet.
    fn seal(&mut self, lobby: bool, topic: String, to: Destination<'_>, body: &Body) {
        let version = body.version();
        let Some(payload) = self.frame(lobby, to, version, body) else {
            return;
        };
        let limit = self.packet_to(to);
        let packet = limit.unwrap_or(self.takes);
        let fits = packet >= ANY_PACKET
            || payload.len() <= parts::payload_room(packet, parts::topic_length(&topic));
        match (fits, limit) {
            (false, Some(_)) => {
                let written = Bytes::from(to_vec(body));
                for part in parts::split(&written, packet, parts::topic_length(&topic)) {
                    let payload = self.frame(lobby, to, version, &Body::Part(part));
                    self.publish(topic.clone(), payload);
                }
            }
            // The receiver's answer makes its limit known. The body is repeated like any lost frame.
            (false, None) if *body != Body::StatusRequest => {
                self.seal(true, topic, to, &Body::StatusRequest);
            }
            _ => self.publish(topic, Some(payload)),
        }
    }

    /// `None` for the formed cluster before there is one.
    fn frame(
        &mut self,
        lobby: bool,
        to: Destination<'_>,
        version: u8,
        body: &Body,
    ) -> Option<Bytes> {
        let sequence = self.next_sequence();
        let sealer = match lobby {
            true => &self.lobby.1,
            false => &self.formed.as_ref()?.1,
        };
        let written = &mut self.written;
        written.clear();
        append_to(body, written);
        let frame = sealer.seal(version, sequence, to, |frame| {
            frame.reserve_exact(written.len() + SEAL_TAG);
            frame.extend_from_slice(written);
        });
        written.shrink_to(KEPT_ROOM);
        Some(frame)
    }

    fn publish(&mut self, topic: String, payload: Option<Bytes>) {
        self.out.extend(payload.map(|payload| Publish {
            topic,
            payload,
            retain: false,
        }));
    }

    fn next_sequence(&mut self) -> u64 {
        let sequence = self.sequence;
        self.sequence = sequence.checked_add(1).expect("2^64 frames are never sent");
        sequence
    }

    pub(super) fn handshake(&self, challenge: Option<u64>, echo: Option<u64>) -> Body {
        Body::Handshake(Handshake {
            challenge,
            echo,
            speaks: Some(self.speaks),
            takes: Some(self.takes as u32),
            leaving: false,
            several: true,
            lease_ms: self.lease_ms,
            tiebreaker: self.tiebreaker,
            addresses: self.addresses.clone(),
            neighbours: self.neighbours.clone(),
            knows_long_lease: true,
        })
    }

    /// Tells all nodes where this one listens for direct connections, if it does.
    pub fn announce_addresses(&mut self) {
        if self.addresses.is_some() {
            self.broadcast_in_lobby(&Body::Handshake(Handshake {
                addresses: self.addresses.clone(),
                neighbours: self.neighbours.clone(),
                ..Handshake::default()
            }));
        }
    }

    /// Tells all peers that this process ends, so that they need not remember it.
    pub fn say_goodbye(&mut self) {
        self.broadcast_in_lobby(&Body::Handshake(Handshake {
            leaving: true,
            ..Handshake::default()
        }));
    }
}

/// Whether a body may share a frame with others to the same process: questions are repeated until they are answered.
pub(super) fn is_gathered(body: &Body) -> bool {
    matches!(
        body,
        Body::Request(_) | Body::Reply(_) | Body::Watch(_) | Body::Watched(_)
    )
}
