//! A replicated key-value store with transactions, leases and watches.
//!
//! Get a [`Kv`] from [`RaftNode::kv`](crate::RaftNode::kv) or [`Client::kv`](crate::Client::kv). Any node or client can
//! read and write. A write returns once a majority of the voters has it on disk, and a read sees every write that
//! returned before it.
//!
//! ```no_run
//! use raft_over_mqtt::kv::{KeyEvent, KeyRange};
//!
//! # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
//! let kv = node.kv();
//! kv.put("door/1", "open").await?;
//!
//! let (doors, mut changes) = kv.list_and_watch(KeyRange::Prefix("door/".into())).await?;
//! println!("there are {} doors", doors.len());
//! loop {
//!     match changes.next().await? {
//!         KeyEvent::Put(door) => println!("{:?} is now {:?}", door.key, door.value),
//!         KeyEvent::Delete { key, .. } => println!("{key:?} was deleted"),
//!     }
//! }
//! # }
//! ```
//!
//! # Keys and revisions
//!
//! Each write or transaction that changes something gets a new *revision*, which is the same on every node. A
//! [`KeyValue`] records the revisions at which its key was created and last modified, how often it has been set, and
//! its lease.
//!
//! Keys that begin with `_/` belong to the cluster, and can be written only in transactions. Only the leader writes
//! below `_/node/`, where it keeps a JSON value for each node that is online. Its fields are `key` (the node id),
//! `incarnation` (which changes at each start), `role`, `metric` and `tags`.
//!
//! # Transactions
//!
//! A [`Transaction`] tests its conditions, and runs one of two lists of actions. Each action sees the effects of those
//! before it. They take effect together at one revision, and if one is impossible, the whole transaction fails.
//!
//! # Watches
//!
//! A [`Watch`] reports every change from a revision that you choose, in order and exactly once. The cluster keeps only
//! recent changes. Asking for older ones fails with [`Compacted`](crate::Error::Compacted), which names the oldest
//! revision that is available. As a `Stream`, a watch ends after its first error.
//!
//! # Leases
//!
//! A lease expires after its time to live (TTL) unless it is renewed, and all its keys are then deleted at one
//! revision. It always ends for its holder, at [`Granted::until`], before it ends for anyone else. A new leader gives
//! every lease its full TTL again.
//!
//! [`Kv::put_with_ttl`] gives a key a lease of its own. A later plain `put` makes the key permanent.
//!
//! # Retries
//!
//! The library retries a write until its timeout. The write is applied once, and a retry gets the same answer,
//! whichever route it takes and whichever node leads by then. The outcome is [`Unknown`](crate::Error::Unknown) if the
//! write times out, or if the cluster no longer remembers the client.
//!
//! # Limits
//!
//! The store is meant for small state, and every node keeps all of it in memory.
//!
//! | | at most | error beyond the limit |
//! |---|---|---|
//! | size of a key | 1 KiB | `TooLarge` |
//! | size of a value. For `compare_and_swap`, the expected and the new value together | 64 KiB | `TooLarge` |
//! | size of all keys and values, plus 64 B for each pair | 64 MiB, of which 60 MiB for user keys | `Full` |
//! | conditions of a transaction, and actions in each branch | 128 each, and 96 KiB together | `TooLarge` |
//! | keys that a transaction deletes | 10,000 | `Refused` |
//! | keys that a transaction examines | 100,000 | `Refused` |
//! | bytes that a transaction reads, plus 64 B for each pair | 16 KiB | `Refused` |
//! | changes that are kept for watches | 10,000, and 4 MiB | `Compacted` |
//! | leases | 65,536 | `Full` |
//! | keys of one lease | 10,000 | `Refused` |
//! | unanswered requests of one client | 16,384, of which 4,096 writes | `Busy` |
//! | unanswered transactions of one client that include a read, as taking a lock does | 31 | none: the next one waits |
//! | clients whose writes are remembered for retries | 4,096, and 16 MiB of answers | none: the least recent client is forgotten |
//! | different ranges that one client watches. Each lock or election that it holds counts as one | 256 | `Refused`. A further lock can still be held, but its removal is checked only once in each TTL |
//! | watches at one node, counting its own and each range that a client watches | 16,384 | `Refused` |
//! | name of a lock, election, barrier or group | 256 B, without `/` | `Refused` |
//!
//! The 4 MiB that user keys cannot take are enough for about 40,000 locks, waiters and elections.

// This comes first in the API reference: see `lib.rs`.
pub(crate) mod handle;

pub(crate) mod callers;
pub(crate) mod command;
pub(crate) mod commit_time;
mod expiring;
pub(crate) mod renewals;
mod watch;
pub(crate) mod watchers;

#[doc(inline)]
pub use replica::{
    Action, ActionResult, Comparison, Condition, KeyEvent, KeyRange, KeyValue, LEASE_TTL_MS,
    LeaseGrant, LeaseId, LeaseStatus, MAX_VALUE, RangeReading, RangeRequest, Reading, Target,
    Transacted, Transaction, Value, Write, Written,
};

pub(crate) use self::handle::{Asks, FirstAnswer, Interceptor};
pub use self::handle::{Granted, Kv};
pub use self::watch::Watch;
