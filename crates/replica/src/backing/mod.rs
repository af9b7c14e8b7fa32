//! The rule of `replicas`, which makes [`Mode::Elect`](crate::Mode::Elect) safe on any broker.
//!
//! The program promises that at most N processes run at once, and that all have the same longest lease. Then:
//!
//! 1. A leader's lease holds only while more than N/2 processes back it ([`Grants`]).
//! 2. A process backs one leader at a time, and a new process first waits out the longest lease ([`Promise`]).
//!
//! All processes that ever run fit into N slots, each following an ended one. By rule 2 a slot backs one leader at a
//! time, and any two majorities share a slot. The model is `spec/Backing.tla`.
//!
//! Without `replicas`, the same rules apply once the nodes are known to use several broker processes. N is then the size
//! of a [`Roster`].
//!
//! The rule only shortens the lease that a node would otherwise have. The same messages give a [`Census`], which
//! replaces the Last Wills that a partition of the broker withholds.

mod census;
mod grants;
mod polls;
mod promise;
mod roster;

pub(crate) use census::Census;
pub(crate) use grants::Grants;
pub(crate) use polls::Backing;
pub(crate) use promise::{Promise, Reply};
pub(crate) use roster::Roster;

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use raft::NodeKey;

/// The largest number of replicas. Without a leader, each of them polls all others.
pub const MAX_REPLICAS: u8 = 9;

/// One process of a node.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) name: Name,
    pub(crate) key: NodeKey,
    pub(crate) incarnation: Incarnation,
}

pub(crate) fn majority(replicas: u8) -> usize {
    usize::from(replicas) / 2 + 1
}
