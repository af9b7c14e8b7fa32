//! The claim under which the program runs: a named election, won by the site that has stood in it
//! longest, or a place of a lock.
//!
//! Each site stands in the queue under a session of its own, so one that vanishes leaves when its session
//! has lived its time, and one that gives up leaves at once. A winner's claim lasts as long as its session
//! is certain to: counted from when the last keep-alive that was confirmed was *sent*, and less the drift
//! of clocks. It is renewed three times in its time to live. The token is the revision at which the
//! site came to stand in the election: a site that wins later came later.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::Duration;

use raft_over_mqtt::{Client, Error, Held, Kv, LockToken, Outage, RaftNode, Session, Timeout};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::holder::{lock_holders, name_lock_holders, name_winners, sign_lock};
use super::settings::{Settings, Wanted};
use super::supervisor::{Grant, Input};
use super::timing::{Moment, Timing};
use crate::exit::{Exit, Failure};
use crate::settings::{Connection, read_key_file};

/// How long one request may take on a fast link. Beyond, it is tried anew.
const REQUEST: Duration = Duration::from_secs(2);

/// A session that was not granted in time gets twice as long at the next try, up to this: a client cannot measure the
/// disks of the nodes.
const LONGEST_REQUEST: Duration = Duration::from_secs(8);

/// How many commit times it may take to have a claim that is free: two requests of two each, and as many for jitter.
const CLAIM_COMMITS: u32 = 8;

/// Each try to find the cluster gets more time, up to so many timeouts: TLS over a slow link may need them.
const MAX_TRIES_LONGER: u32 = 3;

/// How long to wait before what failed is tried again.
const AGAIN: Duration = Duration::from_secs(1);

/// A lock that is not ours by then is waited for, and said to be.
const SAY_AFTER: Duration = Duration::from_secs(2);

/// How long a cluster may be silent before it is looked for anew: another may have taken its place.
const SILENT: Duration = Duration::from_secs(15);

/// How long a claim that was given up for want of time may take to leave the queue.
const GOODBYE: Duration = Duration::from_millis(200);

/// What the end of the session means to the program.
const SESSION_ENDED: &str = "the session behind the claim expired while the cluster did not answer, so the program does not run here";

/// How a cluster is reached.
pub(crate) enum Access {
    /// By a connection of our own.
    Connection(Box<Connection>),
    /// By the node in this process.
    Node(RaftNode),
}

impl Access {
    /// Waits until the node in this process has stopped by itself.
    pub(super) async fn stopped(&self) -> Result<(), Failure> {
        match self {
            Access::Connection(_) => std::future::pending().await,
            Access::Node(node) => Ok(node.stopped().await?),
        }
    }
}

/// The client or node that carries requests to the cluster.
#[derive(Clone)]
pub(crate) enum Cluster {
    Client(Client),
    Node(RaftNode),
}

impl Cluster {
    fn kv(&self) -> Kv {
        match self {
            Cluster::Client(client) => client.kv().with_timeout_or_longer(REQUEST),
            Cluster::Node(node) => node.kv().with_timeout_or_longer(REQUEST),
        }
    }

    /// Why there is no session with a broker, where there is none.
    fn broker_fault(&self) -> Option<String> {
        match self {
            Cluster::Client(client) => client.broker_fault(),
            Cluster::Node(node) => {
                let connected = node.status().connected;
                (!connected).then(|| "this node has no session".to_owned())
            }
        }
    }

    /// Waits until the node in this process has stopped by itself.
    pub(crate) async fn stopped(&self) -> Result<(), Failure> {
        match self {
            Cluster::Client(_) => std::future::pending().await,
            Cluster::Node(node) => Ok(node.stopped().await?),
        }
    }
}

/// The one that is used now.
#[derive(Clone)]
pub(crate) struct Present(Arc<Mutex<Cluster>>);

impl Present {
    pub(crate) fn get(&self) -> Cluster {
        let cluster = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        cluster.clone()
    }

    fn replace(&self, cluster: Cluster) -> Cluster {
        let mut present = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut present, cluster)
    }
}

/// A client with the keys as they are by now: they may have changed while the cluster could not be found, or be
/// why.
async fn connect(
    connection: &Connection,
    key_file: Option<&Path>,
    left: Duration,
) -> Result<Cluster, Error> {
    let mut connection = connection.clone();
    if let Some(Ok(file)) = key_file.map(read_key_file) {
        connection.keys = file.ring();
    }
    Ok(Cluster::Client(connection.client(left).await?))
}

/// A cluster that answers.
pub(crate) struct Contact {
    pub(crate) cluster: Present,
    /// How much its members' clocks may drift.
    pub(crate) drift_ppm: u32,
}

impl Contact {
    /// Finds the cluster, however long it takes where the claim is waited for.
    ///
    /// # Errors
    /// What no retry mends.
    pub(crate) async fn find(access: &Access, settings: &Settings) -> Result<Contact, Failure> {
        let patience = settings.claim.patience(access);
        let mut outage = Outage::default();
        let mut tries = 0;
        loop {
            let left = match (patience, access) {
                (Some(patience), _) => patience.left(),
                // What keeps us waiting is said soon; after that, a slow connection gets its time.
                (None, Access::Connection(connection)) if tries > 0 => {
                    tries.min(MAX_TRIES_LONGER) * connection.timeout.limit()
                }
                (None, _) => REQUEST,
            };
            tries = u32::saturating_add(tries, 1);
            match Contact::try_find(access, settings, left).await {
                Ok(contact) => return Ok(contact),
                Err(error) => {
                    let failure = Failure::from(&error);
                    let permanent = matches!(&error, Error::Connect(why) if why.is_permanent());
                    let is_late = patience.is_some_and(|patience| patience.left() <= AGAIN);
                    let may_pass = matches!(failure.exit, Exit::Broker | Exit::NoAnswer);
                    if permanent || is_late || !may_pass {
                        return Err(failure);
                    }
                    if let Some(why) = outage.tell(&failure.message) {
                        let is_client = matches!(access, Access::Connection(_));
                        let may_need_node = is_client && failure.exit == Exit::NoAnswer;
                        let hint = match settings.claim {
                            Wanted::Election if may_need_node => {
                                "; with --node this process is a node of it as well"
                            }
                            _ => "",
                        };
                        tracing::warn!("waiting for the cluster: {why}{hint}");
                    }
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// The time that is left to take a claim: more on a slow link, unless the user has set it.
    fn fit(&self, patience: Timeout) -> Timeout {
        let needed = CLAIM_COMMITS * self.cluster.get().kv().commit_time();
        match patience.follows_link() && needed > patience.left() {
            true => Timeout::overall(needed),
            false => patience,
        }
    }

    async fn try_find(
        access: &Access,
        settings: &Settings,
        left: Duration,
    ) -> Result<Contact, Error> {
        let cluster = match access {
            Access::Connection(connection) => {
                connect(connection, settings.key_file.as_deref(), left).await?
            }
            Access::Node(node) => {
                node.wait_for_leader(left).await?;
                Cluster::Node(node.clone())
            }
        };
        let kv = match settings.claim.patience(access) {
            Some(patience) if !patience.follows_link() => cluster.kv().with_timeout(left),
            _ => cluster.kv().with_timeout_or_longer(left),
        };
        let drift_ppm = kv.members().await?.settings.drift_ppm;
        let cluster = Present(Arc::new(Mutex::new(cluster)));
        Ok(Contact { cluster, drift_ppm })
    }
}

impl Wanted {
    /// How long to try for the claim; `None`: until it is ours.
    fn patience(self, access: &Access) -> Option<Timeout> {
        match (self, access) {
            (Wanted::Lock { wait: false, .. }, Access::Connection(connection)) => {
                Some(connection.timeout)
            }
            _ => None,
        }
    }
}

/// A claim that is contended for, held and contended for again until it is given up.
pub(crate) struct Claim {
    events: mpsc::Receiver<Input>,
    release: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<Result<(), Failure>>,
}

impl Claim {
    /// Begins to contend for it.
    pub(crate) fn contend(
        contact: &Contact,
        access: &Access,
        settings: &Settings,
        timing: Timing,
    ) -> Claim {
        let (sender, events) = mpsc::channel(16);
        let (release, released) = oneshot::channel();
        let patience = settings.claim.patience(access);
        let contender = Contender {
            kv: contact.cluster.get().kv(),
            cluster: contact.cluster.clone(),
            connection: match access {
                Access::Connection(connection) => Some(connection.clone()),
                Access::Node(_) => None,
            },
            key_file: settings.key_file.clone(),
            silent_since: None,
            outage: Outage::default(),
            wanted: settings.claim,
            patience: patience.map(|patience| contact.fit(patience)),
            name: settings.name.clone(),
            node: settings.node.clone(),
            timing,
            is_ttl_set: settings.ttl.is_some(),
            ttl_warning: Once::new(),
            drift_ppm: contact.drift_ppm,
            request: REQUEST,
            session: None,
            events: sender,
        };
        let task = tokio::spawn(contender.run(released));
        Claim {
            events,
            release,
            task,
        }
    }

    /// What happens to it next. Safe to cancel.
    ///
    /// # Errors
    /// When it cannot be ours: what was said of it contradicts what others say, or it is not to be waited
    /// for and is another's.
    pub(crate) async fn next(&mut self) -> Result<Input, Failure> {
        if let Some(input) = self.events.recv().await {
            return Ok(input);
        }
        let ended = (&mut self.task).await;
        let ended =
            ended.unwrap_or_else(|error| Err(Failure::new(Exit::Stopped, error.to_string())));
        let silent = || Failure::new(Exit::Stopped, "the task that renews the claim has ended");
        Err(ended.err().unwrap_or_else(silent))
    }

    /// Gives it up, so that the next one need not wait; if the cluster cannot be reached, it is held
    /// until its end all the same.
    pub(crate) async fn release(self) {
        let _ = self.release.send(());
        let _ = self.task.await;
    }
}

/// The task behind a [`Claim`].
struct Contender {
    kv: Kv,
    cluster: Present,
    /// How the cluster is found anew; `None`: by the node in this process, which does so itself.
    connection: Option<Box<Connection>>,
    key_file: Option<PathBuf>,
    /// Since when a broker is there, but no answer.
    silent_since: Option<Instant>,
    /// What was said since it last had the claim.
    outage: Outage,
    wanted: Wanted,
    /// How long it may take to have the claim.
    patience: Option<Timeout>,
    name: String,
    node: String,
    /// With the time to live for a fast link, or the one that the user has set.
    timing: Timing,
    is_ttl_set: bool,
    ttl_warning: Once,
    drift_ppm: u32,
    /// How long the next request for a session may take at least.
    request: Duration,
    /// What it stands in the queue under.
    session: Option<Session>,
    events: mpsc::Sender<Input>,
}

/// The receiver of the events is gone.
struct Unheard;

impl Contender {
    async fn run(mut self, released: oneshot::Receiver<()>) -> Result<(), Failure> {
        let ended = tokio::select! {
            ended = self.contend() => ended,
            // Dropped rather than sent, it means the same: the process comes to its end.
            _ = released => Ok(()),
        };
        if let Some(session) = self.session.take() {
            // What cannot be ended ends by itself.
            let left = self.patience.map(|patience| patience.left().max(GOODBYE));
            let request = self.kv.timeout();
            let limit = left.map_or(request, |left| left.min(request));
            let _ = tokio::time::timeout(limit, session.end()).await;
        }
        ended
    }

    async fn contend(&mut self) -> Result<(), Failure> {
        loop {
            match self.take_in_time().await {
                Ok(Some(held)) => {
                    self.patience = None;
                    self.silent_since = None;
                    self.outage.end();
                    if let Err(Unheard) = self.hold(held).await {
                        return Ok(());
                    }
                }
                Ok(None) => {
                    let holders = match (&self.session, self.wanted) {
                        (Some(session), Wanted::Lock { permits, .. }) => {
                            lock_holders(session, &self.name, permits).await
                        }
                        _ => String::new(),
                    };
                    let what = self.wanted.called(&self.name);
                    let message = format!("{what} is held by another client{holders}");
                    return Err(Failure::new(Exit::Negative, message));
                }
                Err(error @ Error::Refused(_)) => return Err(error.into()),
                // As when the session did not outlive an outage; the next one stands anew.
                Err(error) => {
                    let why = match self.cluster.get().broker_fault() {
                        Some(fault) => format!("no broker: {fault}"),
                        None if matches!(error, Error::NoSuchLease) => SESSION_ENDED.to_owned(),
                        None => error.to_string(),
                    };
                    if let Some(patience) = self.patience {
                        let is_final = matches!(error, Error::Full(_));
                        if is_final || patience.left() <= AGAIN {
                            let exit = Failure::from(&error).exit;
                            let message = format!(
                                "{} is not available: {why}",
                                self.wanted.called(&self.name)
                            );
                            return Err(Failure::new(exit, message));
                        }
                    }
                    if let Some(why) = self.outage.tell(&why) {
                        let what = self.wanted.called(&self.name);
                        match error {
                            // Only an operator can make room.
                            Error::Full(_) => {
                                tracing::error!("cannot wait for {what}: {why}; retrying")
                            }
                            _ => tracing::warn!("cannot wait for {what}: {why}; retrying"),
                        }
                    }
                    tokio::time::sleep(AGAIN).await;
                    self.look_for_another().await;
                }
            }
        }
    }

    /// A client belongs to the cluster that it found first. If only another one is there by now, a new client
    /// finds it; nothing runs under the old one any more.
    async fn look_for_another(&mut self) {
        let is_up = self.cluster.get().broker_fault().is_none();
        let Some(connection) = self.connection.as_ref().filter(|_| is_up) else {
            self.silent_since = None;
            return;
        };
        let since = *self.silent_since.get_or_insert_with(Instant::now);
        if since.elapsed() < SILENT {
            return;
        }
        self.silent_since = None;
        let limit = connection.timeout.limit();
        if let Ok(cluster) = connect(connection, self.key_file.as_deref(), limit).await {
            self.kv = cluster.kv();
            self.session = None;
            // The broker may take one of them for the other.
            if let Cluster::Client(before) = self.cluster.replace(cluster) {
                before.close().await;
            }
        }
    }

    /// Tries for it once, for as long as it may take.
    async fn take_in_time(&mut self) -> Result<Option<Held>, Error> {
        let Some(patience) = self.patience else {
            return self.take().await;
        };
        let taken = tokio::time::timeout(patience.left(), self.take()).await;
        taken.unwrap_or(Err(Error::TimedOut(patience.limit())))
    }

    async fn begin_session(&mut self) -> Result<Session, Error> {
        self.check_ttl();
        let kv = self.kv.clone().with_timeout_or_longer(self.request);
        let begun = Session::begin(&kv, self.ttl()).await;
        self.request = match begun {
            // It was sent, so there is a leader.
            Err(Error::Unknown(_)) => LONGEST_REQUEST.min(2 * self.request),
            _ => REQUEST,
        };
        begun
    }

    /// The time to live of the next session.
    fn ttl(&self) -> Duration {
        match self.is_ttl_set {
            true => self.timing.ttl,
            false => self.timing.ttl_for(self.kv.commit_time(), self.drift_ppm),
        }
    }

    /// Names a time to live that the user has set too short for the link, once.
    fn check_ttl(&self) {
        let commit_time = self.kv.commit_time();
        if self.is_ttl_set && !self.timing.allows(commit_time, self.drift_ppm) {
            self.ttl_warning.call_once(|| {
                let (ttl, renewal) = (self.timing.ttl, (2 * commit_time).as_millis());
                let enough = self.timing.ttl_for(commit_time, self.drift_ppm).as_secs() + 1;
                tracing::warn!(
                    "--ttl {ttl:?} is too short: a renewal takes about {renewal} ms here, so the program \
                     may be stopped although nothing has failed. Use --ttl {enough}s, or leave it out"
                );
            });
        }
    }

    async fn take(&mut self) -> Result<Option<Held>, Error> {
        let session = self.begin_session().await?;
        self.silent_since = None;
        self.session = Some(session.clone());
        let name = &self.name;
        match self.wanted {
            Wanted::Election => {
                let campaign = session.campaign(name, self.node.clone());
                name_winners(&session, name, &self.node, campaign)
                    .await
                    .map(Some)
            }
            Wanted::Lock { permits, wait } => match wait {
                true => {
                    let mut held = std::pin::pin!(session.semaphore(name, permits));
                    let held = match tokio::time::timeout(SAY_AFTER, held.as_mut()).await {
                        Ok(held) => held,
                        Err(_) => name_lock_holders(&session, name, permits, held).await,
                    };
                    held.map(Some)
                }
                false => session.try_semaphore(name, permits).await,
            },
        }
    }

    /// Tells how long it lasts, until it is lost.
    async fn hold(&self, held: Held) -> Result<(), Unheard> {
        let mut changes = held.session().watch_until();
        let taken_away = async {
            match self.wanted {
                Wanted::Election => taken_away(&self.kv, &self.name, held.token()).await,
                // Of several holders none is the first.
                Wanted::Lock { .. } => match sign_lock(held.session(), &self.node).await {},
            }
        };
        tokio::pin!(taken_away);
        let (mut told, mut before) = (false, None);
        while let Some(until) = held.until() {
            let until = Moment::from(until);
            if before
                .replace(until)
                .is_some_and(|before| self.is_outgrown(&held, before))
            {
                // The program has been told to stop already. The session stays until it has.
                self.tell(Input::Lost).await?;
                tokio::time::sleep(self.timing.stopping_time()).await;
                return Ok(());
            }
            let input = match std::mem::replace(&mut told, true) {
                true => Input::Renewed { until },
                false => Input::Granted(Grant {
                    token: held.token().value(),
                    term: held.term(),
                    until,
                }),
            };
            self.tell(input).await?;
            self.check_ttl();
            tokio::select! {
                _ = changes.changed() => {}
                () = held.lost() => {}
                () = &mut taken_away => break,
            }
        }
        match told {
            true => self.tell(Input::Lost).await,
            false => Ok(()),
        }
    }

    /// Whether a renewal came too late for the claim that lasted `until`, and the next ones would too: the link has
    /// become slow since the session began. A new session gets a longer time to live.
    fn is_outgrown(&self, held: &Held, until: Moment) -> bool {
        let ttl = held.session().ttl();
        let timing = Timing { ttl, ..self.timing };
        let is_late = Moment::now() >= timing.limits(until).term_at;
        let is_election = self.wanted == Wanted::Election;
        is_election
            && is_late
            && !self.is_ttl_set
            && !timing.allows(self.kv.commit_time(), self.drift_ppm)
    }

    async fn tell(&self, input: Input) -> Result<(), Unheard> {
        self.events.send(input).await.map_err(|_| Unheard)
    }
}

/// Waits until the election has another winner, or none: the key or the lease of the one with this token
/// was removed. Its session would notice only when it is next kept alive, and of a key that is gone not
/// at all.
async fn taken_away(kv: &Kv, name: &str, token: LockToken) {
    loop {
        if let Ok(true) = is_taken_away(kv, name, token).await {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn is_taken_away(kv: &Kv, name: &str, token: LockToken) -> Result<bool, Error> {
    let mut changes = kv.watch_election(name).await?;
    loop {
        let elected = kv.elected(name).await?;
        if elected.is_none_or(|(_, winner)| winner != token) {
            return Ok(true);
        }
        changes.next().await?;
    }
}
