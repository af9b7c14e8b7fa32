//! Requests of handles to the task behind them: a node's driver, or a client's task.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use replica::local::RenewalSlot;
use replica::{
    Cursor, Done, KeyRange, KeyRing, LeaderTask, Metric, Operation, RangeReading, RangeRequest,
    Reading, RequestError, Tags, TaskEnd, Token, Watched,
};
use tokio::sync::{mpsc, oneshot};

use crate::kv::callers::is_cancellable;
use crate::metrics::Metrics;
use crate::tenure::WriteFence;

/// A request of a [`Kv`](crate::kv::Kv) to a node or a client.
#[derive(Debug)]
pub(crate) enum Ask {
    Request {
        operation: Operation,
        timeout: Duration,
        /// The value of `clusters_left` for which the request is valid; `None`: any.
        cluster: Option<u64>,
        /// For a session's keep-alive.
        slot: Option<RenewalSlot>,
        /// For a write on behalf of a leadership. Only a node gets these.
        fence: Option<WriteFence>,
        answer: oneshot::Sender<std::result::Result<Done, RequestError>>,
    },
    Watch {
        range: KeyRange,
        from: Cursor,
        cluster: Option<u64>,
        answer: oneshot::Sender<Watched>,
    },
}

impl Ask {
    /// Passes the request on, unless its handle belongs to a cluster or history that the node or client has left. Revisions
    /// and leases mean something else in the present one. A request whose caller has gone is dropped.
    pub(crate) fn admit(self, clusters_left: &AtomicU64) -> Option<Ask> {
        if let Ask::Request {
            operation, answer, ..
        } = &self
            && answer.is_closed()
            && is_cancellable(operation)
        {
            return None;
        }
        let (Ask::Request { cluster, .. } | Ask::Watch { cluster, .. }) = &self;
        if cluster.is_none_or(|cluster| cluster == clusters_left.load(Ordering::Relaxed)) {
            return Some(self);
        }
        match self {
            Ask::Request { answer, .. } => drop(answer.send(Err(RequestError::NoSuchLease))),
            Ask::Watch { answer, .. } => drop(answer.send(REPLACED)),
        }
        None
    }
}

/// The answer to a watch whose state was replaced by that of another cluster or history.
pub(crate) const REPLACED: Watched = Watched::Compacted { oldest: 0 };

/// A command of a handle to a node.
#[derive(Debug)]
pub(crate) enum Command {
    Ask(Ask),
    /// The caller knows the task by its own token.
    Task(LeaderTask, TaskEnds),
    GetStale {
        key: Bytes,
        answer: oneshot::Sender<Reading>,
    },
    RangeStale {
        request: RangeRequest,
        answer: oneshot::Sender<RangeReading>,
    },
    Metrics(oneshot::Sender<Metrics>),
    ClusterFacts(oneshot::Sender<status::ClusterFacts>),
    SetMetric(Metric),
    SetTags(Tags),
    SetKeys(KeyRing),
    SetConfigProblem(Option<replica::Problem>),
    /// Take a step, and then answer. Sent after a change of the [`WorkMonitor`](crate::node::work_monitor::WorkMonitor).
    Wake(Option<oneshot::Sender<()>>),
    TakeOver,
    Shutdown,
}

/// The channel for the results of tasks.
pub type TaskEnds = mpsc::UnboundedSender<(Token, TaskEnd)>;
