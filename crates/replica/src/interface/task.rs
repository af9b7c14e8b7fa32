//! Tasks that a node does as the leader or not at all, and their results. `serve/tasks.rs` carries them out.

use bytes::Bytes;
use protocol::name::Metric;
use protocol::state::{ActionResult, KeyRange, RangeReading, RangeRequest, Transaction};
use protocol::wire::Members;
use raft::{Term, Time};

use crate::client::requests::Token;
use crate::interface::WriteId;

/// A task for this node as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderTask {
    /// The caller's token, given back at the end.
    pub token: Token,
    /// The work to do.
    pub work: Work,
    /// The task was asked for no earlier than this.
    pub since: Time,
    /// The task's deadline: it is not begun from then on, and has ended by then.
    pub until: Time,
}

/// The kinds of work that a leader can be asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Nothing: to know that it leads is enough.
    Confirm,
    /// Lists the members of the cluster.
    Members,
    /// Reads keys.
    Range(RangeRequest),
    /// Changes keys.
    Write {
        /// The key to read if the conditions do not hold.
        key: Bytes,
        /// The change.
        transaction: Transaction,
        /// Nothing is done if a key in one of these ranges has a lease.
        unleased: Vec<KeyRange>,
        /// The write's identity; `None`: its copies are not recognised.
        write_id: Option<WriteId>,
    },
    /// Does no write, and tells what a copy of it has come to, if one came before: else
    /// [`TaskEnd::Busy`].
    Recall {
        /// The key that the write changes.
        key: Bytes,
        /// The write's identity.
        write_id: WriteId,
    },
}

/// The result of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    /// This node led.
    Confirmed,
    /// The members of the cluster.
    Members {
        /// The members and the cluster's settings.
        members: Members,
        /// The leader's term.
        term: Term,
        /// The leader's metric.
        metric: Metric,
    },
    /// The keys.
    Range(RangeReading),
    /// The write has been looked at, now or as the copy of an earlier one.
    Written {
        /// The write's conditions held, and the key is changed.
        applied: bool,
        /// The revision that it made; where it made none, the state's.
        revision: u64,
        /// Where it is not applied, the key as it stands, without its value.
        found: RangeReading,
        /// The results of its actions; none for a copy.
        results: Vec<ActionResult>,
        /// The write had been done before.
        repeated: bool,
    },
    /// A key that the write would change has a lease: nothing was done.
    Leased,
    /// This node does not lead, or cannot tell: nothing was done, and nothing is to be said.
    NotLeader,
    /// The leader had no room for the write, or was replaced before it had: nothing was done.
    Busy,
    /// The state is full: nothing was done.
    Full(u64),
    /// The task cannot be done, for this reason.
    Refused(String),
    /// The write was proposed, and whether it was done is not known.
    Unknown,
}
