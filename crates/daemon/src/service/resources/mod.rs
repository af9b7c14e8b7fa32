//! Attaches a service's directory and IP addresses before it starts, and detaches them afterwards.
//!
//! ```text
//!  claim won ─▶ restore the files ─▶ add the addresses ─▶ program, demotion ─▶ remove them, store the files ─▶ release
//!               └──────────── attach ─────────────────┘                        └────────── detach ────────┘
//! ```
//!
//! The supervisor learns of a claim only once the resources are attached, so it needs no knowledge
//! of them. A separate task maintains them while the claim is held. If the claim is lost, that task
//! is dropped, which removes the addresses and stores no files.

mod pause;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use host::address::Floating;
use raft_over_mqtt::__private::Outage;
use raft_over_mqtt::Error;
use raft_over_mqtt::coordination::Fence;
use raft_over_mqtt::service::{Candidate, SyncedDir};
use service::Timing;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::contact::{AGAIN, Contact};
use super::settings::Settings;
use pause::Processes;

pub(super) use pause::Activity;

/// How long a machine without files waits at a service's first start, so that one with files comes first.
const HEAD_START: Duration = Duration::from_secs(3);

/// The pause before a standby that could not read its directory or the copy tries again. It is unfit meanwhile.
const EXAMINE_AGAIN: Duration = Duration::from_secs(5);

/// The longest pause between two tries to attach: each may write the whole directory.
const LONGEST_PAUSE: Duration = Duration::from_mins(1);

pub(super) struct Resources {
    settings: Settings,
    timing: Timing,
    contact: Arc<Contact>,
    candidate: Candidate,
    files: Option<Mutex<SyncedDir>>,
    activity: watch::Receiver<Activity>,
    /// Asks the task to detach. The task has the only receiver.
    detaching: watch::Sender<()>,
}

/// The resources during one claim.
pub(super) struct Attached {
    is_ready: watch::Receiver<bool>,
    _task: JoinSet<()>,
}

impl Attached {
    /// Waits until the program may start. Safe to cancel.
    pub(super) async fn ready(&mut self) {
        if self.is_ready.wait_for(|is_ready| *is_ready).await.is_err() {
            pending().await
        }
    }
}

impl Resources {
    pub(super) fn new(
        settings: &Settings,
        timing: Timing,
        contact: &Arc<Contact>,
        candidate: Candidate,
        mut files: Option<SyncedDir>,
        activity: watch::Receiver<Activity>,
    ) -> Arc<Resources> {
        files
            .iter_mut()
            .for_each(|files| files.report_to(&candidate));
        let (settings, contact, files) =
            (settings.clone(), Arc::clone(contact), files.map(Mutex::new));
        Arc::new(Resources {
            settings,
            timing,
            contact,
            candidate,
            files,
            activity,
            detaching: watch::Sender::new(()),
        })
    }

    /// Returns when this machine may join the election for the first time.
    pub(super) async fn let_others_begin(&self) {
        if let Some(files) = &self.files
            && let Ok(true) = files
                .lock()
                .await
                .would_start_empty(&self.contact.cluster())
                .await
        {
            tracing::info!(
                "--sync-dir is empty and no copy is stored: waiting a moment for a machine that has files"
            );
            sleep(self.contact.kv().ttl_or_longer(HEAD_START)).await;
        }
    }

    /// Keeps a standby's files ready.
    pub(super) async fn stand_by(&self) -> ! {
        let Some(files) = &self.files else {
            pending().await
        };
        let (mut files, mut outage) = (files.lock().await, Outage::default());
        tokio::select! {
        biased;
        () = self.program_over() => {}
        never = files.outlast_claim() => match never {},
        }
        loop {
            let Err(error) = files.follow(&self.contact.cluster()).await;
            let passes =
                error.is_transient() || matches!(error, Error::Compacted { .. } | Error::Closed);
            if !passes && let Some(why) = outage.tell(&error.to_string()) {
                tracing::warn!("this standby cannot keep the service's files ready: {why}");
            }
            sleep(if passes { AGAIN } else { EXAMINE_AGAIN }).await;
        }
    }

    /// Begins to attach the resources under a new claim. `is_running`: the program has outlasted an outage.
    pub(super) fn attach(self: &Arc<Self>, fence: Fence, is_running: bool) -> Attached {
        let ((ready, is_ready), mut task) = (watch::channel(false), JoinSet::new());
        let (resources, mut detaching) = (Arc::clone(self), self.detaching.subscribe());
        task.spawn(async move {
            tokio::select! {
                () = resources.hold(&fence, is_running, &ready, &mut detaching) => {}
                () = fence.session().ended() => {}
            }
        });
        Attached {
            is_ready,
            _task: task,
        }
    }

    /// Returns when the claim may be released.
    pub(super) async fn detach(&self) {
        self.detaching.send_replace(());
        self.detaching.closed().await;
    }

    async fn hold(
        &self,
        fence: &Fence,
        is_running: bool,
        ready: &watch::Sender<bool>,
        detaching: &mut watch::Receiver<()>,
    ) {
        let Settings {
            resources, name, ..
        } = &self.settings;
        let mut addresses = (!resources.address.is_empty())
            .then(|| Floating::new(&resources.address, name, fence, self.timing));
        let mut files = match &self.files {
            Some(files) => Some(files.lock().await),
            None => None,
        };
        let keeping = async {
            if !is_running {
                self.prepare(fence, addresses.as_mut(), files.as_deref_mut())
                    .await;
            }
            self.candidate.prepared();
            ready.send_replace(true);
            let files = files
                .as_deref_mut()
                .map(|files| self.keep_copying(files, fence));
            tokio::join!(
                if_any(addresses.as_ref().map(|it| it.keep(&self.candidate))),
                if_any(files)
            );
        };
        let over = async {
            let _ = detaching.changed().await;
            self.program_over().await;
        };
        tokio::select! {
            () = keeping => {}
            () = over => {}
        }
        let files = files
            .as_deref_mut()
            .filter(|_| *ready.borrow())
            .map(|files| self.hand_over(files, fence));
        tokio::join!(if_any(addresses.map(Floating::withdraw)), if_any(files));
    }

    /// Tries until it succeeds. A fault of this machine counts as a failure of the program, so a standby takes over.
    async fn prepare(
        &self,
        fence: &Fence,
        mut addresses: Option<&mut Floating>,
        mut files: Option<&mut SyncedDir>,
    ) {
        let (won_at, mut pause) = (raft_over_mqtt::coordination::now(), AGAIN);
        // The program of a lost claim may still be dying.
        self.program_over().await;
        loop {
            let attempt = async {
                if let Some(files) = &mut files {
                    files.take_over(&self.contact.cluster(), fence).await?;
                }
                if let Some(addresses) = &mut addresses {
                    addresses.await_predecessor(won_at).await?;
                    addresses.add().await.map_err(Error::Refused)?;
                }
                Ok::<(), Error>(())
            };
            let Err(error) = attempt.await else { return };
            tracing::warn!("the program cannot start yet: {error}; retrying");
            if !error.is_transient() {
                self.candidate.unhealthy(&error.to_string());
                pause = LONGEST_PAUSE.min(2 * pause);
            }
            sleep(pause).await;
        }
    }

    async fn keep_copying(&self, files: &mut SyncedDir, fence: &Fence) -> ! {
        let program = Processes {
            activity: self.activity.clone(),
            members: super::kind::Members::of(&self.settings.kind),
        };
        let mut told = None;
        let report = |fault: Option<String>| {
            match &fault {
                _ if fault == told => return,
                Some(why) => tracing::warn!("the service's files are no longer copied: {why}"),
                None => tracing::info!("the copy of the service's files is current again"),
            }
            self.candidate.set_files_fault(fault.as_deref());
            told = fault;
        };
        files
            .keep_copying(&self.contact.cluster(), fence, Arc::new(program), report)
            .await
    }

    async fn hand_over(&self, files: &mut SyncedDir, fence: &Fence) {
        while let Err(error) = files.hand_over(&self.contact.cluster(), fence).await {
            if !error.is_transient() || matches!(error, Error::NoSuchLease) {
                return tracing::error!(
                    "the last changes of the files stay on this machine: {error}"
                );
            }
            tracing::warn!(
                "cannot store the last changes of the files: {error}; retrying while the claim lasts. Without its node, a service needs a client's rights on the broker"
            );
            sleep(AGAIN).await;
        }
    }

    async fn program_over(&self) {
        let _ = self
            .activity
            .clone()
            .wait_for(|activity| *activity == Activity::Over)
            .await;
    }
}

/// Awaits a future, if there is one.
pub(super) async fn if_any<F: Future>(future: Option<F>) -> Option<F::Output> {
    Some(future?.await)
}
