//! Tasks that a node runs as the leader or not at all, and their results. `server/tasks.rs` carries them out.

use bytes::Bytes;
use protocol::name::Metric;
use protocol::state::{ActionResult, KeyRange, RESERVED, RangeReading, RangeRequest, Transaction};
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
    /// The earliest time at which the task may have been requested.
    pub since: Time,
    /// The task's deadline. The task does not start after this time, and has ended by then.
    pub until: Time,
}

/// The kinds of work that a leader can be asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Only confirms that this node leads.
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
        /// The write's identity. Without one, copies of the write are not recognised.
        write_id: Option<WriteId>,
    },
    /// Writes nothing, and returns the result of an earlier copy of the write. If there was none, the result is
    /// [`TaskEnd::Busy`].
    Recall {
        /// The key that the write changes.
        key: Bytes,
        /// The write's identity.
        write_id: WriteId,
    },
}

impl Work {
    /// Whether it reads or writes a key that is not reserved. A recall only repeats an earlier result.
    pub(crate) fn uses_unreserved_keys(&self) -> bool {
        match self {
            Work::Range(request) => !request.range.start().starts_with(RESERVED),
            Work::Write { transaction, .. } => transaction.uses_unreserved_keys(),
            Work::Confirm | Work::Members | Work::Recall { .. } => false,
        }
    }
}

/// The result of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    /// A quorum has confirmed that this node leads.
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
    /// The write was evaluated, either now or as an earlier copy.
    Written {
        /// The write's conditions held, and the key is changed.
        applied: bool,
        /// The revision that the write created, or the state's revision if it created none.
        revision: u64,
        /// The current key without its value, for a write that was not applied.
        found: RangeReading,
        /// The results of its actions; none for a copy.
        results: Vec<ActionResult>,
        /// The write had been done before.
        repeated: bool,
    },
    /// A key that the write would change has a lease: nothing was done.
    Leased,
    /// This node does not lead, or cannot confirm that it does. Nothing was done, and the client should get no answer.
    NotLeader,
    /// The leader had no room for the write, or was replaced before it had room. Nothing was done.
    Busy,
    /// The state is full: nothing was done.
    Full(u64),
    /// The task cannot be done, for this reason.
    Refused(String),
    /// The write was proposed, and whether it was done is not known.
    Unknown,
}
