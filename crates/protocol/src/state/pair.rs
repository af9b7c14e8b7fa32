//! A stored value with its revisions, and its cost against the limit of the state.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::state::{KeyValue, LeaseId};

/// The cost of a pair beside its key and value.
pub const PAIR_OVERHEAD: usize = 64;

/// The value and the metadata of a stored key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Pair {
    /// The value.
    #[cbor(n(0), with = "raft::codec")]
    pub value: Bytes,
    /// The revision at which the key came to be.
    #[n(1)]
    pub created: u64,
    /// The revision that last changed it.
    #[n(2)]
    pub modified: u64,
    /// How often it was set since it came to be.
    #[n(3)]
    pub(crate) version: u64,
    /// The lease whose end deletes the key.
    #[cbor(n(4), with = "raft::codec::unless_default", has_nil)]
    pub lease: LeaseId,
}

impl Pair {
    pub(crate) fn called(&self, key: &Bytes) -> KeyValue {
        KeyValue {
            key: key.clone(),
            value: self.value.clone(),
            created: self.created,
            modified: self.modified,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// The cost of a pair against the state's bound.
pub(crate) fn cost(key: &[u8], pair: &Pair) -> usize {
    key.len() + pair.value.len() + PAIR_OVERHEAD
}
