//! Acquires and holds the *claim*: the election or lock that allows the program to run.
//!
//! The library's [`ServiceContender`] joins the queue, with a new session each time. This module reports
//! its progress to the supervisor and the log. A machine that gives up leaves the queue at once,
//! and one that crashes leaves when its session expires.
//!
//! A claim is valid only while its session is certain to be alive. That time is counted from when
//! the last confirmed keep-alive was *sent*, minus a margin for clock drift. The fencing token is
//! the revision at which the machine joined the queue, so a later holder has a higher token.

mod holding;
mod other_program;
mod ttl_warning;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use raft_over_mqtt::__private::{Outage, Progress};
use raft_over_mqtt::config::Timeout;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{Candidate, ServiceClaim, ServiceContender};
use raft_over_mqtt::{Error, ErrorKind};
use service::{Input, Timing};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::contact::{AGAIN, Contact};
use super::holder::{lock_holders, name_lock_holders, name_winners};
use super::release::block_and_clear;
use super::resources::{Resources, if_any};
use super::settings::{Settings, Wanted};
use crate::exit::{Exit, Failure};
use ttl_warning::TtlWarning;

/// After this time, the wait for a lock is logged.
const SAY_AFTER: Duration = Duration::from_secs(2);

/// How long a cluster may be silent before a new client is made: another cluster may have taken its place.
const SILENT: Duration = Duration::from_secs(15);

/// How long a claim that was given up after a timeout may take to leave the queue.
const GOODBYE: Duration = Duration::from_millis(200);

/// How long the other machines are waited for to hear why this one leaves, on a fast link.
const NOTICE: Duration = Duration::from_millis(300);

/// The message for a session that expired in the queue.
const SESSION_ENDED: &str = "the claim's session expired while the cluster did not answer, so the program does not run here";

/// A claim that is contended for, held and contended for again until it is given up.
pub(crate) struct ClaimHandle {
    events: mpsc::Receiver<Input>,
    /// The token of a claim to vacate, and the fault for which to block the service first.
    vacate: watch::Sender<(u64, Option<String>)>,
    release: oneshot::Sender<Farewell>,
    task: tokio::task::JoinHandle<Result<(), Failure>>,
}

/// How the claim is given up for good.
#[derive(Default)]
pub(super) struct Farewell {
    /// The fault for which the service is blocked first.
    pub(super) block: Option<String>,
    /// The service is removed if no other machine offers it.
    pub(super) forget: bool,
}

impl ClaimHandle {
    /// Begins to contend for the claim.
    pub(super) fn contend(
        contact: Arc<Contact>,
        settings: &Settings,
        timing: Timing,
        candidate: Option<Candidate>,
        resources: Option<Arc<Resources>>,
    ) -> ClaimHandle {
        let (vacate, vacated) = watch::channel((0, None));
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
            ttl_warning: Mutex::default(),
            session: None,
            events: sender,
            candidate,
            vacated,
            resources,
        };
        let task = tokio::spawn(task.run(released));
        ClaimHandle {
            events,
            vacate,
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

    /// Gives up the claim after [`Input::GiveWay`], and contends again.
    pub(super) fn vacate(&self, token: u64, block: Option<String>) {
        self.vacate.send_replace((token, block));
    }

    /// Gives the claim up, so that the next holder need not wait. If the cluster cannot be reached, the claim expires.
    pub(super) async fn release(self, farewell: Farewell) {
        let _ = self.release.send(farewell);
        let _ = self.task.await;
    }
}

/// The task behind a [`ClaimHandle`].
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
    ttl_warning: Mutex<TtlWarning>,
    /// The newest session. It lives on after a lost claim, until the next one has begun.
    session: Option<Session>,
    events: mpsc::Sender<Input>,
    /// `None` for a lock.
    candidate: Option<Candidate>,
    /// `None` without `--address` and `--sync-dir`.
    resources: Option<Arc<Resources>>,
    vacated: watch::Receiver<(u64, Option<String>)>,
}

/// The receiver of the events is gone.
struct ReceiverGone;

impl Task {
    async fn run(mut self, released: oneshot::Receiver<Farewell>) -> Result<(), Failure> {
        let (contact, candidate) = (Arc::clone(&self.contact), self.candidate.clone());
        let (name, resources) = (self.settings.name.clone(), self.resources.clone());
        // The claim is held until this has ended.
        let farewell = async {
            // Dropped rather than sent, it means the same: the process comes to its end.
            let farewell = released.await.unwrap_or_default();
            if_any(resources.as_deref().map(Resources::detach)).await;
            if let Some(why) = &farewell.block {
                let kv = contact.kv();
                let _ = tokio::time::timeout(kv.timeout(), block_and_clear(&kv, &name, why)).await;
            }
            if let Some(candidate) = &candidate {
                let notice = NOTICE.max(3 * contact.kv().commit_time());
                let _ = tokio::time::timeout(notice, candidate.shut_down()).await;
            }
            farewell.forget
        };
        let superseded = holding::log_superseded(candidate.clone());
        let settings = self.settings.clone();
        let refusal = other_program::refusal(&contact, &settings, self.ttl());
        let (ended, forget) = tokio::select! {
            Some(refusal) = refusal => (Err(refusal), false),
            ended = self.contend() => (ended, false),
            forget = farewell => (Ok(()), forget),
            never = superseded => match never {},
        };
        if let Some(session) = self.session.take() {
            // If this fails, the session expires.
            let left = self.patience.map(|patience| patience.left().max(GOODBYE));
            let request = self.kv.timeout();
            let limit = left.map_or(request, |left| left.min(request));
            let is_over = matches!(tokio::time::timeout(limit, session.end()).await, Ok(Ok(())));
            if is_over && forget {
                let _ = self.kv.remove_service(&name).await;
            }
        }
        ended
    }

    /// Whether the program was left running when its claim expired.
    fn is_kept(&self) -> bool {
        self.candidate
            .as_ref()
            .is_some_and(|it| it.state().is_kept())
    }

    fn contender(&self) -> ServiceContender {
        let contender = self.kv.contend(self.settings.to_claim(), self.ttl());
        match &self.candidate {
            Some(candidate) => contender
                .with_renewals(self.timing.renewals)
                .as_candidate(candidate),
            None => contender.into(),
        }
    }

    async fn contend(&mut self) -> Result<(), Failure> {
        let resources = self.resources.clone();
        if_any(resources.as_deref().map(Resources::let_others_begin)).await;
        let mut contender = self.contender();
        // The entry of a program that was left running keeps the standbys back for as long as the cluster has it.
        let mut _expired = None;
        loop {
            let taken = match self.patience {
                None => tokio::select! {
                    taken = self.take(&mut contender) => taken,
                    Some(never) = if_any(resources.as_deref().map(Resources::stand_by)) => match never {},
                },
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
                    if let Err(ReceiverGone) = self.hold(&held).await {
                        return Ok(());
                    }
                    _expired = self.is_kept().then_some(held);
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
    async fn take(
        &mut self,
        contender: &mut ServiceContender,
    ) -> Result<Option<ServiceClaim>, Error> {
        self.check_ttl();
        contender.set_ttl(self.ttl());
        let Settings { claim, name, .. } = &self.settings;
        let mut progress = contender.step().await?;
        loop {
            let session = match progress {
                Progress::Begun(session) => self.session.insert(session),
                Progress::Held(held) => return Ok(Some(held)),
                Progress::Occupied => return Ok(None),
            };
            self.silent_since = None;
            progress = match *claim {
                Wanted::Election => name_winners(session, &self.settings, contender.step()).await?,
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
            None if kind == ErrorKind::LeaseEnded && !self.is_kept() => SESSION_ENDED.to_owned(),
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
        self.silent_since = (is_connected && !is_over).then_some(since);
        is_connected && is_over
    }

    /// The time to live of the next session.
    fn ttl(&self) -> Duration {
        match self.settings.ttl_follows_link() {
            false => self.timing.ttl,
            true => self
                .timing
                .ttl_for(self.kv.commit_time(), self.contact.drift_ppm),
        }
    }

    /// Warns of a time to live that the user has set too short for the link, once.
    fn check_ttl(&self) {
        let (commit_time, drift_ppm) = (self.kv.commit_time(), self.contact.drift_ppm);
        let is_too_short =
            !self.settings.ttl_follows_link() && !self.timing.allows(commit_time, drift_ppm);
        let mut warning = self
            .ttl_warning
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if !warning.is_due(is_too_short, Instant::now()) {
            return;
        }
        let renewal = (2 * commit_time).as_millis();
        let (flag, set, enough) = match (self.settings.ttl, self.settings.failover) {
            (None, Some(failover)) => (
                "--failover",
                failover,
                self.timing.failover_for(commit_time, drift_ppm).as_secs(),
            ),
            _ => (
                "--ttl",
                self.timing.ttl,
                self.timing.ttl_for(commit_time, drift_ppm).as_secs() + 1,
            ),
        };
        tracing::warn!(
            "{flag} {set:?} is too short: a renewal takes about {renewal} ms here, so the program \
             may be stopped although nothing has failed. Use {flag} {enough}s, or leave it out"
        );
    }
}
