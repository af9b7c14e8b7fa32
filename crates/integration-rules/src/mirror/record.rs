//! What was mirrored, as the replicated state remembers it for the next leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Which keys a broker may retain: those that began with one of these at this revision or later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRecord {
    /// What the keys begin with.
    pub prefixes: BTreeSet<String>,
    /// Keys that were deleted before are not retained any more.
    pub revision: u64,
}

impl MirrorRecord {
    /// Where it stands in the state.
    pub const KEY: &str = replica::reserved::MIRROR;

    /// Reads it; `None` if it was written by something else.
    pub fn read(value: &[u8]) -> Option<MirrorRecord> {
        serde_json::from_slice(value).ok()
    }

    /// The value that holds it.
    pub fn to_value(&self) -> Bytes {
        serde_json::to_vec(self).expect("texts and a number").into()
    }
}
