//! Topics for brokers that do not carry every character.
//!
//! Some brokers speak a protocol of their own behind MQTT. RabbitMQ delivers `a.b` as `a/b`, and NATS
//! before 2.10 refuses it. Towards such a broker the character goes percent-encoded, `a%2Eb`, in every
//! topic and filter of the connection, and the caller sees topics as it wrote them. All other brokers get
//! topics unchanged. Whether a broker carries dots: `echo.rs`.
//!
//! In the same way a prefix can have another name at the broker: [`PrefixMap`].

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The characters that some brokers do not carry, and how they are written then.
pub(crate) const CODES: [(char, &str); 3] = [('.', "%2E"), ('*', "%2A"), (' ', "%20")];

/// The broker was seen to carry dots.
const CARRIES_DOTS: u8 = 0x80;

/// The first levels of topics, as the caller and as the broker know them. Neither has the `/` that follows them.
#[derive(Clone, Debug)]
pub struct PrefixMap {
    /// The caller's name for them.
    pub local: String,
    /// The broker's name for them. It may be empty, and topics then begin with `/`.
    pub remote: String,
}

/// The topic below `to`, if it is below `from`.
fn moved(topic: &str, from: &str, to: &str) -> Option<String> {
    let rest = topic.strip_prefix(from)?.strip_prefix('/')?;
    Some(format!("{to}/{rest}"))
}

/// How the topics of one connection are written at the broker.
#[derive(Debug, Default)]
pub(crate) struct Encoding {
    /// Which characters are encoded: a bit for each of [`CODES`].
    bits: AtomicU8,
    prefix_map: Option<PrefixMap>,
}

impl Encoding {
    pub(crate) fn new(encode_dots: bool, prefix_map: Option<PrefixMap>) -> Self {
        let bits = AtomicU8::new(encode_dots.into());
        Self { bits, prefix_map }
    }

    /// A topic with the broker's name for its prefix.
    pub(crate) fn map_prefix<'a>(&self, topic: &'a str) -> Cow<'a, str> {
        let map = self.prefix_map.as_ref();
        let remote = map.and_then(|map| moved(topic, &map.local, &map.remote));
        remote.map_or(Cow::Borrowed(topic), Cow::Owned)
    }

    pub(crate) fn encodes(&self, character: char) -> bool {
        self.chosen().any(|(chosen, _)| chosen == character)
    }

    /// From now on this character is encoded. False if it was before, or never is.
    pub(crate) fn add(&self, character: char) -> bool {
        let place = CODES.iter().position(|(c, _)| *c == character);
        let bit = place.map_or(0, |place| 1 << place);
        self.bits.fetch_or(bit, Ordering::Relaxed) & bit != bit
    }

    pub(crate) fn carries_dots(&self) -> bool {
        self.bits.load(Ordering::Relaxed) & CARRIES_DOTS != 0
    }

    /// The broker brought a dot: none has to be encoded, and what other clients do no longer matters.
    pub(crate) fn found_dot(&self) {
        let plain = |bits| Some((bits | CARRIES_DOTS) & !1);
        let _ = self
            .bits
            .try_update(Ordering::Relaxed, Ordering::Relaxed, plain);
    }

    /// Learns from a topic as the broker brought it.
    pub(crate) fn adopt(&self, topic: &str) {
        if self.carries_dots() {
            return;
        }
        if topic.contains('.') {
            self.found_dot();
        } else if topic.contains(CODES[0].1) {
            self.add('.');
        }
    }

    fn chosen(&self) -> impl Iterator<Item = (char, &'static str)> {
        let bits = self.bits.load(Ordering::Relaxed);
        let codes = CODES.into_iter().enumerate();
        codes.filter_map(move |(place, code)| (bits & (1 << place) != 0).then_some(code))
    }

    /// A topic as the broker is to see it.
    pub(crate) fn encode<'a>(&self, topic: &'a str) -> Cow<'a, str> {
        let mut encoded = self.map_prefix(topic);
        for (character, code) in self.chosen() {
            if encoded.contains(character) {
                encoded = encoded.replace(character, code).into();
            }
        }
        encoded
    }

    pub(crate) fn encode_shared(&self, topic: Arc<str>) -> Arc<str> {
        match self.encode(&topic) {
            Cow::Borrowed(_) => topic,
            Cow::Owned(encoded) => encoded.into(),
        }
    }

    /// Turns a topic of the broker's into the one that the caller knows.
    pub(crate) fn decode(&self, topic: &mut String) {
        for (character, code) in self.chosen() {
            if topic.contains(code) {
                *topic = topic.replace(code, character.encode_utf8(&mut [0; 4]));
            }
        }
        if let Some(map) = &self.prefix_map
            && let Some(local) = moved(topic, &map.remote, &map.local)
        {
            *topic = local;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(encoding: &Encoding, topic: &str) -> String {
        let mut topic = topic.to_owned();
        encoding.decode(&mut topic);
        topic
    }

    #[test]
    fn a_topic_is_unchanged_until_a_character_is_encoded() {
        let encoding = Encoding::default();
        let topic = "raft/a.b/kv/x y*z%2E";
        assert_eq!(encoding.encode(topic), topic);
        assert_eq!(decoded(&encoding, topic), topic);
        assert!(encoding.add('.'));
        assert!(!encoding.add('.'), "it was before");
        assert_eq!(encoding.encode("a.b c"), "a%2Eb c");
        encoding.add(' ');
        encoding.add('*');
        assert_eq!(encoding.encode("a.b c*d/+/#"), "a%2Eb%20c%2Ad/+/#");
        assert_eq!(decoded(&encoding, "a%2Eb%20c%2Ad"), "a.b c*d");
    }

    #[test]
    fn a_prefix_is_mapped_by_whole_levels_in_both_directions() {
        let (local, remote) = ("own".to_owned(), String::new());
        let encoding = Encoding::new(true, Some(PrefixMap { local, remote }));
        for (local, remote) in [("own/raft/a.b", "/raft/a%2Eb"), ("owner/x", "owner/x")] {
            assert_eq!(encoding.encode(local), remote);
            assert_eq!(decoded(&encoding, remote), local);
        }
    }

    /// A client that publishes an encoded name must not keep another from nodes whose dots are carried.
    #[test]
    fn a_dot_that_came_counts_for_more_than_an_encoded_one() {
        let encoding = Encoding::default();
        encoding.adopt("raft/plant/rpc/all/gw-1");
        assert_eq!(encoding.encode("a.b"), "a.b");
        encoding.adopt("raft/plant/rpc/all/a%2Eb");
        assert_eq!(encoding.encode("a.b"), "a%2Eb");
        encoding.adopt("raft/plant/rpc/all/a.b");
        encoding.adopt("raft/plant/rpc/all/a%2Eb");
        assert_eq!(encoding.encode("a.b"), "a.b");
    }
}
