//! The handle to a running node.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raft::{LeadershipToken, Role};
use replica::{KeyRing, Metric, Reading, Tags, Written};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{Error, Result};
use crate::kv::command::Command;
use crate::kv::{Asks, Kv};
use crate::log::history::LogLine;
use crate::log::{Log, LogFunction};
use crate::messaging::Messaging;
use crate::metrics::Metrics;
use crate::mutex::lock;
use crate::node::shared::Shared;
use crate::node::status::Status;
use crate::presence::manager::PresenceManager;
use crate::tenure::Tenure;
use crate::timeout::Timeout;

/// A handle to a running node.
///
/// Create one with [`elect`](Self::elect), and pass the work that only one node may do to
/// **[`try_lead`](Self::try_lead)**. Clones are handles to the same node, which shuts down when the last of them is dropped.
///
/// A node also offers [messaging](Self::messaging), [presence](Self::presence_manager), [keys](#reading-and-writing-keys),
/// its [status](#status-and-metrics) and a [health check](Self::health).
///
/// ```no_run
/// use raft_over_mqtt::RaftNode;
///
/// # async fn example() -> raft_over_mqtt::Result<()> {
/// let node = RaftNode::elect("mqtt://127.0.0.1", "gw-1")?.metric(10.0).start().await?;
/// node.try_lead(async |leadership| {
///     leadership.messaging().publish("news", "one node at a time gets here").await
/// })
/// .await?;
/// node.shutdown().await
/// # }
/// ```
///
#[doc = include_str!("exclusive_work.md")]
#[derive(Clone)]
pub struct RaftNode {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    configured: Arc<Configured>,
    stopped: watch::Receiver<Option<Outcome>>,
    request_timeout: Timeout,
    is_passive: bool,
}

/// The settings that a node's owner can read back without waiting for the node's task.
pub(crate) struct Configured {
    pub(crate) log: Log,
    pub(crate) messaging: Messaging,
    /// `PREFIX/CLUSTER`
    pub(crate) topic_root: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) has_replicas: bool,
    pub(crate) stall_timeout: Option<Duration>,
    pub(crate) metric: Mutex<Metric>,
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
}

impl fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.status();
        f.debug_struct("RaftNode")
            .field("role", &status.role)
            .field("term", &status.term)
            .field("leader", &status.leader)
            .finish_non_exhaustive()
    }
}

/// How a node ended.
pub(crate) type Outcome = std::result::Result<(), Arc<Error>>;

/// # Stopping the node
impl RaftNode {
    /// Hands over the lead, tells the other nodes, and stops. The data directory is free afterwards.
    ///
    /// Call this before your program exits, so that the others need not wait for a timeout.
    ///
    /// # Errors
    /// Returns the error that had stopped the node earlier, if there was one.
    pub async fn shutdown(&self) -> Result<()> {
        if Tenure::current(self.shared.address()).is_some() {
            self.shared.watchdog.forget_all();
        }
        // A node that has stopped by itself takes no command, and says why below.
        let _ = self.commands.send(Command::Shutdown).await;
        self.stopped().await.map_err(Error::Ended)
    }

    /// Waits until the node has stopped or was shut down.
    ///
    /// # Errors
    /// Returns the error that stopped the node, if there was one.
    pub async fn stopped(&self) -> std::result::Result<(), Arc<Error>> {
        let mut stopped = self.stopped.clone();
        let outcome = match stopped.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone(),
            Err(_) => None,
        };
        outcome.unwrap_or_else(|| Err(Arc::new(Error::Closed)))
    }
}

/// # Messages, presence and the store
impl RaftNode {
    /// Returns an MQTT client for your own messages, with this node's broker settings. See [`messaging`](crate::messaging).
    pub fn messaging(&self) -> Messaging {
        self.configured.messaging.clone()
    }

    /// Returns a handle that shows which nodes are online. See [`presence`](crate::presence).
    pub fn presence_manager(&self) -> PresenceManager {
        PresenceManager {
            online: Arc::clone(&self.shared.online),
        }
    }

    /// Returns a handle to the [key-value store](crate::kv), with transactions, ranges, watches and leases.
    pub fn kv(&self) -> Kv {
        let kv = Kv::new(Asks::Node(self.commands.clone()), self.request_timeout);
        kv.of_clusters(&self.shared.clusters_left)
            .with_commit_time(&self.shared.commit_time)
            .with_renewals(&self.shared.renewals)
            .with_log(self.logger())
            .of_node(self.shared.address())
            .with_stall_timeout(self.configured.stall_timeout)
            .with_failover(self.shared.failover.get().copied())
    }
}

/// # Reading and writing keys
///
/// These writes succeed on any node. The leader's work should write through [`Leadership::kv`](crate::Leadership::kv).
impl RaftNode {
    /// Sets a key, and returns once a majority has it on disk. Any node can write, not only the leader.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written> {
        self.kv().put(key, value).await
    }

    /// Sets a key to a text. Unlike [`put`](Self::put), it accepts any borrowed strings.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put_str(&self, key: &str, value: &str) -> Result<Written> {
        self.kv().put_str(key, value).await
    }

    /// Reads a key. The read is linearizable: it sees every write that completed before the call.
    ///
    /// For a borrowed key, use [`get_str`](Self::get_str) or pass `key.to_owned()`.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>> {
        let reading = self.kv().read(key).await?;
        Ok(reading.value.map(|value| value.0))
    }

    /// Reads a key as text. Unlike [`get`](Self::get), it accepts any borrowed string.
    ///
    /// # Errors
    /// See [`Kv::get_str`].
    pub async fn get_str(&self, key: &str) -> Result<Option<String>> {
        self.kv().get_str(key).await
    }

    /// Deletes a key. [`Written::applied`] tells whether it existed.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written> {
        self.kv().delete(key).await
    }

    /// Sets a key only if its current value is `expected`.
    ///
    /// An `expected` of `None` requires the key to be absent, and a `value` of `None` deletes it. [`Written::applied`]
    /// tells whether the comparison succeeded.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        self.kv().compare_and_swap(key, expected, value).await
    }

    /// Reads a key from this node's own copy. This needs no leader, but the value may be outdated.
    ///
    /// # Errors
    /// Fails if the node has stopped or is a witness.
    pub async fn get_stale(&self, key: impl Into<Bytes>) -> Result<Reading> {
        if self.shared.status.borrow().witness {
            return Err(Error::Refused("a witness holds no state".to_owned()));
        }
        let (answer, answered) = oneshot::channel();
        self.send(Command::GetStale {
            key: key.into(),
            answer,
        })
        .await?;
        answered.await.map_err(|_| Error::Closed)
    }
}

/// # Finding the leader
impl RaftNode {
    /// Returns whether this node is the only leader right now.
    ///
    /// At most one node at a time returns `true`, provided that clocks stay within the drift bound. Nodes of
    /// [`elect`](Self::elect) must also have the same failover time and election timeout. `docs/how-it-works.md` lists all limits.
    /// The answer can change at any moment, so use [`try_lead`](Self::try_lead) for work that takes time.
    ///
    /// A program that calls this may act on the answer, so from then on its node competes by its metric even without work.
    /// The same goes for [`fencing_token`](Self::fencing_token), [`leadership`](Self::leadership) and
    /// [`watch_status`](Self::watch_status), but not for [`status`](Self::status). A node that is still starting does take
    /// the lead from such a program, since it cannot tell that there is work.
    pub fn is_leader(&self) -> bool {
        self.fencing_token().is_some()
    }

    /// Returns the current [fencing token](crate::Leadership::token), or `None` if this node is not the leader.
    pub fn fencing_token(&self) -> Option<LeadershipToken> {
        self.note_interest();
        let lease = self.shared.current_lease();
        lease.map(|lease| lease.epoch.token())
    }

    /// Returns the leader's name, if this node knows one.
    pub fn leader(&self) -> Option<String> {
        self.shared.status.borrow().leader.clone()
    }

    /// Waits up to `timeout` until this node knows a leader, and returns its name.
    ///
    /// # Errors
    /// [`Error::NotFormed`] if voters are missing at the cluster's first start, and [`Error::TimedOut`] if there is no
    /// majority. Also fails if the node stops.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<String> {
        let mut status = self.shared.status.subscribe();
        let known = status.wait_for(|status| status.leader.is_some());
        let known = tokio::select! {
            known = tokio::time::timeout(timeout, known) => known,
            stopped = self.stopped() => return Err(stopped.err().map_or(Error::Closed, Error::Ended)),
        };
        match known {
            Ok(Ok(status)) => status.leader.clone().ok_or(Error::Closed),
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => Err(Error::without_leader(self.status().missing_voters, timeout)),
        }
    }

    /// Returns the metric that the leader last reported.
    pub fn leader_metric(&self) -> Option<f64> {
        self.shared.status.borrow().leader_metric
    }

    /// Returns the node's Raft role, or `None` until the cluster is formed.
    ///
    /// Two nodes can briefly both have the role `Leader`. Rely on [`is_leader`](Self::is_leader) instead.
    pub fn role(&self) -> Option<Role> {
        self.shared.status.borrow().role
    }

    /// Returns the node's current Raft term.
    pub fn term(&self) -> u64 {
        self.shared.status.borrow().term
    }
}

/// # This node's settings
impl RaftNode {
    /// Returns this node's name.
    pub fn name(&self) -> &str {
        &self.configured.log.node
    }

    /// Returns this node's metric, or 0 if it has none.
    pub fn metric(&self) -> f64 {
        lock(&self.configured.metric).value()
    }

    /// Changes this node's metric. The lowest metric is preferred as leader.
    ///
    /// # Errors
    /// Fails if the metric is NaN or infinite, or if the node has stopped.
    pub async fn set_metric(&self, metric: f64) -> Result<()> {
        let metric = Metric::new(metric)?;
        let place = self.commands.reserve().await.map_err(|_| Error::Closed)?;
        // Sent under the lock, so that of two callers the same one is last here and in the node.
        let mut configured = lock(&self.configured.metric);
        *configured = metric;
        place.send(Command::SetMetric(metric));
        Ok(())
    }

    /// Replaces all of this node's [tags](crate::NodeBuilder::tag). Other nodes see that as a presence change.
    ///
    /// Each change is also written to the replicated log, so tags do not suit values that change many times a second.
    ///
    /// # Errors
    /// [`Error::Tags`] if the tags exceed their limits, and [`Error::Closed`] if the node has stopped.
    pub async fn set_tags(
        &self,
        tags: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<()> {
        self.send(Command::SetTags(Tags::new(tags)?)).await
    }

    /// Replaces the cluster keys while the node runs. [`KeyFile`](crate::KeyFile) describes how to rotate a key.
    ///
    /// The Last Will of the current broker connection keeps using the key with which that connection began.
    ///
    /// # Errors
    /// Fails if `keys` is empty, or if the node has stopped.
    pub async fn set_keys(&self, keys: impl Into<KeyRing>) -> Result<()> {
        let keys = keys.into();
        if keys.is_insecure() {
            return Err(Error::Missing(
                "the keys of a running node are replaced, not taken away",
            ));
        }
        self.send(Command::SetKeys(keys)).await
    }

    /// Returns the [election timeout](crate::NodeBuilder::election_timeout) that the node started with. If you did not
    /// set it, the node waits longer on a slow link.
    pub fn election_timeout(&self) -> Duration {
        self.configured.election_timeout
    }

    /// Returns the [heartbeat interval](crate::NodeBuilder::heartbeat_interval) that the node started with.
    pub fn heartbeat_interval(&self) -> Duration {
        self.configured.heartbeat_interval
    }
}

/// # Logging
impl RaftNode {
    /// Adds a line to the node's log at level `info`, and passes it to the log function before returning.
    pub fn log(&self, message: impl AsRef<str>) {
        self.configured.log.info(message.as_ref());
    }

    /// Returns the current log function, if there is one.
    pub fn log_function(&self) -> Option<LogFunction> {
        self.configured.log.hook.get()
    }

    /// Replaces the log function. To receive the first lines too, use
    /// [`NodeBuilder::log_function`](crate::NodeBuilder::log_function).
    ///
    /// The function runs in the node's task, so it must neither block nor panic. If it owns a clone of this handle, the
    /// node runs until [`shutdown`](Self::shutdown).
    pub fn set_log_function(&self, log: impl Fn(&str) + Send + Sync + 'static) {
        self.configured.log.hook.replace(Some(Arc::new(log)));
    }

    /// Removes the log function and returns it. Lines still go to `tracing`.
    pub fn take_log_function(&self) -> Option<LogFunction> {
        self.configured.log.hook.replace(None)
    }

    /// Turns the [warnings on stderr](crate::NodeBuilder::stderr_warnings) on or off while the node runs.
    #[doc(hidden)]
    pub fn set_stderr_warnings(&self, is_on: bool) {
        self.configured.log.stderr.set_on(is_on);
    }

    /// Returns the most recent log lines after line `number`, at most 256.
    #[doc(hidden)]
    pub fn log_lines(&self, number: u64) -> Vec<LogLine> {
        self.shared.history.after(number)
    }

    /// Watches the number of the latest log line.
    #[doc(hidden)]
    pub fn watch_log(&self) -> watch::Receiver<u64> {
        self.shared.history.watch()
    }
}

/// # Status and metrics
impl RaftNode {
    /// Returns a snapshot of the node's role, term, leader, log and brokers.
    pub fn status(&self) -> Status {
        self.shared.status.borrow().clone()
    }

    /// Watches the node's [`status`](Self::status) for changes.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.note_interest();
        self.shared.status.subscribe()
    }

    /// Returns the node's counters and histograms, for monitoring.
    ///
    /// # Errors
    /// Fails if the node has stopped.
    pub async fn metrics(&self) -> Result<Metrics> {
        let (answer, answered) = oneshot::channel();
        self.send(Command::Metrics(answer)).await?;
        answered.await.map_err(|_| Error::Closed)
    }

    /// Polls all nodes, and returns the facts for a [verdict](crate::admin::ClusterFacts::verdict).
    ///
    /// This needs no leader, so it leaves the services to you:
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode, unix_ms: u64) -> raft_over_mqtt::Result<()> {
    /// let mut facts = node.cluster_facts().await?;
    /// facts.services = node.kv().services().await.ok();
    /// println!("{}", facts.verdict(unix_ms));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the node has stopped.
    pub async fn cluster_facts(&self) -> Result<status::ClusterFacts> {
        let (answer, answered) = oneshot::channel();
        self.send(Command::ClusterFacts(answer)).await?;
        answered.await.map_err(|_| Error::Closed)
    }
}

impl RaftNode {
    pub(crate) fn new(
        commands: mpsc::Sender<Command>,
        shared: Arc<Shared>,
        configured: Configured,
        stopped: watch::Receiver<Option<Outcome>>,
        request_timeout: Timeout,
    ) -> RaftNode {
        RaftNode {
            commands,
            shared,
            configured: Arc::new(configured),
            stopped,
            request_timeout,
            is_passive: false,
        }
    }

    /// Returns a handle whose calls do not count as the program's interest in the lead. For code that only reports.
    #[doc(hidden)]
    pub fn passive(&self) -> RaftNode {
        RaftNode {
            is_passive: true,
            ..self.clone()
        }
    }

    pub(super) fn is_passive(&self) -> bool {
        self.is_passive
    }

    fn note_interest(&self) {
        if !self.is_passive && self.shared.work().history.on_watched() {
            self.wake();
        }
    }

    pub(crate) fn logger(&self) -> &Log {
        &self.configured.log
    }

    /// Whether the node was configured for a broker that can split.
    pub(crate) fn has_replicas(&self) -> bool {
        self.configured.has_replicas
    }

    /// Reports a mistake in the configuration file in the node's status, or with `None` its end. For `mqraft`; not part
    /// of the stable interface.
    #[doc(hidden)]
    pub async fn set_config_problem(&self, problem: Option<replica::Problem>) -> Result<()> {
        self.send(Command::SetConfigProblem(problem)).await
    }

    /// Whether the brokers allow the node's user more sessions than the node's own. While an extension
    /// tests that, this waits for the result.
    #[doc(hidden)]
    pub async fn allows_sessions(&self) -> bool {
        self.shared.allows_sessions().await
    }

    /// Returns the data directory. For the packages in other languages.
    #[doc(hidden)]
    pub fn data_dir(&self) -> &Path {
        &self.configured.data_dir
    }

    pub(crate) fn topic_root(&self) -> &str {
        &self.configured.topic_root
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Makes the driver take a step. If its queue is full, it is about to take one anyway.
    pub(crate) fn wake(&self) {
        let _ = self.commands.try_send(Command::Wake(None));
    }

    pub(super) async fn send(&self, command: Command) -> Result<()> {
        self.commands.send(command).await.map_err(|_| Error::Closed)
    }
}
