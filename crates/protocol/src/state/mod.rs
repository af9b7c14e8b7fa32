//! The replicated key-value store.
//!
//! This file defines transactions, range reads, leases and their results. They are encoded as CBOR,
//! under the same compatibility rules as the types in `wire`.
//!
//! `store/` applies committed entries. `history.rs` keeps recent changes for watches, `sessions.rs`
//! deduplicates retried writes, and `reserved.rs` lists the keys that the cluster uses itself.

pub mod bounds;
pub mod history;
pub(crate) mod large_buffer;
pub mod leases;
pub mod missing_writes;
pub mod pair;
pub mod queue;
pub mod reserved;
pub mod restore;
pub mod sessions;
pub mod snapshot_file;
pub mod store;
pub mod token_clock;
pub mod tokens;
mod user_keys;

use std::ops::Bound;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::wire::Value;

pub(crate) use reserved::FILES;
pub use reserved::{NODES, RESERVED};

/// How many conditions, and how many actions in either branch, a transaction may have.
pub const MAX_ACTIONS: usize = 128;

/// How many keys one transaction deletes at most.
pub const MAX_DELETED: usize = 10_000;

/// How many keys one transaction goes through at most, to delete, to read or to find the oldest of them.
pub const MAX_LOOKED_AT: usize = 100_000;

/// How many bytes of keys and values one transaction reads at most, 64 B a pair added: its answer is kept
/// for a retry, and fits a frame.
pub const MAX_TRANSACTION_READ: usize = 16 << 10;

/// How many bytes of keys and values one answer to a range or a watch has, where the first pair
/// alone is not longer.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;

/// The bounds of a lease's time to live, in milliseconds.
pub const LEASE_TTL_MS: std::ops::RangeInclusive<u64> = 100..=31_536_000_000;

/// The id of a lease. Keys that are attached to a lease are deleted when it ends.
///
/// Ids are below 2^53. They are partly random, so their order does not tell which lease is older.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct LeaseId(#[n(0)] pub u64);

impl LeaseId {
    /// No lease.
    pub const NONE: LeaseId = LeaseId(0);
}

impl std::fmt::Display for LeaseId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A single key, a prefix, or an interval of keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum KeyRange {
    /// Exactly this key.
    #[n(0)]
    Key(#[cbor(n(0), with = "raft::codec")] Bytes),
    /// All keys that begin with this prefix.
    #[n(1)]
    Prefix(#[cbor(n(0), with = "raft::codec")] Bytes),
    /// The half-open interval `from..to`.
    #[n(2)]
    Interval {
        /// The inclusive start.
        #[cbor(n(0), with = "raft::codec")]
        from: Bytes,
        /// The exclusive end, or `None` for no upper bound.
        #[n(1)]
        to: Option<Value>,
    },
}

impl KeyRange {
    /// Returns the smallest key that the range can contain.
    pub fn start(&self) -> &Bytes {
        match self {
            KeyRange::Key(start) | KeyRange::Prefix(start) => start,
            KeyRange::Interval { from, .. } => from,
        }
    }

    /// Returns whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        if key.starts_with(RESERVED) && !self.start().starts_with(RESERVED) {
            return false;
        }
        match self {
            KeyRange::Key(only) => key == only,
            KeyRange::Prefix(prefix) => key.starts_with(prefix),
            KeyRange::Interval { from, to } => {
                from <= key && to.as_ref().is_none_or(|to| key < to.0)
            }
        }
    }

    /// Where to look for it in an ordered map; what is found there may still not be meant.
    #[doc(hidden)]
    pub fn bounds(&self) -> (Bound<Bytes>, Bound<Bytes>) {
        match self {
            KeyRange::Key(key) => (Bound::Included(key.clone()), Bound::Included(key.clone())),
            KeyRange::Prefix(prefix) => {
                let beyond = beyond_prefix(prefix).map_or(Bound::Unbounded, Bound::Excluded);
                (Bound::Included(prefix.clone()), beyond)
            }
            // A map refuses bounds that are the wrong way round.
            KeyRange::Interval { from, to: Some(to) } if to.0 <= *from => {
                (Bound::Included(from.clone()), Bound::Excluded(from.clone()))
            }
            KeyRange::Interval { from, to } => {
                let beyond = to.as_ref().map(|to| Bound::Excluded(to.0.clone()));
                let from = Bound::Included(from.clone());
                (from, beyond.unwrap_or(Bound::Unbounded))
            }
        }
    }

    #[doc(hidden)]
    pub fn keys_fit(&self, max: usize) -> bool {
        let to_fits = match self {
            KeyRange::Interval { to: Some(to), .. } => to.0.len() <= max,
            _ => true,
        };
        self.start().len() <= max && to_fits
    }
}

/// The first key beyond all that begin with `prefix`.
fn beyond_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut beyond = prefix[..=last].to_vec();
    beyond[last] += 1;
    Some(beyond.into())
}

/// A key with its value and metadata.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KeyValue {
    /// The key.
    #[cbor(n(0), with = "raft::codec")]
    pub key: Bytes,
    /// The value. It is empty if only keys were requested.
    #[cbor(n(1), with = "raft::codec")]
    pub value: Bytes,
    /// The revision at which the key was created.
    #[n(2)]
    pub created: u64,
    /// The revision at which the key was last changed.
    #[n(3)]
    pub modified: u64,
    /// How often the key has been set since it was created, beginning with 1.
    #[n(4)]
    pub version: u64,
    /// The lease that the key is attached to, if any.
    #[cbor(n(5), with = "raft::codec::unless_default", has_nil)]
    pub lease: LeaseId,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum KeyEvent {
    /// The key was set. [`KeyValue::modified`] is the revision of the change.
    #[n(0)]
    Put(#[n(0)] KeyValue),
    /// The key was deleted.
    #[n(1)]
    Delete {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
        /// The revision.
        #[n(1)]
        revision: u64,
    },
}

impl KeyEvent {
    /// Returns the key that changed.
    pub fn key(&self) -> &Bytes {
        match self {
            KeyEvent::Put(KeyValue { key, .. }) | KeyEvent::Delete { key, .. } => key,
        }
    }

    /// Returns the revision of the change.
    pub fn revision(&self) -> u64 {
        match self {
            KeyEvent::Put(KeyValue { modified, .. }) => *modified,
            KeyEvent::Delete { revision, .. } => *revision,
        }
    }

    /// Its key and value, in bytes.
    #[doc(hidden)]
    pub fn size(&self) -> usize {
        match self {
            KeyEvent::Put(KeyValue { key, value, .. }) => key.len() + value.len(),
            KeyEvent::Delete { key, .. } => key.len(),
        }
    }
}

// Transactions.

/// An atomic if-then-else on the store. All its changes get the same revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transaction {
    /// The conditions, all of which must hold. An empty list always holds.
    #[n(0)]
    pub conditions: Vec<Condition>,
    /// The actions to run if the conditions hold. Each sees the effects of those before it.
    #[n(1)]
    pub then: Vec<Action>,
    /// The actions to run if a condition fails.
    #[n(2)]
    pub otherwise: Vec<Action>,
}

impl Transaction {
    /// Creates a transaction that runs the actions unconditionally.
    pub fn of(then: impl Into<Vec<Action>>) -> Transaction {
        Transaction::when([], then)
    }

    /// Creates a transaction that runs the actions if all conditions hold, and does nothing otherwise.
    pub fn when(
        conditions: impl Into<Vec<Condition>>,
        then: impl Into<Vec<Action>>,
    ) -> Transaction {
        Transaction {
            conditions: conditions.into(),
            then: then.into(),
            otherwise: Vec::new(),
        }
    }

    /// The actions of both branches.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.then.iter().chain(&self.otherwise)
    }
}

impl Condition {
    /// Holds if the key's value, version, revision or lease equals `target`.
    pub fn equal(key: impl Into<Bytes>, target: Target) -> Condition {
        Condition {
            key: key.into(),
            target,
            comparison: Comparison::Equal,
        }
    }
}

impl Action {
    /// Sets a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Action {
        Action::put_with(key, value, None)
    }

    /// Sets a key that is deleted when the lease ends.
    pub fn put_with(
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: Option<LeaseId>,
    ) -> Action {
        let (key, value) = (key.into(), value.into());
        Action::Put { key, value, lease }
    }

    /// Reads all keys of a range.
    pub fn get(range: KeyRange) -> Action {
        Action::Get { range, oldest: 0 }
    }
}

/// A condition on one key, in a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Condition {
    /// The key.
    #[cbor(n(0), with = "raft::codec")]
    pub key: Bytes,
    /// The field to compare, and the value to compare it with.
    #[n(1)]
    pub target: Target,
    /// The comparison operator.
    #[n(2)]
    pub comparison: Comparison,
}

/// A field of a key, and the value to compare it with.
///
/// For a missing key, all numeric fields are 0, and its value is neither equal to, less than nor greater than any
/// other.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Target {
    /// The key's value, compared bytewise.
    #[n(0)]
    Value(#[cbor(n(0), with = "raft::codec")] Bytes),
    /// How often the key has been set since it was created.
    #[n(1)]
    Version(#[n(0)] u64),
    /// The revision at which the key was created.
    #[n(2)]
    Created(#[n(0)] u64),
    /// The revision at which the key was last changed.
    #[n(3)]
    Modified(#[n(0)] u64),
    /// The key's lease.
    #[n(4)]
    Lease(#[n(0)] LeaseId),
}

/// The operator of a [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Comparison {
    /// The key's field equals the target.
    #[n(0)]
    Equal,
    /// The key's field differs from the target.
    #[n(1)]
    NotEqual,
    /// The key's field is less than the target.
    #[n(2)]
    Less,
    /// The key's field is greater than the target.
    #[n(3)]
    Greater,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Action {
    /// Sets a key.
    #[n(0)]
    Put {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
        /// Its new value.
        #[cbor(n(1), with = "raft::codec")]
        value: Bytes,
        /// The lease to attach the key to.
        #[n(2)]
        lease: Option<LeaseId>,
    },
    /// Deletes up to 10,000 keys.
    #[n(1)]
    Delete(#[n(0)] KeyRange),
    /// Reads keys. A transaction can read 16 KiB in total.
    #[n(2)]
    Get {
        /// The keys to read.
        #[n(0)]
        range: KeyRange,
        /// The maximum number of keys to read, oldest first, or 0 for all.
        #[n(1)]
        oldest: u32,
    },
    /// Adds to a key whose value is a decimal number, or sets it if it is absent.
    #[n(3)]
    Add {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
        /// The amount to add.
        #[n(1)]
        delta: i64,
    },
}

/// The result of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transacted {
    /// The store's revision after the transaction.
    #[n(0)]
    pub revision: u64,
    /// Whether the conditions held.
    #[n(1)]
    pub succeeded: bool,
    /// The result of each action that ran.
    #[n(2)]
    pub results: Vec<ActionResult>,
    /// The Raft term in which the transaction was logged.
    #[n(3)]
    pub term: u64,
}

/// The result of one [`Action`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ActionResult {
    /// A key was set.
    #[n(0)]
    Put,
    /// This number of keys was deleted.
    #[n(1)]
    Deleted(#[n(0)] u64),
    /// The keys that were read: oldest first if their number was limited, and otherwise sorted by key.
    #[n(2)]
    Got(#[n(0)] Vec<KeyValue>),
    /// The counter's new value.
    #[n(3)]
    Sum(#[n(0)] i64),
}

// Reads.

/// A request for one page of a range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RangeRequest {
    /// The keys to read.
    #[n(0)]
    pub range: KeyRange,
    /// Starts after this key. To get the next page, pass the last key of the previous one.
    #[n(1)]
    pub after: Option<Value>,
    /// The maximum number of keys, or 0 for as many as fit in a page.
    #[n(2)]
    pub limit: u32,
    /// Whether to leave out the values.
    #[n(3)]
    pub keys_only: bool,
    /// Whether to return only the number of keys.
    #[n(4)]
    pub count_only: bool,
}

impl RangeRequest {
    /// Requests the keys of `range` without their values.
    pub fn keys(range: KeyRange) -> RangeRequest {
        RangeRequest {
            keys_only: true,
            ..RangeRequest::all(range)
        }
    }

    /// Requests the keys and values of `range`.
    pub fn all(range: KeyRange) -> RangeRequest {
        RangeRequest {
            range,
            after: None,
            limit: 0,
            keys_only: false,
            count_only: false,
        }
    }
}

/// The result of reading a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct RangeReading {
    /// The store's revision at the time of the read.
    #[n(0)]
    pub revision: u64,
    /// The keys and values, sorted by key.
    #[n(1)]
    pub pairs: Vec<KeyValue>,
    /// Whether the range has more keys after this page.
    #[n(2)]
    pub more: bool,
    /// The number of keys in the range, if `count_only` was set.
    #[n(3)]
    pub count: Option<u64>,
}

// Leases.

/// The terms on which a lease was granted or renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LeaseGrant {
    /// The lease's id.
    #[n(0)]
    pub lease: LeaseId,
    /// The TTL in milliseconds, counted from the request.
    #[n(1)]
    pub ttl_ms: u64,
    /// The cluster's bound on how far any clock drifts, in parts per million.
    #[n(2)]
    pub drift_ppm: u32,
}

impl LeaseGrant {
    /// Returns how long after the request the lease is guaranteed to live: its TTL minus an allowance for clock drift.
    pub fn certain(&self) -> std::time::Duration {
        let drift = u128::from(self.drift_ppm.min(99_999));
        let micros = u128::from(self.ttl_ms) * 1_000 * (1_000_000 - drift) / (1_000_000 + drift);
        std::time::Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }
}

/// The status of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LeaseStatus {
    /// The lease's id.
    #[n(0)]
    pub lease: LeaseId,
    /// Its time to live, in milliseconds.
    #[n(1)]
    pub ttl_ms: u64,
    /// The remaining time in milliseconds, by the leader's clock.
    #[n(2)]
    pub remaining_ms: u64,
    /// The number of keys that are attached to it.
    #[n(3)]
    pub keys: u64,
}

// Watches.

/// From where on changes are wanted: from this revision, without so many of its first changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Cursor {
    /// The revision.
    #[n(0)]
    pub revision: u64,
    /// How many changes of that revision have been seen or passed over.
    #[cbor(n(1), with = "raft::codec::unless_default", has_nil)]
    pub skip: u32,
}

impl Cursor {
    /// All changes from `revision` on, itself included.
    pub fn from(revision: u64) -> Cursor {
        Cursor { revision, skip: 0 }
    }
}

/// What a watch has seen.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Watched {
    /// Every change from the cursor up to `next`, in order; perhaps none.
    #[n(0)]
    Events {
        /// The changes.
        #[n(0)]
        events: Vec<KeyEvent>,
        /// Where to go on.
        #[n(1)]
        next: Cursor,
    },
    /// Changes from there on are no longer kept: read anew, and watch from the reading's revision.
    #[n(1)]
    Compacted {
        /// The first revision that is still kept.
        #[n(0)]
        oldest: u64,
    },
    /// This node holds no state: ask another.
    #[n(2)]
    Unavailable,
    /// Not now, for this reason: a limit is reached.
    #[n(3)]
    Refused(#[n(0)] String),
}
