//! The node as its owner holds it: what can be asked of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raft::{LeadershipToken, Role};
use replica::{Change, KeyRing, Members, Metric, Reading, Tags, Write, Written};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{Error, Result};
use crate::handle::presence::PresenceManager;
use crate::handle::shared::{Shared, lock};
use crate::handle::status::Status;
use crate::log::history::LogLine;
use crate::log::{Log, LogFunction};
use crate::metrics::Metrics;
use crate::state::command::Command;
use crate::state::kv::{Asks, Kv};
use crate::timeout::Timeout;

/// One node of a cluster. Clones are handles to the same node; when the last is dropped the node
/// shuts down.
///
/// ```no_run
/// use raft_over_mqtt::{Mqtt, RaftNode};
///
/// # async fn example() -> raft_over_mqtt::Result<()> {
/// let node = RaftNode::initialize(Mqtt::new("mqtt://127.0.0.1:1883")?, "gw-1")
///     .cluster("plant-a")
///     .voters(["gw-1", "gw-2", "gw-3"])
///     .data_dir("/var/lib/mqraft")
///     .metric(10.0)
///     .insecure()
///     .start()
///     .await?;
/// node.put("door", "open").await?;
/// if node.is_leader() {
///     // Exactly one node gets here at a time.
/// }
/// node.shutdown().await
/// # }
/// ```
#[derive(Clone)]
pub struct RaftNode {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    configured: Arc<Configured>,
    stopped: watch::Receiver<Option<Outcome>>,
    request_timeout: Timeout,
}

/// The settings that a node's owner can read back without waiting for the node's task.
pub(crate) struct Configured {
    pub(crate) log: Log,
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
        }
    }

    /// Returns this node's name.
    pub fn name(&self) -> &str {
        &self.configured.log.node
    }

    /// Whether this node is the only leader, for certain, at this moment.
    ///
    /// True only while a quorum confirmed it within the lease, and not before every older
    /// leader's lease has ended: no two nodes return true at the same time, as long as no clock
    /// drifts more than the cluster's bound (docs/timing.md). It answers for the moment of the
    /// call: what takes long afterwards needs [`RaftNode::fencing_token`] with it.
    pub fn is_leader(&self) -> bool {
        self.shared.current_lease().is_some()
    }

    /// The fencing token of an exclusive leadership. It only ever grows.
    pub fn fencing_token(&self) -> Option<LeadershipToken> {
        let lease = self.shared.current_lease();
        lease.map(|lease| lease.epoch.token())
    }

    /// The node's role in consensus; `None` while its cluster is not formed. More than one node
    /// may believe to lead for a moment: [`RaftNode::is_leader`] is the claim to rely on.
    pub fn role(&self) -> Option<Role> {
        self.shared.status.borrow().role
    }

    /// The newest term that the node has taken part in.
    pub fn term(&self) -> u64 {
        self.shared.status.borrow().term
    }

    /// The leader's name, as far as this node knows.
    pub fn leader(&self) -> Option<String> {
        self.shared.status.borrow().leader.clone()
    }

    /// Waits until the node knows a leader, no longer than `timeout`, and returns the leader's name.
    ///
    /// # Errors
    /// [`Error::NotFormed`] names the voters that are missing at the cluster's first start;
    /// [`Error::TimedOut`] if a majority of a formed cluster is missing; why the node stopped, if it did.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<String> {
        let mut status = self.watch_status();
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

    /// The node's metric: lower is better. 0 if none was set, which is worse than any that was.
    pub fn metric(&self) -> f64 {
        lock(&self.configured.metric).value()
    }

    /// Changes the metric; the other nodes learn of it without an election.
    ///
    /// # Errors
    /// When it is NaN or infinite, or the node has stopped.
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

    /// The election timeout that the node started with: [`crate::NodeBuilder::election_timeout`]. One that was not
    /// set is a minimum, and the node waits longer on a slow link.
    pub fn election_timeout(&self) -> Duration {
        self.configured.election_timeout
    }

    /// The heartbeat interval that the node started with: [`crate::NodeBuilder::heartbeat_interval`].
    pub fn heartbeat_interval(&self) -> Duration {
        self.configured.heartbeat_interval
    }

    /// Changes the cluster keys while the node runs: the first seals, all are accepted. No frame is
    /// lost as long as each node accepts what the others seal with; see [`crate::KeyFile`] for the
    /// order of steps. The will that the present session has left at the broker stays under the
    /// key of its beginning.
    ///
    /// # Errors
    /// When there is no key, since a running node does not become insecure, or the node has stopped.
    pub async fn set_keys(&self, keys: impl Into<KeyRing>) -> Result<()> {
        let keys = keys.into();
        if keys.is_insecure() {
            return Err(Error::Missing(
                "the keys of a running node are replaced, not taken away",
            ));
        }
        self.send(Command::SetKeys(keys)).await
    }

    /// Reports a mistake in the configuration file in the node's status, or with `None` its end. For `mqraft`; not part
    /// of the stable interface.
    #[doc(hidden)]
    pub async fn set_config_trouble(&self, why: Option<String>) -> Result<()> {
        self.send(Command::SetConfigTrouble(why)).await
    }

    /// The leader's metric, as it last said.
    pub fn leader_metric(&self) -> Option<f64> {
        self.shared.status.borrow().leader_metric
    }

    /// The nodes that are there.
    pub fn presence_manager(&self) -> PresenceManager {
        PresenceManager {
            shared: Arc::clone(&self.shared),
        }
    }

    /// The node's state: role, term, leader, log and brokers.
    pub fn status(&self) -> Status {
        self.shared.status.borrow().clone()
    }

    /// Every change of how the node is.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    /// The number of messages that were not taken, by reason.
    pub fn rejections(&self) -> BTreeMap<String, u64> {
        self.shared.rejections()
    }

    /// The node's counters and measurements since its start, and its present sizes.
    ///
    /// # Errors
    /// When the node has stopped.
    pub async fn metrics(&self) -> Result<Metrics> {
        let (answer, answered) = oneshot::channel();
        self.send(Command::Metrics(answer)).await?;
        answered.await.map_err(|_| Error::Closed)
    }

    /// Whether the brokers allow the node's user more sessions than the node's own. With
    /// [`opens_sessions`](crate::NodeBuilder::opens_sessions) this waits until that is found out.
    pub async fn allows_sessions(&self) -> bool {
        self.shared.allows_sessions().await
    }

    /// Adds a line of the program to the node's log, at the level `info`. The log function has it when this returns.
    pub fn log(&self, message: impl AsRef<str>) {
        self.configured.log.info(message.as_ref());
    }

    /// The function that is called with every line of the node's log, if there is one.
    pub fn log_function(&self) -> Option<LogFunction> {
        self.configured.log.hook.get()
    }

    /// Replaces the log function, for all clones of this handle. To get the first lines too, use
    /// [`crate::NodeBuilder::log_function`].
    ///
    /// The node's task calls it, so it must neither block nor panic. If it owns a clone of this handle, the node runs
    /// until [`RaftNode::shutdown`].
    pub fn set_log_function(&self, log: impl Fn(&str) + Send + Sync + 'static) {
        self.configured.log.hook.replace(Some(Arc::new(log)));
    }

    /// Removes the log function and returns it. Lines still go to `tracing`.
    pub fn take_log_function(&self) -> Option<LogFunction> {
        self.configured.log.hook.replace(None)
    }

    /// Turns the [warnings on stderr](crate::NodeBuilder::stderr_warnings) on or off while the node runs.
    pub fn set_stderr_warnings(&self, is_on: bool) {
        self.configured.log.stderr.set_on(is_on);
    }

    /// The newest lines of the node's log after line `number`, 256 at most.
    pub fn log_lines(&self, number: u64) -> Vec<LogLine> {
        self.shared.history.after(number)
    }

    /// The number of the newest line of the node's log, whenever there is one more.
    pub fn watch_log(&self) -> watch::Receiver<u64> {
        self.shared.history.watch()
    }

    /// Changes the replicated state. Done once a majority has it on disk.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no answer came in time: the write may have been applied or may yet
    /// be. [`Error::TimedOut`], [`Error::TooLarge`] and [`Error::Busy`]: nothing was changed.
    pub async fn propose(&self, write: Write) -> Result<Written> {
        self.kv().propose(write).await
    }

    /// Sets a key.
    ///
    /// # Errors
    /// As [`RaftNode::propose`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written> {
        self.kv().put(key, value).await
    }

    /// Removes a key; `applied` says whether it was there.
    ///
    /// # Errors
    /// As [`RaftNode::propose`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written> {
        self.kv().delete(key).await
    }

    /// Sets a key, or removes it for a `value` of `None`, if it has the expected value, where
    /// `None` expects it to be absent; `applied` says whether it had.
    ///
    /// # Errors
    /// As [`RaftNode::propose`].
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        self.kv().compare_and_swap(key, expected, value).await
    }

    /// Reads a key, linearizably: what was written before the call is seen (ReadIndex).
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

    /// Sets a key to a text. Unlike [`put`](Self::put), it accepts any borrowed strings.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put_str(&self, key: &str, value: &str) -> Result<Written> {
        self.kv().put_str(key, value).await
    }

    /// Reads a key as it stands on this node: at once, without a leader, and perhaps behind.
    ///
    /// # Errors
    /// When the node has stopped, or is a witness: [`Error::Refused`].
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

    /// Changes how long a transfer waits for each [`crate::Leadership`] to be dropped; at first ten seconds. The next leader
    /// is exclusive only after the lease if one is not dropped by then.
    ///
    /// # Errors
    /// When the node has stopped.
    pub async fn set_relinquish_timeout(&self, timeout: Duration) -> Result<()> {
        self.send(Command::SetRelinquishTimeout(timeout)).await
    }

    /// Transfers leadership to `to`, or to the voter with the best metric. Returns the new leader.
    ///
    /// The work that leadership protects stops first: every [`crate::Leadership`] is told to end, and
    /// the transfer waits for them to be dropped: [`RaftNode::set_relinquish_timeout`].
    ///
    /// # Errors
    /// [`Error::Refused`] and [`Error::NotYet`] say why leadership stayed; [`Error::Unknown`] if no
    /// answer came in time.
    pub async fn transfer(&self, to: Option<&str>) -> Result<String> {
        let from = self.leader().filter(|_| to.is_none());
        self.kv().transfer(to, from).await
    }

    /// The members of the cluster and what it has settled, linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn members(&self) -> Result<Members> {
        self.kv().members().await
    }

    /// Changes members and settings, all at once, by joint consensus; returns the members then.
    ///
    /// # Errors
    /// [`Error::Refused`] and [`Error::NotYet`]: nothing was changed, for that reason.
    /// [`Error::Unknown`]: no answer came in time.
    pub async fn change(&self, change: Change) -> Result<Members> {
        self.kv().change(change).await
    }

    /// The replicated state: transactions, ranges, watches, leases. What is asked of it goes to the
    /// leader; watches are answered from this node's own copy.
    pub fn kv(&self) -> Kv {
        let kv = Kv::new(Asks::Node(self.commands.clone()), self.request_timeout);
        kv.of_clusters(&self.shared.clusters_left)
            .with_commit_time(&self.shared.commit_time)
            .with_renewals(&self.shared.renewals)
            .with_failover(self.shared.failover.get().copied())
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Makes the driver take a step. If its queue is full, it is about to take one anyway.
    pub(super) fn wake(&self) {
        let _ = self.commands.try_send(Command::Wake(None));
    }

    pub(super) async fn send(&self, command: Command) -> Result<()> {
        self.commands.send(command).await.map_err(|_| Error::Closed)
    }

    /// Waits until the node has stopped by itself or was shut down.
    ///
    /// # Errors
    /// Why it had to stop.
    pub async fn stopped(&self) -> std::result::Result<(), Arc<Error>> {
        let mut stopped = self.stopped.clone();
        let outcome = match stopped.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone(),
            Err(_) => None,
        };
        outcome.unwrap_or_else(|| Err(Arc::new(Error::Closed)))
    }

    /// Hands the lead over if it has it, says farewell and stops; the data directory is free
    /// afterwards.
    ///
    /// # Errors
    /// Why the node had stopped before, if it had.
    pub async fn shutdown(&self) -> Result<()> {
        // A node that has stopped by itself takes no command, and says why below.
        let _ = self.commands.send(Command::Shutdown).await;
        self.stopped().await.map_err(Error::Ended)
    }
}
