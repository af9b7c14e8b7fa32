//! Tests whether a broker is suitable for a cluster, as `mqraft doctor` does.
//!
//! A [`Doctor`] takes a node's settings and does what that node would do: it connects, leaves a Last Will, publishes and
//! subscribes on each topic, retains and clears messages, and measures the time. It checks that each message comes back,
//! because brokers silently drop what their access list forbids. The result is a [`Report`] of [`Finding`]s.
//!
//! ```no_run
//! use raft_over_mqtt::Mqtt;
//! use doctor::{Doctor, Severity};
//!
//! # async fn example() -> raft_over_mqtt::Result<()> {
//! let mqtt = Mqtt::new("mqtt://127.0.0.1")?;
//! let report = Doctor::new(mqtt, "raft", "default", "gw-1", None).examine().await?;
//! for finding in report.findings.iter().filter(|it| it.severity() != Severity::Fine) {
//!     println!("{finding:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The check can run beside a live cluster, even under the name of a running node. Nodes ignore its messages, and it
//! restores any retained message that it changes. It does not check the cluster's health, which `mqraft status` does.

// `test_messages.rs` explains why nodes ignore the messages, and `login.rs` how a running node keeps its session.
//
// in: version, credentials ─► subscriptions ─► is the name taken? ─► each topic, there and back
//                                                 ─► retain, will ─► round trips, sizes, bursts

mod access;
mod findings;
mod login;
mod measures;
mod order;
mod pace;
mod packets;
mod probe;
mod retained;
mod rights;
mod test_messages;
mod test_session;
mod tiebreaker;
mod timeouts;
mod wills;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
pub use findings::{AsTiebreaker, Disorder, Finding, Outcome, Purpose, Report, RoundTrip};
pub use measures::{Pace, Severity};
use mqtt::{DisconnectReason, Incoming, Options, Qos, Version, Will};
pub use probe::{Probe, Probed};
use raft_over_mqtt::__private::{Boxed, SessionTrial, checked};
use raft_over_mqtt::{Error, Mqtt, Result};
use replica::{KeyRing, Name, Publish, Topic};
pub use rights::{Access, Right, Rights};
use test_messages::TestMessages;
use test_session::{Lost, News, TestSession};
pub use timeouts::Timeouts;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How often the first message is sent: at QoS 0 one may be lost.
const PROBES: u32 = 3;

/// How long the first message may take to come back.
const FIRST_PATIENCE: Duration = Duration::from_secs(3);

/// How long the later ones may take: so many times the first one's time, within these. A second, so that
/// a slow moment of this machine is not taken for an access list.
const PATIENCE: u32 = 5;
const SHORTEST_PATIENCE: Duration = Duration::from_secs(1);

/// Running nodes answer a hello within this time.
const HELLO_PATIENCE: Duration = Duration::from_millis(200);

/// How long a process that has our name may take to say so.
const NAME_PATIENCE: Duration = Duration::from_millis(250);

/// On a slow link an examination takes as long as so many connects, at most.
const EXAMINATION_CONNECTS: u32 = 60;
const SLOW_CONNECT: Duration = Duration::from_millis(400);

/// How long a broker may count a session that has ended, and how often to ask.
const ROOM_PATIENCE: Duration = Duration::from_millis(500);
const ROOM_PAUSE: Duration = Duration::from_millis(20);

/// How long a broker may be busy, or limit the rate of connections or subscriptions, and how often to ask.
const BUSY_PATIENCE: Duration = Duration::from_millis(1_500);
const BUSY_PAUSE: Duration = Duration::from_millis(250);

/// How long to listen for the cluster of a process that has our name.
const CLUSTER_PATIENCE: Duration = Duration::from_secs(1);

/// A test of one broker, with the settings that a node would use.
///
/// ```no_run
/// use raft_over_mqtt::Mqtt;
/// use doctor::{Doctor, Severity};
///
/// # async fn example() -> raft_over_mqtt::Result<()> {
/// let mqtt = Mqtt::new("mqtt://127.0.0.1:1883")?;
/// let report = Doctor::new(mqtt, "raft", "plant-a", "gw-1", None).examine().await?;
/// assert!(report.severity() < Severity::Fault, "{:?}", report.findings);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Doctor {
    mqtt: Mqtt,
    prefix: String,
    cluster: String,
    id: String,
    keys: KeyRing,
    voters: Vec<String>,
    election_timeout: Duration,
    /// Otherwise the node's timing follows the link.
    is_timing_set: bool,
    heartbeat_interval: Option<Duration>,
    auto: bool,
    requests: bool,
    mirror: bool,
    tiebreaker: bool,
    thorough: bool,
    node_runs: Option<bool>,
    one_session: bool,
    force_login: bool,
    timeout: Duration,
    is_timeout_set: bool,
}

impl Doctor {
    /// Prepares a test of `mqtt` for the node `id` of `cluster`, with the cluster's topic prefix and keys.
    pub fn new(
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        id: &str,
        keys: impl Into<KeyRing>,
    ) -> Doctor {
        Doctor {
            mqtt,
            prefix: prefix.to_owned(),
            cluster: cluster.to_owned(),
            id: id.to_owned(),
            keys: keys.into(),
            voters: Vec::new(),
            election_timeout: Duration::from_secs(1),
            is_timing_set: false,
            is_timeout_set: false,
            heartbeat_interval: None,
            auto: false,
            requests: false,
            mirror: false,
            tiebreaker: false,
            thorough: false,
            node_runs: None,
            one_session: false,
            force_login: false,
            timeout: Duration::from_secs(10),
        }
    }

    /// Sets the voters, to each of which the node must be able to publish.
    pub fn voters<T: Into<String>>(mut self, voters: impl IntoIterator<Item = T>) -> Doctor {
        self.voters = voters.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the node's election timeout (1 s by default) and heartbeat interval (two fifths of it by default).
    pub fn timing(mut self, election_timeout: Duration, heartbeat: Option<Duration>) -> Doctor {
        self.election_timeout = election_timeout;
        self.is_timing_set = true;
        self.heartbeat_interval = heartbeat;
        self
    }

    /// Sets whether the node has no list of voters, and so must be able to read the leader topic. Off by default.
    pub fn auto(mut self, on: bool) -> Doctor {
        self.auto = on;
        self
    }

    /// Sets whether to test the topics for JSON requests. Off by default.
    pub fn requests(mut self, on: bool) -> Doctor {
        self.requests = on;
        self
    }

    /// Sets whether to test the topics for mirrored keys. Off by default.
    pub fn mirror(mut self, on: bool) -> Doctor {
        self.mirror = on;
        self
    }

    /// Sets whether to test the broker as the tiebreaker of a pair. Off by default.
    pub fn tiebreaker(mut self, on: bool) -> Doctor {
        self.tiebreaker = on;
        self
    }

    /// Also measures how long the broker takes to report a silent client. That takes 1.5 times the keep-alive, and a
    /// few seconds more on Mosquitto. Off by default.
    pub fn thorough(mut self, on: bool) -> Doctor {
        self.thorough = on;
        self
    }

    /// Sets the node's data directory, which shows whether the node is running.
    ///
    /// Some brokers allow only one session per user. If logging in could disconnect the node, the doctor reports
    /// [`Finding::NotLoggedIn`] instead.
    pub fn data_dir(mut self, path: impl AsRef<Path>) -> Doctor {
        self.node_runs = login::is_in_use(path.as_ref());
        self
    }

    /// Declares that the broker allows only one session per user or client id, like
    /// [`raft_over_mqtt::NodeBuilder::one_session`]. By default, the doctor detects this.
    pub fn one_session(mut self, on: bool) -> Doctor {
        self.one_session = on;
        self
    }

    /// Logs in even if that may disconnect a node with the same user. Off by default.
    pub fn force_login(mut self, on: bool) -> Doctor {
        self.force_login = on;
        self
    }

    /// Sets the timeout of the whole test. The default is 10 s. The report names checks that did not fit.
    pub fn timeout(mut self, timeout: Duration) -> Doctor {
        self.timeout = timeout;
        self.is_timeout_set = true;
        self
    }

    /// Sets a minimum timeout, which grows for a distant broker.
    pub fn timeout_or_longer(mut self, least: Duration) -> Doctor {
        (self.timeout, self.is_timeout_set) = (least, false);
        self
    }

    /// Tests the broker.
    ///
    /// Dropping the future may leave a retained status that shows this node as offline. To stop early, use
    /// [`examine_until`](Self::examine_until).
    ///
    /// # Errors
    /// Fails only if a setting is invalid. Problems with the broker are in the report.
    pub async fn examine(self) -> Result<Report> {
        self.examine_until(std::future::pending()).await
    }

    /// Like [`examine`](Self::examine), but stops early and cleans up when `stop` completes.
    ///
    /// # Errors
    /// See [`Doctor::examine`].
    pub async fn examine_until(self, stop: impl Future<Output = ()>) -> Result<Report> {
        let (until_dropped, stopped) = oneshot::channel();
        let mut examining = self.examining(stopped);
        tokio::select! {
            report = &mut examining => return report,
            () = stop => drop(until_dropped),
        }
        examining.await
    }

    // Few programs run the doctor, and with `inline` only those compile its futures.
    #[inline]
    fn examining(self, stopped: oneshot::Receiver<!>) -> Boxed<'static, Result<Report>> {
        Box::pin(self.examine_before(stopped))
    }

    async fn examine_before(self, stopped: oneshot::Receiver<!>) -> Result<Report> {
        let me = checked("node id", &self.id)?;
        let cluster = checked("cluster", &self.cluster)?;
        for voter in &self.voters {
            checked("voter", voter)?;
        }
        self.mqtt.check_keys(&self.keys)?;
        let broker = self.mqtt.url();
        if self.mqtt.clone().split().count() != 1 {
            return Err(Error::Missing("each broker is examined by itself"));
        }
        let mut messages = TestMessages::new(&self.prefix, cluster, me.clone(), self.keys.clone())?;
        if let Some(id) = self.mqtt.given_client_id() {
            messages.known_by(id, self.one_session);
        }
        let started = Instant::now();
        let mqtt = self.mqtt.clone().heard_on(&messages.own_topic());
        let mut examination = Examination {
            options: mqtt.first(),
            deadline: started + self.timeout,
            version: "5",
            is_in: false,
            messages,
            me,
            findings: Vec::new(),
            patience: FIRST_PATIENCE,
            heard: Heard::default(),
            own_works: false,
            status_works: false,
            hangs_up: false,
            dirty: false,
            to_clear: Vec::new(),
            status_by_exact_topic: false,
            one_session: self.one_session,
            filters: Vec::new(),
            doctor: self,
        };
        examination.run(stopped).await?;
        let findings = examination.findings;
        Ok(Report { broker, findings })
    }
}

/// The examination under way.
struct Examination {
    doctor: Doctor,
    options: Options,
    version: &'static str,
    /// A session was let in.
    is_in: bool,
    messages: TestMessages,
    me: Name,
    deadline: Instant,
    findings: Vec<Finding>,
    patience: Duration,
    heard: Heard,
    /// Messages to this node arrive, at some QoS.
    own_works: bool,
    /// Publishing this node's status works.
    status_works: bool,
    /// The broker ends a session for a message that it forbids.
    hangs_up: bool,
    /// This node's status is not as it was.
    dirty: bool,
    /// Topics on which a test value may be retained, and nothing was before.
    to_clear: Vec<String>,
    /// A wildcard did not show this node's status, its exact topic did.
    status_by_exact_topic: bool,
    /// A second session ends the first: this user may have one.
    one_session: bool,
    /// The filters of the main session.
    filters: Vec<String>,
}

/// Messages that the main session has received meanwhile.
#[derive(Default)]
struct Heard {
    /// This node's status as it stands on the broker.
    status: Option<Bytes>,
    /// The leader, as it stands on the broker.
    leader: Option<Bytes>,
    /// Other nodes that sent something.
    others: BTreeSet<Name>,
    /// Other nodes whose status says that they are there.
    online: BTreeSet<Name>,
    /// A process that has our name: its key and incarnation.
    twin: Option<([u8; 16], [u8; 16])>,
    /// A frame of a formed cluster, if one was heard.
    frame: Option<Bytes>,
}

/// Why an examination ends early. What was found stays.
enum End {
    Ended(DisconnectReason),
    NoTime(&'static str),
    Interrupted,
    Wrong(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        End::Wrong(error)
    }
}

type Step<T> = std::result::Result<T, End>;

impl Examination {
    async fn run(&mut self, stopped: oneshot::Receiver<!>) -> Result<()> {
        let examined = tokio::select! {
            examined = self.examine() => examined,
            Err(_) = stopped => Err(End::Interrupted),
        };
        self.tidy_up().await;
        match examined {
            Ok(()) => {}
            Err(End::Wrong(error)) => return Err(error),
            Err(End::Ended(reason)) => {
                if matches!(reason, DisconnectReason::TakenOver) {
                    // No two of our client ids are the same: it is the user that is.
                    self.found(Finding::OneSession);
                }
                self.found(Finding::NotConnected(reason));
            }
            Err(End::Interrupted) => self.found(Finding::Interrupted),
            Err(End::NoTime(what)) => self.found(Finding::NoTime(what)),
        }
        Ok(())
    }

    async fn examine(&mut self) -> Step<()> {
        if !self.may_log_in().await {
            self.found(Finding::NotLoggedIn);
            return Ok(());
        }
        self.connect().await?;
        let filters = self.subscriptions().await?;
        let mut main = self.open(&filters).await?;
        let answered = self.meet(&mut main).await?;
        self.filters = filters.clone();
        if answered {
            self.read_beside(&main).await?;
            if !self.one_session && !self.is_up(&mut main).await? {
                self.one_session = true;
                self.found(Finding::OneSession);
            }
            self.resume(&mut main).await?;
        }
        self.access(&mut main, &filters, answered).await?;
        if !answered {
            main.close().await;
            if self.own_works {
                // At QoS 1 it came back.
                self.found(Finding::RoundTrip(RoundTrip::lost(PROBES as usize)));
            }
            return Ok(());
        }
        self.check_wills(&mut main).await?;
        main.close().await;
        if self.doctor.tiebreaker {
            self.check_tiebreaker().await?;
        }
        let mut own = self.open_own().await?;
        self.pace(&mut own).await?;
        if self.doctor.thorough {
            self.silent_will(&mut own).await?;
        }
        own.close().await;
        if !self.one_session {
            self.check_sessions().await;
        }
        Ok(())
    }

    /// Only consumers need persistent sessions, so a test without a result is left out of the report.
    async fn check_sessions(&mut self) {
        let trial = SessionTrial {
            options: self.options.clone(),
            client_ids: [self.messages.session().0, self.messages.session().0],
            topic: self.messages.own_topic(),
            payload: self.messages.quiet(0),
        };
        if let Ok(Some(keeps)) =
            tokio::time::timeout_at(self.deadline, trial.keeps_messages()).await
        {
            self.found(Finding::KeepsMessages(keeps));
        }
        if let Ok(Some(false)) = tokio::time::timeout_at(self.deadline, trial.keeps_ids()).await {
            self.found(Finding::ReusesPacketIds);
        }
        if let Ok(Some(true)) = tokio::time::timeout_at(self.deadline, trial.sends_copies()).await {
            self.found(Finding::SendsCopies);
        }
    }

    /// Whether no running node's session would end.
    async fn may_log_in(&self) -> bool {
        let Doctor {
            mqtt,
            node_runs,
            one_session,
            force_login,
            ..
        } = &self.doctor;
        let named = mqtt.given_client_id().is_some();
        *force_login || login::may_log_in(&self.options, named, *one_session, *node_runs).await
    }

    fn found(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// The time until then, or that there is none.
    fn until(&self, patience: Duration, what: &'static str) -> Step<Instant> {
        let until = Instant::now() + patience;
        match until <= self.deadline {
            true => Ok(until),
            false => Err(End::NoTime(what)),
        }
    }

    /// Finds the version, and whether we are let in at all.
    async fn connect(&mut self) -> Step<()> {
        let timeout = self.options.connect_timeout.min(self.doctor.timeout);
        self.options.connect_timeout = timeout;
        let lookup = self.options.lookup_timeout.min(self.doctor.timeout);
        self.options.lookup_timeout = lookup;
        let versions: &[Version] = match self.options.version {
            Version::Auto => &[Version::V5, Version::V311],
            Version::V5 => &[Version::V5],
            Version::V311 => &[Version::V311],
        };
        let mut first_reason = None;
        for version in versions {
            self.options.version = *version;
            let since = Instant::now();
            match self.try_open(&[]).await? {
                Ok(test) => {
                    let took = since.elapsed();
                    if !self.doctor.is_timeout_set && took > SLOW_CONNECT {
                        self.deadline += EXAMINATION_CONNECTS * took;
                    }
                    test.close().await;
                    self.is_in = true;
                    self.version = match version {
                        Version::V311 => "3.1.1",
                        _ => "5",
                    };
                    let version = self.version;
                    self.found(Finding::Connected { version, took });
                    if let Some(DisconnectReason::ConnectTimeout { timeout, .. }) = first_reason {
                        self.found(Finding::SilentToVersion5(timeout));
                    }
                    return Ok(());
                }
                Err(
                    reason @ (DisconnectReason::UnsupportedVersion { .. }
                    | DisconnectReason::ClosedByBroker { .. }
                    | DisconnectReason::ConnectTimeout { .. }
                    | DisconnectReason::Refused { .. }
                    | DisconnectReason::Protocol { .. }),
                ) => {
                    first_reason.get_or_insert(reason);
                }
                // It has answered in this version: that says more than its objection to the other.
                Err(reason) => return Err(End::Ended(reason)),
            }
        }
        let reason = first_reason.expect("each version that was tried left a reason");
        Err(End::Ended(reason))
    }

    async fn try_open(
        &mut self,
        filters: &[String],
    ) -> Step<std::result::Result<TestSession, DisconnectReason>> {
        let (client_id, _) = self.messages.session();
        self.open_with(client_id, None, filters).await
    }

    /// Opens a session. Where it is refused although others were not, the one before it may still be counted: a
    /// moment later there is room.
    async fn open_with(
        &self,
        client_id: String,
        will: Option<Will>,
        filters: &[String],
    ) -> Step<std::result::Result<TestSession, DisconnectReason>> {
        let since = Instant::now();
        loop {
            let (options, will) = (self.options.clone(), will.clone());
            let opened = TestSession::open(options, client_id.clone(), will, filters).await?;
            match &opened {
                Err(reason)
                    if self.is_in && is_for_room(reason) && since.elapsed() < ROOM_PATIENCE =>
                {
                    tokio::time::sleep(ROOM_PAUSE).await;
                }
                Err(reason) if is_busy(reason) && since.elapsed() < BUSY_PATIENCE => {
                    self.until(BUSY_PAUSE, "a session with a broker that is busy")?;
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
                _ => return Ok(opened),
            }
        }
    }

    /// Reads what stands on the broker, in a session beside the main one. Where there is no room for a second,
    /// as with RabbitMQ's `max-connections`, the main one makes it.
    async fn read_beside(&mut self, main: &TestSession) -> Step<()> {
        self.step_aside(main).await;
        match self.read_status().await {
            Err(End::Ended(reason)) if !self.one_session && is_for_room(&reason) => {
                self.one_session = true;
                self.found(Finding::OneSession);
                self.step_aside(main).await;
                self.read_status().await
            }
            read => read,
        }
    }

    async fn open(&mut self, filters: &[String]) -> Step<TestSession> {
        match self.try_open(filters).await? {
            Ok(test) => Ok(test),
            Err(reason) => Err(End::Ended(reason)),
        }
    }

    /// Whether a session is still up, now that another has been.
    async fn is_up(&mut self, main: &mut TestSession) -> Step<bool> {
        let (own, marker) = (self.messages.own_topic(), self.messages.quiet(0));
        let _ = main.say(&own, marker.clone(), Qos::AtMostOnce, false);
        let until = self.until(self.patience, "whether a user may have two sessions")?;
        loop {
            match main.hear(until).await {
                News::Message(message) if message.payload == marker => return Ok(true),
                News::Message(message) => self.note(message),
                News::Refused { .. } => {}
                News::Ended(_) => return Ok(false),
                News::Silence => return Ok(true),
            }
        }
    }

    /// Ends the main session where another could not come up beside it.
    async fn step_aside(&self, main: &TestSession) {
        if self.one_session {
            main.close().await;
        }
    }

    /// Opens the main session again, if another one has taken its place.
    async fn resume(&mut self, main: &mut TestSession) -> Step<()> {
        if self.one_session {
            *main = self.open(&self.filters.clone()).await?;
        }
        Ok(())
    }

    /// Finds out whether another process has this name, and which other nodes send something. True if our
    /// own probe came back.
    async fn meet(&mut self, main: &mut TestSession) -> Step<bool> {
        let came_back = self.first_echo(main).await?;
        if let Some(took) = came_back {
            self.patience = (PATIENCE * took).clamp(SHORTEST_PATIENCE, FIRST_PATIENCE);
            let until = Instant::now() + NAME_PATIENCE.max(3 * took);
            self.listen(main, until, |_| false).await?;
        }
        if let Some((key, incarnation)) = self.heard.twin {
            self.found(Finding::NameTaken);
            let until = Instant::now() + CLUSTER_PATIENCE.max(2 * self.doctor.heartbeat());
            self.listen(main, until, |heard| heard.frame.is_some())
                .await?;
            if let Some(frame) = &self.heard.frame {
                self.messages.imitate(frame, key, incarnation);
            }
        }
        Ok(came_back.is_some())
    }

    /// How long the first message took that came back.
    async fn first_echo(&mut self, main: &mut TestSession) -> Step<Option<Duration>> {
        let Publish { topic, payload, .. } = self.messages.probe.clone();
        let since = Instant::now();
        for attempt in 1..=PROBES {
            // What cannot be said does not come back.
            let _ = main.say(&topic, payload.clone(), Qos::AtMostOnce, false);
            let until = (since + FIRST_PATIENCE * attempt / PROBES).min(self.deadline);
            loop {
                match main.hear(until).await {
                    News::Message(message)
                        if message.topic == topic && message.payload == payload =>
                    {
                        return Ok(Some(since.elapsed()));
                    }
                    News::Message(message) => self.note(message),
                    News::Refused { .. } => {}
                    News::Ended(reason) => return Err(End::Ended(reason)),
                    News::Silence => break,
                }
            }
        }
        Ok(None)
    }

    /// Takes what is said until then, or until it is enough.
    async fn listen(
        &mut self,
        main: &mut TestSession,
        until: Instant,
        enough: impl Fn(&Heard) -> bool,
    ) -> Step<()> {
        while !enough(&self.heard) {
            match main.hear(until.min(self.deadline)).await {
                News::Message(message) => self.note(message),
                News::Refused { .. } => {}
                News::Ended(reason) => return Err(End::Ended(reason)),
                News::Silence => break,
            }
        }
        Ok(())
    }

    /// Remembers what a message tells of the cluster.
    fn note(&mut self, message: Incoming) {
        let Incoming {
            topic,
            payload,
            retained,
            ..
        } = message;
        if topic == self.messages.topics.leader() {
            self.heard.leader = (retained && !payload.is_empty()).then_some(payload);
            return;
        }
        match self.messages.topics.parse(&topic) {
            Some(Topic::Status { node }) => {
                let ours = node == self.me;
                if !ours && says_online(&payload) {
                    self.heard.online.insert(node);
                } else if ours && retained && !payload.is_empty() {
                    self.heard.status = Some(payload);
                }
            }
            Some(Topic::Unicast { to, from }) if to == self.me && from == self.me => {
                if self.messages.is_taken_by(payload.clone())
                    && let Some(process) = test_messages::process_of(&payload)
                {
                    self.heard.twin = Some(process);
                }
            }
            Some(Topic::Broadcast { from } | Topic::Unicast { from, .. }) => {
                if self.messages.is_of_a_formed_cluster(&payload) {
                    self.heard.frame = Some(payload);
                }
                if from != self.me {
                    self.heard.others.insert(from);
                }
            }
            _ => {}
        }
    }

    /// Whether this node's status is to be left alone: a process stands behind it, or may.
    fn status_is_in_use(&self) -> bool {
        self.heard.twin.is_some() || self.heard.status.as_deref().is_some_and(says_online)
    }
}

impl Doctor {
    fn heartbeat(&self) -> Duration {
        self.heartbeat_interval
            .unwrap_or_else(|| Timeouts::heartbeat_interval(self.election_timeout))
    }
}

/// Whether a session may have been refused for those that there are: MQTT 3.1.1 has no word of its own for that.
fn is_for_room(reason: &DisconnectReason) -> bool {
    matches!(
        reason.kind(),
        DisconnectReason::Unavailable { .. } | DisconnectReason::NotAuthorised
    )
}

/// Whether the broker has refused a session for now. A node would try again.
fn is_busy(reason: &DisconnectReason) -> bool {
    match reason {
        DisconnectReason::Explained { answer, .. } => answer.is_throttled(),
        reason => matches!(reason, DisconnectReason::Unavailable { .. }),
    }
}

/// A status is JSON; whether it is true is for nodes to find out.
fn says_online(status: &[u8]) -> bool {
    let words: Vec<u8> = status
        .iter()
        .copied()
        .filter(|b| !b.is_ascii_whitespace())
        .collect();
    let online = br#""state":"online""#;
    words.windows(online.len()).any(|window| window == online)
}
