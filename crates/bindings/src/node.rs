//! A running node: its events, and how it gives up the lead when its program hangs.

use std::path::PathBuf;
use std::time::Duration;

use raft_over_mqtt::__private::WarningLimit;
use raft_over_mqtt::RaftNode;
use serde::Serialize;
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::task::JoinSet;

use crate::answer::{Event, NodeInfo, StatusInfo};
use crate::failure::Failure;
use crate::options::Options;
use crate::presence;
use crate::stall::Stall;

/// How many events may wait for a slow program. Beyond it log lines and changes are left out.
const EVENTS: usize = 1_024;

/// How long a node steps down by default.
const STEP_DOWN: Duration = Duration::from_mins(1);

/// A node that another language has started.
pub(crate) struct Node {
    pub(crate) raft: RaftNode,
    events: AsyncMutex<Events>,
    /// The absolute path of the node's data directory, as given or chosen by default.
    pub(crate) data_dir: PathBuf,
    _tasks: JoinSet<()>,
}

/// The events that the program has yet to take. Presence has its own queue, so that a large fleet crowds nothing out.
struct Events {
    own: mpsc::Receiver<Event>,
    presence: mpsc::Receiver<Event>,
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
        let (events, own) = mpsc::channel(EVENTS);
        let (presence_events, presence) = mpsc::channel(1);
        let raft = options.node()?.start().await?;
        let data_dir =
            std::path::absolute(raft.data_dir()).unwrap_or_else(|_| raft.data_dir().into());
        let mut tasks = JoinSet::new();
        tasks.spawn(tell_lead(raft.passive(), events.clone()));
        let (peers, name) = (raft.presence_manager(), options.id()?);
        tasks.spawn(presence::send_events(peers, presence_events));
        let logs = options.log != Some(false);
        tasks.spawn(tell_changes(raft.passive(), name, events.clone(), logs));
        let guard = LeadGuard {
            raft: raft.clone(),
            stall,
            events,
        };
        tasks.spawn(guard.watch());
        Ok(Node {
            raft,
            events: AsyncMutex::new(Events { own, presence }),
            data_dir,
            _tasks: tasks,
        })
    }

    /// The next event; `None` once there are no more.
    pub(crate) async fn next_event(&self) -> Option<Event> {
        let Events { own, presence } = &mut *self.events.lock().await;
        tokio::select! {
            biased;
            event = own.recv() => event,
            Some(event) = presence.recv() => Some(event),
        }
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

    /// Leaves the lead to the other nodes, by default for as long as a candidate of a service does.
    pub(crate) async fn step_down(&self, time: Option<Duration>) -> Result<(), Failure> {
        let time = time.unwrap_or(STEP_DOWN);
        Ok(self.raft.step_down(time).await?)
    }

    pub(crate) fn state(&self) -> NodeState {
        let token = self.raft.passive().fencing_token();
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
async fn tell_changes(raft: RaftNode, name: String, events: mpsc::Sender<Event>, logs: bool) {
    let (mut log, mut last_line) = (raft.watch_log(), 0);
    let mut warnings = WarningLimit::default();
    let mut tell_log = || {
        let lines = logs.then(|| raft.log_lines(last_line));
        for line in lines.into_iter().flatten() {
            last_line = line.number;
            let warning = (line.level != "info").then(|| warnings.format_line(&name, &line));
            let (line, level, last) = (line.message, line.level, line.kind == "stopped");
            let warning = warning.flatten();
            let _ = events.try_send(Event::Log {
                line,
                level,
                warning,
                last,
            });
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

/// Ranks the node last while its program hangs. A hand-over still waits for work that is running.
struct LeadGuard {
    raft: RaftNode,
    stall: Stall,
    events: mpsc::Sender<Event>,
}

impl LeadGuard {
    async fn watch(self) {
        loop {
            self.stall.begun().await;
            let _ = self.events.try_send(Event::Stalled { stalled: true });
            self.raft.set_unresponsive(true);
            self.stall.ended().await;
            self.raft.set_unresponsive(false);
            let _ = self.events.try_send(Event::Stalled { stalled: false });
        }
    }
}
