//! The handle by which a program takes part in a service, and tells how it is.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raft::Time;
use service::{Candidacy, Input, Machine, Output, Placement, ServiceEvent};
use tokio::sync::{Notify, watch};

use crate::clock;

/// This machine's candidacy for a service, through which the program reports its health.
///
/// Pass it to [`Kv::while_elected_as`](crate::kv::Kv::while_elected_as) or
/// [`Contender::as_candidate`](crate::coordination::Contender::as_candidate). Clones share the same candidate.
///
/// ```no_run
/// use raft_over_mqtt::Cluster;
/// use raft_over_mqtt::coordination::Claim;
/// use raft_over_mqtt::service::{Candidacy, Candidate};
///
/// # async fn example(cluster: Cluster) -> raft_over_mqtt::Result<()> {
/// let mut candidacy = Candidacy::new("gw-1");
/// candidacy.priority = 150;
/// let candidate = Candidate::new(candidacy);
/// let claim = Claim::Election { name: "collector".into(), value: "gw-1".into() };
/// let mut contender = cluster.kv().contend(claim, cluster.kv().election_ttl()).as_candidate(&candidate);
/// loop {
///     let held = contender.next().await?;
///     // Work here. Elsewhere: candidate.set_unfit(Some("the adapter is gone")), candidate.step_down().
///     held.lost().await;
///     // Stop the work. Dropping `held` lets the next machine start.
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Candidate {
    pub(super) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(super) struct Shared {
    machine: Mutex<Machine>,
    /// Wakes the task of the current session.
    pub(super) changed: Notify,
    /// Wakes the supervisor of the program.
    pub(super) placed: Notify,
    /// Wakes the writer of the history.
    pub(super) noted: Notify,
    pub(super) superseded: watch::Sender<bool>,
    /// The holder's record says that it is leaving, or no claim is held.
    pub(super) has_announced: watch::Sender<bool>,
}

impl Shared {
    pub(super) fn machine(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Candidate {
    /// Creates a candidate that is fit and has not joined an election yet.
    pub fn new(candidacy: Candidacy) -> Candidate {
        Candidate::of(Machine::new(candidacy, None))
    }

    /// Marks this machine as unfit for a reason that operators see, or as fit again with `None`.
    ///
    /// An unfit machine does not get the service, and is asked to give it up if it has it.
    pub fn set_unfit(&self, why: Option<&str>) {
        self.update(|placement, _| placement.set_unfit(why));
    }

    /// Gives up the service, and lets other machines go first for a minute. If there are none, this one wins again.
    pub fn step_down(&self) {
        self.update(Placement::step_down);
    }

    /// Reports why the holder's files are not being copied, or clears the report with `None`.
    #[doc(hidden)]
    pub fn set_files_fault(&self, why: Option<&str>) {
        self.update(|placement, _| placement.set_files_fault(why));
    }

    /// Reports that the preparation announced by [`Candidacy::prepares`] is done, and the program is starting.
    #[doc(hidden)]
    pub fn prepared(&self) {
        self.update(Placement::prepared);
    }

    /// Reports that the program has passed its health check.
    pub fn healthy(&self) {
        self.update(Placement::healthy);
    }

    /// Reports that the program has ended with an error. After three crashes in a row, a fit machine takes over.
    pub fn crashed(&self, why: &str) {
        self.update(|placement, now| placement.crashed(why, now));
    }

    /// Reports that the program has failed its health check. A fit machine takes over, if there is one.
    pub fn unhealthy(&self, why: &str) {
        self.update(|placement, now| placement.unhealthy(why, now));
    }

    /// Reports that the program was restarted after [`crashed`](Self::crashed) or [`unhealthy`](Self::unhealthy).
    pub fn restarted(&self) {
        self.update(Placement::restarted);
    }

    /// Tells the other machines that this one is shutting down, so that they can report why the service moved.
    ///
    /// The message is sent even if the future is dropped. The future completes once it has been sent or the claim has
    /// ended.
    ///
    /// After [`crashed`](Self::crashed), or within 5 s of the start, this counts as a crash. From the second crash in a
    /// row, failback to this machine is delayed.
    pub fn shut_down(&self) -> impl Future<Output = ()> + use<> {
        self.update(Placement::shut_down_at);
        let mut has_announced = self.shared.has_announced.subscribe();
        async move { drop(has_announced.wait_for(|has_announced| *has_announced).await) }
    }

    /// Reports that the program with this fencing token kept running after its claim ended, or with `None` that it has
    /// stopped. Such a candidate goes first, unless it is [superseded](Candidate::superseded).
    #[doc(hidden)]
    pub fn set_kept(&self, token: Option<u64>) {
        self.update(|placement, _| placement.set_kept(token));
        self.shared.superseded.send_replace(false);
    }

    /// Waits until a program that kept running must stop, because another has a higher token or it may no longer run
    /// here.
    #[doc(hidden)]
    pub async fn superseded(&self) {
        let mut superseded = self.shared.superseded.subscribe();
        let _ = superseded.wait_for(|superseded| *superseded).await;
    }

    #[cfg(all(unix, feature = "sync-dir"))]
    pub(crate) fn set_files(&self, report: service::files::FilesReport) {
        self.update(|placement, _| placement.set_files(report));
    }

    pub(crate) fn machine(&self) -> String {
        self.shared
            .machine()
            .placement()
            .candidacy()
            .machine
            .clone()
    }

    fn update(&self, change: impl FnOnce(&mut Placement, Time)) {
        change(self.shared.machine().placement_mut(), clock::now());
        self.shared.changed.notify_one();
    }
}

/// For `mqraft`, whose candidates supervise a process. These methods are not part of the stable interface.
#[doc(hidden)]
impl Candidate {
    pub fn of(machine: Machine) -> Candidate {
        let shared = Arc::new(Shared {
            machine: Mutex::new(machine),
            placed: Notify::new(),
            noted: Notify::new(),
            changed: Notify::new(),
            superseded: watch::Sender::new(false),
            has_announced: watch::Sender::new(true),
        });
        Candidate { shared }
    }

    /// Reports a trouble that stops nothing and makes the service not ok, or with `None` its end.
    pub fn set_trouble(&self, subject: &str, why: Option<&str>) {
        self.update(|placement, _| placement.set_trouble(subject, why));
    }

    /// Takes the settings that can change while the program runs.
    pub fn reconfigure(&self, new: &Candidacy) {
        self.update(|placement, now| placement.reconfigure(new, now));
    }

    /// Asks the standbys to wait so long for this machine's next candidate.
    pub fn announce_return(&self, within: std::time::Duration) {
        self.update(|placement, _| placement.announce_return(within));
    }

    /// Tells the history why the claim has ended unasked.
    pub fn lost_claim(&self, why: &str) {
        self.update(|placement, now| placement.lost_claim(why, now));
    }

    /// The events to tell an operator of, each once.
    pub fn take_news(&self) -> Vec<ServiceEvent> {
        let wall_ms = super::wall_ms();
        self.state()
            .placement_mut()
            .take_news(clock::now(), wall_ms)
    }

    /// Locks the state machine.
    pub fn state(&self) -> MutexGuard<'_, Machine> {
        self.shared.machine()
    }

    /// Steps the state machine, and has its record published if that has changed.
    pub fn step(&self, input: Input) -> Vec<Output> {
        let mut machine = self.shared.machine();
        let before = machine.placement().record();
        let outputs = machine.step(input, clock::now());
        if machine.placement().record() != before {
            self.shared.changed.notify_one();
        }
        if machine.placement().notes_due().is_some() {
            self.shared.noted.notify_one();
        }
        outputs
    }

    /// Waits until the state machine needs an [`Input::Tick`]. Safe to cancel.
    pub async fn tick_due(&self, last_step: Time) {
        let deadline = self.shared.machine().deadline(last_step);
        tokio::select! {
            () = self.shared.placed.notified() => {}
            () = clock::sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => {}
        }
    }
}
