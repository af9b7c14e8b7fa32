//! Parses and verifies the retained message on the topic `leader`, which `replica/status/hint.rs` publishes.

use protocol::channel::keys::KeyRing;

/// The part of a hint that tells a node of a pair whether its peer has gone on without it. Any MQTT client may have
/// written it, but only a holder of the cluster key can make the tags in it.
#[derive(serde::Deserialize)]
pub(crate) struct StoredHint {
    pub(crate) leader: String,
    pub(crate) term: u64,
    /// The index of the entry since which the leader of a pair has voted alone.
    pub(crate) alone: Option<u64>,
    pub(crate) cluster_id: Option<String>,
    tag: Option<String>,
    /// The tag was made with a cluster key that this node lacks.
    #[serde(skip)]
    pub(crate) has_other_key: bool,
    /// Tags of the services' copies that have not changed since then.
    #[serde(default)]
    pub(crate) unchanged: Vec<String>,
}

impl StoredHint {
    pub(crate) fn parse(ring: &KeyRing, topic: &str, payload: &[u8]) -> Option<StoredHint> {
        let hint: StoredHint = serde_json::from_slice(payload).ok()?;
        let has_other_key = hint.tag.is_some() && Tagged::verified(ring, topic, payload).is_none();
        Some(StoredHint {
            has_other_key,
            ..hint
        })
    }
}

/// The fields of the hint that a node reads.
#[derive(serde::Deserialize)]
pub(crate) struct Tagged {
    /// Not covered by the tag.
    pub(crate) leader: Option<String>,
    pub(crate) term: u64,
    pub(crate) revision: u64,
    tag: String,
}

impl Tagged {
    pub(crate) fn verified(ring: &KeyRing, topic: &str, payload: &[u8]) -> Option<Tagged> {
        let hint: Tagged =
            (payload.len() <= MAX_HINT).then(|| serde_json::from_slice(payload).ok())??;
        ring.verify(&tagged(topic, hint.term, hint.revision), &hint.tag)
            .then_some(hint)
    }
}

/// A hint has a few hundred bytes.
const MAX_HINT: usize = 4 << 10;

pub(crate) fn tagged(topic: &str, term: u64, revision: u64) -> Vec<u8> {
    format!("leader\n{topic}\n{term}\n{revision}").into_bytes()
}
