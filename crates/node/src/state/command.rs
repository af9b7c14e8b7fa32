//! Requests of handles to the task behind them: a node's driver, or a client's task.

use std::time::Duration;

use bytes::Bytes;
use replica::local::RenewalSlot;
use replica::{
    Cursor, Done, KeyRange, KeyRing, LeaderTask, Metric, Operation, Reading, RequestError, Tags,
    TaskEnd, Token, Watched,
};
use tokio::sync::{mpsc, oneshot};

use crate::metrics::Metrics;

/// A request of a [`Kv`](crate::Kv) to a node or a client.
#[derive(Debug)]
pub(crate) enum Ask {
    Request {
        operation: Operation,
        timeout: Duration,
        /// Only while the node has left so many clusters for another one; `None`: in any.
        cluster: Option<u64>,
        /// For a session's keep-alive.
        slot: Option<RenewalSlot>,
        answer: oneshot::Sender<std::result::Result<Done, RequestError>>,
    },
    Watch {
        range: KeyRange,
        from: Cursor,
        answer: oneshot::Sender<Watched>,
    },
}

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
    Metrics(oneshot::Sender<Metrics>),
    ClusterFacts(oneshot::Sender<service::ClusterFacts>),
    SetMetric(Metric),
    SetTags(Tags),
    SetRelinquishTimeout(Duration),
    SetKeys(KeyRing),
    SetConfigTrouble(Option<String>),
    /// Take a step, and then answer. Sent after a change of the [`WorkMonitor`](crate::handle::work_monitor::WorkMonitor).
    Wake(Option<oneshot::Sender<()>>),
    Shutdown,
}

/// The channel for the results of tasks.
pub(crate) type TaskEnds = mpsc::UnboundedSender<(Token, TaskEnd)>;
