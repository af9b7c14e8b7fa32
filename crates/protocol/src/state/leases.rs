//! Leases as all nodes agree on them: which there are, how long each lives, and what goes with it.
//! When one ends is for the leader's clock to say (`replica/src/server/lease_clock.rs`); that it has ended, the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::Index;

use crate::state::LeaseId;

/// How many leases there may be.
pub const MAX_LEASES: usize = 65_536;

/// How many keys one lease may hold.
pub const MAX_LEASE_KEYS: usize = 10_000;

/// A tagged id has this bit, which no log index reaches, and no higher one. JavaScript's numbers are exact below 2^53.
const TAGGED: u64 = 1 << 52;

/// How many low bits of a tagged id are random. The others are the low bits of the log index.
const TAG_BITS: u32 = 24;

/// All leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases(BTreeMap<LeaseId, Lease>);

/// One lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// The time to live, in milliseconds.
    pub ttl_ms: u64,
    /// What goes with it.
    pub keys: BTreeSet<Bytes>,
}

impl Leases {
    /// Returns a lease, unless it has ended.
    pub fn get(&self, lease: LeaseId) -> Option<&Lease> {
        self.0.get(&lease)
    }

    /// Returns the number of leases.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no lease.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the leases in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.0.iter().map(|(id, lease)| (*id, lease))
    }

    /// Those after `after`, in order.
    pub(crate) fn after(&self, after: LeaseId) -> impl Iterator<Item = (LeaseId, &Lease)> {
        let beyond = LeaseId(after.0.saturating_add(1));
        self.0.range(beyond..).map(|(id, lease)| (*id, lease))
    }

    /// Whether any lease has a tagged id.
    pub fn has_tagged(&self) -> bool {
        self.after(LeaseId(TAGGED - 1)).next().is_some()
    }

    /// Adds the lease that the entry `at` grants. Returns `None` if there are too many.
    ///
    /// Two histories of a cluster can each grant a lease at the same index, so the leader adds a random `tag`. The
    /// index alone is the id in entries without one, and if the tagged id is in use.
    pub(crate) fn grant(&mut self, at: Index, tag: Option<u32>, ttl_ms: u64) -> Option<LeaseId> {
        if self.0.len() >= MAX_LEASES {
            return None;
        }
        let tagged = tag.map(|tag| tagged_id(at, tag));
        let unused = tagged.filter(|lease| !self.0.contains_key(lease));
        let lease = unused.unwrap_or(LeaseId(at.0));
        self.insert(lease, ttl_ms);
        Some(lease)
    }

    /// Adds a lease without keys.
    pub fn insert(&mut self, lease: LeaseId, ttl_ms: u64) {
        let keys = BTreeSet::new();
        self.0.insert(lease, Lease { ttl_ms, keys });
    }

    pub(crate) fn remove(&mut self, lease: LeaseId) -> Option<Lease> {
        self.0.remove(&lease)
    }

    /// `key` goes with `to` from now on, and no longer with `from`.
    pub fn attach(&mut self, key: &Bytes, from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if let Some(lease) = self.0.get_mut(&from) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.0.get_mut(&to) {
            lease.keys.insert(key.clone());
        }
    }
}

fn tagged_id(at: Index, tag: u32) -> LeaseId {
    let tag = u64::from(tag) % (1 << TAG_BITS);
    LeaseId(TAGGED | (((at.0 << TAG_BITS) | tag) % TAGGED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tagged_id_is_no_log_index_and_is_exact_in_javascript() {
        for (at, tag, id) in [
            (7, None, 7),
            (7, Some(0xAB12_3456), 0x10_0000_0712_3456),
            (u64::MAX, Some(u32::MAX), (1 << 53) - 1),
        ] {
            let mut leases = Leases::default();
            assert_eq!(leases.grant(Index(at), tag, 100), Some(LeaseId(id)));
            assert_eq!(leases.has_tagged(), tag.is_some());
        }
    }

    #[test]
    fn an_id_that_is_in_use_is_not_granted_again() {
        let (mut leases, later) = (Leases::default(), 7 + (1 << 28));
        leases.grant(Index(7), Some(1), 100);
        let second = leases.grant(Index(later), Some(1), 100);
        assert_eq!((second, leases.len()), (Some(LeaseId(later)), 2));
    }
}
