//! What handles ask of the task behind them: a node's driver, or a client's task.

use std::time::Duration;

use bytes::Bytes;
use replica::{
    Cursor, Done, KeyRange, KeyRing, LeaderTask, Metric, Operation, Reading, RequestError, TaskEnd,
    Token, Watched,
};
use tokio::sync::{mpsc, oneshot};

use crate::metrics::Metrics;

/// What a [`Kv`](crate::Kv) asks of a node or of a client.
#[derive(Debug)]
pub(crate) enum Ask {
    Request {
        operation: Operation,
        timeout: Duration,
        /// Only while the node has left so many clusters for another one; `None`: in any.
        cluster: Option<u64>,
        answer: oneshot::Sender<std::result::Result<Done, RequestError>>,
    },
    Watch {
        range: KeyRange,
        from: Cursor,
        answer: oneshot::Sender<Watched>,
    },
}

/// What a handle asks of a node.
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
    SetMetric(Metric),
    SetRelinquishTimeout(Duration),
    SetKeys(KeyRing),
    Shutdown,
}

/// Where it is told what came of tasks.
pub(crate) type TaskEnds = mpsc::UnboundedSender<(Token, TaskEnd)>;
