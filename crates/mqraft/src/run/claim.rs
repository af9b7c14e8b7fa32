//! The claim under which the program runs: a named election, or a place in a lock.
//!
//! The library's [`Contender`] queues and requeues, each time under a new session. This file reports to the supervisor
//! and to the log. A machine that vanishes leaves the queue when its session expires; one that gives up leaves at once.
//! A claim lasts as long as its session is certain to: counted from when the last confirmed keep-alive was *sent*, less
//! the drift of clocks. The fencing token is the revision at which the machine joined the queue, so a later holder has
//! a higher token.

use std::sync::{Arc, Once};
use std::time::Duration;

use raft_over_mqtt::{
    Contender, Error, ErrorKind, Held, Kv, LockToken, Outage, Progress, Session, Timeout,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::contact::{AGAIN, Contact};
use super::holder::{lock_holders, name_lock_holders, name_winners, sign_lock};
use super::settings::{Settings, Wanted};
use super::supervisor::{Grant, Input};
use super::timing::{Moment, Timing};
use crate::exit::{Exit, Failure};

/// After this time, the wait for a lock is logged.
const SAY_AFTER: Duration = Duration::from_secs(2);

/// How long a cluster may be silent before a new client is made: another cluster may have taken its place.
const SILENT: Duration = Duration::from_secs(15);

/// How long a claim that was given up after a timeout may take to leave the queue.
const GOODBYE: Duration = Duration::from_millis(200);

/// The message for a session that expired in the queue.
const SESSION_ENDED: &str = "the claim's session expired while the cluster did not answer, so the program does not run here";

/// A claim that is contended for, held and contended for again until it is given up.
pub(crate) struct Claim {
    events: mpsc::Receiver<Input>,
    release: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<Result<(), Failure>>,
}

impl Claim {
    /// Begins to contend for the claim.
    pub(super) fn contend(contact: Arc<Contact>, settings: &Settings, timing: Timing) -> Claim {
        let (sender, events) = mpsc::channel(16);
        let (release, released) = oneshot::channel();
        let task = Task {
            kv: contact.kv(),
            silent_since: None,
            outage: Outage::default(),
            settings: settings.clone(),
            patience: contact.patience,
            contact,
            timing,
            ttl_warning: Once::new(),
            session: None,
            events: sender,
        };
        let task = tokio::spawn(task.run(released));
        Claim {
            events,
            release,
            task,
        }
    }

    /// The next change of the claim. Safe to cancel.
    ///
    /// # Errors
    /// When the name or the number of permits is refused, or `--no-wait` did not get the lock.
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

    /// Gives the claim up, so that the next holder need not wait. If the cluster cannot be reached, the claim expires.
    pub(crate) async fn release(self) {
        let _ = self.release.send(());
        let _ = self.task.await;
    }
}

/// The task behind a [`Claim`].
struct Task {
    contact: Arc<Contact>,
    kv: Kv,
    settings: Settings,
    /// Since when the broker has been reachable without an answer from the cluster.
    silent_since: Option<Instant>,
    /// The obstacles logged since the claim was last held.
    outage: Outage,
    /// How long getting the claim may take.
    patience: Option<Timeout>,
    /// Has the time to live for a fast link, or the one that the user has set.
    timing: Timing,
    ttl_warning: Once,
    /// The newest session. It lives on after a lost claim, until the next one has begun.
    session: Option<Session>,
    events: mpsc::Sender<Input>,
}

/// The receiver of the events is gone.
struct Unheard;

impl Task {
    async fn run(mut self, released: oneshot::Receiver<()>) -> Result<(), Failure> {
        let ended = tokio::select! {
            ended = self.contend() => ended,
            // Dropped rather than sent, it means the same: the process comes to its end.
            _ = released => Ok(()),
        };
        if let Some(session) = self.session.take() {
            // If this fails, the session expires.
            let left = self.patience.map(|patience| patience.left().max(GOODBYE));
            let request = self.kv.timeout();
            let limit = left.map_or(request, |left| left.min(request));
            let _ = tokio::time::timeout(limit, session.end()).await;
        }
        ended
    }

    fn contender(&self) -> Contender {
        self.kv.contend(self.settings.to_claim(), self.ttl())
    }

    async fn contend(&mut self) -> Result<(), Failure> {
        let mut contender = self.contender();
        loop {
            let taken = match self.patience {
                None => self.take(&mut contender).await,
                Some(patience) => {
                    let taken = tokio::time::timeout(patience.left(), self.take(&mut contender));
                    taken
                        .await
                        .unwrap_or(Err(Error::TimedOut(patience.limit())))
                }
            };
            match taken {
                Ok(Some(held)) => {
                    (self.patience, self.silent_since) = (None, None);
                    self.outage.end();
                    if let Err(Unheard) = self.hold(held).await {
                        return Ok(());
                    }
                }
                Ok(None) => return Err(self.occupied().await),
                Err(error) => {
                    self.report(&error)?;
                    if self.has_been_silent() && self.contact.reconnect().await {
                        (self.kv, self.session) = (self.contact.kv(), None);
                        contender = self.contender();
                    }
                }
            }
        }
    }

    /// One attempt, during which the present holders are logged. `None`: others hold the lock of `--no-wait`.
    async fn take(&mut self, contender: &mut Contender) -> Result<Option<Held>, Error> {
        self.check_ttl();
        contender.set_ttl(self.ttl());
        let Settings {
            claim, name, node, ..
        } = &self.settings;
        let mut progress = contender.step().await?;
        loop {
            let session = match progress {
                Progress::Begun(session) => self.session.insert(session),
                Progress::Held(held) => return Ok(Some(held)),
                Progress::Occupied => return Ok(None),
            };
            self.silent_since = None;
            progress = match *claim {
                Wanted::Election => name_winners(session, name, node, contender.step()).await?,
                Wanted::Lock { wait: false, .. } => contender.try_step().await?,
                Wanted::Lock { permits, .. } => {
                    let mut queued = std::pin::pin!(contender.step());
                    match tokio::time::timeout(SAY_AFTER, queued.as_mut()).await {
                        Ok(progress) => progress?,
                        Err(_) => name_lock_holders(session, name, permits, queued).await?,
                    }
                }
            };
        }
    }

    /// The failure of `--no-wait`, which names the holders.
    async fn occupied(&self) -> Failure {
        let holders = match (&self.session, self.settings.claim) {
            (Some(session), Wanted::Lock { permits, .. }) => {
                lock_holders(session, &self.settings.name, permits).await
            }
            _ => String::new(),
        };
        let claim = self.settings.claim_in_words();
        Failure::new(
            Exit::Negative,
            format!("{claim} is held by another client{holders}"),
        )
    }

    /// Logs why an attempt failed. Returns an error if there is to be no further attempt.
    fn report(&mut self, error: &Error) -> Result<(), Failure> {
        let (kind, claim) = (error.kind(), self.settings.claim_in_words());
        if kind == ErrorKind::Refused {
            return Err(error.into());
        }
        let why = match self.contact.cluster().broker_fault() {
            Some(fault) => format!("no broker: {fault}"),
            None if kind == ErrorKind::LeaseEnded => SESSION_ENDED.to_owned(),
            None => error.to_string(),
        };
        let is_full = kind == ErrorKind::Full;
        if self
            .patience
            .is_some_and(|patience| is_full || patience.left() <= AGAIN)
        {
            let exit = Failure::from(error).exit;
            return Err(Failure::new(
                exit,
                format!("{claim} is not available: {why}"),
            ));
        }
        match self.outage.tell(&why) {
            // Only an operator can make room.
            Some(why) if is_full => tracing::error!("cannot wait for {claim}: {why}; retrying"),
            Some(why) => tracing::warn!("cannot wait for {claim}: {why}; retrying"),
            None => {}
        }
        Ok(())
    }

    /// Whether the broker has been reachable for [`SILENT`] without an answer from the cluster. Then counts anew.
    fn has_been_silent(&mut self) -> bool {
        let is_connected = self.contact.cluster().broker_fault().is_none();
        let since = self.silent_since.take().unwrap_or_else(Instant::now);
        let is_over = since.elapsed() >= SILENT;
        self.silent_since = Some(since).filter(|_| is_connected && !is_over);
        is_connected && is_over
    }

    /// The time to live of the next session.
    fn ttl(&self) -> Duration {
        match self.settings.ttl.is_some() {
            true => self.timing.ttl,
            false => self
                .timing
                .ttl_for(self.kv.commit_time(), self.contact.drift_ppm),
        }
    }

    /// Warns of a time to live that the user has set too short for the link, once.
    fn check_ttl(&self) {
        let commit_time = self.kv.commit_time();
        if self.settings.ttl.is_some() && !self.timing.allows(commit_time, self.contact.drift_ppm) {
            self.ttl_warning.call_once(|| {
                let (ttl, renewal) = (self.timing.ttl, (2 * commit_time).as_millis());
                let enough = self.timing.ttl_for(commit_time, self.contact.drift_ppm).as_secs() + 1;
                tracing::warn!(
                    "--ttl {ttl:?} is too short: a renewal takes about {renewal} ms here, so the program \
                     may be stopped although nothing has failed. Use --ttl {enough}s, or leave it out"
                );
            });
        }
    }

    /// Tells the supervisor how long the claim lasts, until it is lost.
    async fn hold(&self, held: Held) -> Result<(), Unheard> {
        let mut changes = held.session().watch_until();
        let taken_away = async {
            match self.settings.claim {
                Wanted::Election => taken_away(&self.kv, &self.settings.name, held.token()).await,
                // A semaphore has no single winner to watch.
                Wanted::Lock { .. } => {
                    match sign_lock(held.session(), &self.settings.node).await {}
                }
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
        let is_election = self.settings.claim == Wanted::Election;
        is_election
            && is_late
            && self.settings.ttl.is_none()
            && !timing.allows(self.kv.commit_time(), self.contact.drift_ppm)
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
