//! A running node: its events, and how it gives up the lead when its program hangs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_over_mqtt::{RaftNode, Role};
use serde::Serialize;
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::task::JoinSet;

use crate::answer::{Event, NodeInfo, StatusInfo};
use crate::failure::Failure;
use crate::lock;
use crate::options::Options;
use crate::stall::Stall;

/// How many events may wait for a slow program. Beyond it log lines and changes are left out.
const EVENTS: usize = 1_024;

/// A node that another language has started.
pub(crate) struct Node {
    pub(crate) raft: RaftNode,
    pub(crate) events: AsyncMutex<mpsc::Receiver<Event>>,
    metric: Arc<Mutex<Option<f64>>>,
    _tasks: JoinSet<()>,
}

/// The state of a node at this moment.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeState {
    /// Whether it is the only leader.
    pub is_leader: bool,
    /// The fencing token, if it is.
    pub token: Option<u64>,
    /// Role, term, leader and problems.
    pub status: StatusInfo,
    /// The nodes that are there.
    pub nodes: Vec<NodeInfo>,
}

impl Node {
    pub(crate) async fn start(options: &Options, stall: Stall) -> Result<Node, Failure> {
        let (events, told) = mpsc::channel(EVENTS);
        let raft = options.node()?.start().await?;
        let metric = Arc::new(Mutex::new(options.metric));
        let mut tasks = JoinSet::new();
        tasks.spawn(tell_lead(raft.clone(), events.clone()));
        let logs = options.log == Some(true);
        tasks.spawn(tell_changes(raft.clone(), events.clone(), logs));
        let guard = LeadGuard {
            raft: raft.clone(),
            metric: Arc::clone(&metric),
            stall,
            events,
        };
        tasks.spawn(guard.watch());
        Ok(Node {
            raft,
            events: AsyncMutex::new(told),
            metric,
            _tasks: tasks,
        })
    }

    /// Why a request failed: where the node has ended by itself, the request tells only that it has ended.
    pub(crate) async fn explain(&self, failure: Failure) -> Failure {
        if failure.code != "CLOSED" {
            return failure;
        }
        let ended = self.raft.stopped().await;
        let with_cause = |error| Failure::new("CLOSED", format!("the node has stopped: {error}"));
        ended.map_or_else(with_cause, |()| failure)
    }

    pub(crate) async fn set_metric(&self, metric: f64) -> Result<(), Failure> {
        self.raft.set_metric(metric).await?;
        *lock(&self.metric) = Some(metric);
        Ok(())
    }

    pub(crate) fn state(&self) -> NodeState {
        let token = self.raft.fencing_token();
        let nodes = self.raft.presence_manager().active_nodes();
        NodeState {
            is_leader: token.is_some(),
            token: token.map(|token| token.0),
            status: StatusInfo::from(&self.raft.status()),
            nodes: nodes.into_iter().map(NodeInfo::from).collect(),
        }
    }
}

/// Tells when the node becomes the only leader, and when it is no more.
async fn tell_lead(raft: RaftNode, events: mpsc::Sender<Event>) {
    while let Ok(leadership) = raft.leadership().await {
        let token = leadership.token().0;
        if events.send(Event::Leader { token }).await.is_err() {
            return;
        }
        leadership.lost().await;
        drop(leadership);
        if events.send(Event::Follower).await.is_err() {
            return;
        }
    }
}

/// Tells what has changed, with `logs` what the node logs, and at last how it ended.
async fn tell_changes(raft: RaftNode, events: mpsc::Sender<Event>, logs: bool) {
    let (mut log, mut last_line) = (raft.watch_log(), 0);
    let mut tell_log = || {
        let lines = logs.then(|| raft.log_lines(last_line));
        for line in lines.into_iter().flatten() {
            last_line = line.number;
            let (line, level) = (line.message, line.level);
            let _ = events.try_send(Event::Log { line, level });
        }
    };
    let mut statuses = raft.watch_status();
    let mut told = None;
    let ended = loop {
        tell_log();
        let status = StatusInfo::from(&*statuses.borrow_and_update());
        if told.as_ref() != Some(&status) {
            told = Some(status.clone());
            let _ = events.try_send(Event::Change { status });
        }
        tokio::select! {
            changed = statuses.changed() => if changed.is_err() { break raft.stopped().await },
            Ok(()) = log.changed(), if logs => {}
            ended = raft.stopped() => break ended,
        }
    };
    tell_log();
    let failure = ended.err().map(|error| Failure::of_end(&error));
    let (code, message) = failure
        .map(|failure| (failure.code, failure.message))
        .unzip();
    let _ = events.send(Event::Ended { code, message }).await;
}

/// How long the library itself may take to stop acting as the leader.
const SOON: Duration = Duration::from_millis(300);

/// How long a program that does not hang has to stop what it does as the leader.
pub(crate) const RELINQUISH: Duration = Duration::from_secs(10);

/// Gives up the lead of a program that hangs: its work stands still, and another could do it.
struct LeadGuard {
    raft: RaftNode,
    metric: Arc<Mutex<Option<f64>>>,
    stall: Stall,
    events: mpsc::Sender<Event>,
}

impl LeadGuard {
    async fn watch(self) {
        loop {
            self.stall.begun().await;
            let _ = self.events.try_send(Event::Stalled { stalled: true });
            self.step_aside().await;
            let _ = self.events.try_send(Event::Stalled { stalled: false });
        }
    }

    /// Leads no more until the program gives a sign of life.
    async fn step_aside(&self) {
        let metric = *lock(&self.metric);
        // Otherwise the next leader would hand back to a better one.
        if metric.is_some() {
            let _ = self.raft.set_metric(f64::MAX).await;
        }
        // What the program acts under it cannot give up now; what this library does, it gives up soon.
        let _ = self.raft.set_relinquish_timeout(SOON).await;
        while self.stall.lasts() {
            if self.raft.role() == Some(Role::Leader) {
                // Refused while no other voter can lead: then it is asked again.
                let _ = self.raft.transfer(None).await;
            }
            self.stall.pause().await;
        }
        let _ = self.raft.set_relinquish_timeout(RELINQUISH).await;
        let metric = *lock(&self.metric);
        if let Some(metric) = metric {
            let _ = self.raft.set_metric(metric).await;
        }
    }
}
