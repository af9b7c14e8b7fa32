//! The record that a state may lack writes which its cluster has acknowledged.
//!
//! The leader stores it under [`MISSING_WRITES`], and serves no user keys while it is there. `missing_writes.rs` in the
//! `replica` crate says when it is written and deleted.

use std::cmp::Ordering;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::{Entry, LogPosition, NodeKey, Payload};

use crate::leader_record::Commit;
use crate::state::reserved::MISSING_WRITES;
use crate::state::store::Store;
use crate::state::{Action, KeyRange};
use crate::wire::command::{LoggedWrite, OWN};
use crate::wire::{Write, from_slice, to_vec};

/// The user keys may be older than those that another node has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MissingWrites {
    /// How it came to that.
    #[n(0)]
    pub cause: Cause,
    /// The nodes that may have acknowledged such writes.
    #[n(1)]
    pub nodes: Vec<String>,
    /// The node whose return shows whether writes are missing, if there is one.
    #[n(2)]
    pub peer: Option<NodeKey>,
    /// The keys that this state has.
    #[n(3)]
    pub keys: KeysVersion,
    /// Whether the cluster is known to store user keys. Otherwise requests are served, and the first key voids the record.
    #[n(4)]
    pub has_keys: bool,
    /// The last committed entry that the broker showed. The leader passes it on in the place of its own.
    #[n(5)]
    pub committed: Option<Commit>,
}

/// The reason why writes may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Cause {
    /// A node has taken over from a peer that gave no sign.
    #[n(0)]
    SilentPeer,
    /// A node has taken over from a peer that came back without its data.
    #[n(1)]
    LostDisk,
    /// The broker or another node showed a committed entry that the leader's log lacked.
    #[n(2)]
    OldLog,
}

/// Identifies the user keys of one history, and orders them among those of other histories of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct KeysVersion {
    /// The floor of fencing tokens, which each take-over raises.
    #[n(0)]
    pub token_floor: u64,
    /// How often the second node of a pair has got its vote.
    #[n(1)]
    pub pairings: u64,
    /// The end of the log.
    #[n(2)]
    pub log_end: LogPosition,
    /// A checksum of all user keys, with their values and revisions.
    #[n(3)]
    pub checksum: u32,
}

impl KeysVersion {
    /// Describes a state that has applied its log up to `log_end`. This reads all user keys.
    pub fn of(store: &Store, log_end: LogPosition) -> KeysVersion {
        let mut crc = crc32fast::Hasher::new();
        for (key, pair) in store.pairs_of(&KeyRange::Prefix(Bytes::new())) {
            for number in [key.len() as u64, pair.value.len() as u64, pair.modified] {
                crc.update(&number.to_be_bytes());
            }
            crc.update(key);
            crc.update(&pair.value);
        }
        KeysVersion {
            token_floor: store.token_floor(),
            pairings: store.pairings(),
            log_end,
            checksum: crc.finalize(),
        }
    }

    /// Orders two histories by their take-overs, and then by how often they were a pair.
    pub fn compare_origins(&self, other: &KeysVersion) -> Ordering {
        (self.token_floor, self.pairings).cmp(&(other.token_floor, other.pairings))
    }

    /// Orders two histories by the ends of their logs.
    pub fn compare_logs(&self, other: &KeysVersion) -> Ordering {
        (self.log_end.term, self.log_end.index).cmp(&(other.log_end.term, other.log_end.index))
    }
}

impl MissingWrites {
    /// Whether a take-over has stored this record.
    pub fn is_of_take_over(&self) -> bool {
        self.cause != Cause::OldLog
    }

    /// The leader's write that stores this record.
    pub fn store(&self) -> Write {
        Write::Own(vec![Action::put(MISSING_WRITES, to_vec(self))])
    }

    /// The leader's write that deletes the record.
    pub fn delete() -> Write {
        Write::Own(vec![Action::Delete(KeyRange::Key(MISSING_WRITES.into()))])
    }

    /// Whether this entry stores or deletes the record.
    pub fn is_changed_by(entry: &Entry) -> bool {
        let changes = |action: &Action| match action {
            Action::Put { key, .. } | Action::Delete(KeyRange::Key(key)) => key == MISSING_WRITES,
            _ => false,
        };
        let Payload::Command(command) = &entry.payload else {
            return false;
        };
        command.client == OWN
            && matches!(
                LoggedWrite::read(&command.data).map(|it| it.write),
                Ok(Write::Own(actions)) if actions.iter().any(changes)
            )
    }
}

impl Store {
    /// Returns the record of missing writes, unless there is none or it is void.
    pub fn missing_writes(&self) -> Option<MissingWrites> {
        let record: MissingWrites = from_slice(&self.pair(MISSING_WRITES)?.value).ok()?;
        (record.has_keys || !self.has_keys()).then_some(record)
    }
}
