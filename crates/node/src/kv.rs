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
//! The store is meant for small state, and every node keeps all of it in memory. A key can have 1 KiB, a value 64 KiB,
//! and all of them together 60 MiB.

#[doc(inline)]
pub use ::integrations::KeyLine;
#[doc(inline)]
pub use replica::{
    Action, ActionResult, Comparison, Condition, KeyEvent, KeyRange, KeyValue, LEASE_TTL_MS,
    LeaseGrant, LeaseId, LeaseStatus, MAX_VALUE, RangeReading, RangeRequest, Reading, Target,
    Transacted, Transaction, Value, Write, Written,
};

pub use crate::state::import::Imported;
pub use crate::state::kv::{Granted, Kv, Watch};
