//! Tracks the work that runs in [`RaftNode::try_lead`](crate::RaftNode::try_lead), for the driver to act on.

use std::path::PathBuf;
use std::time::Duration;

use raft::{Lease, LeaseEpoch, Time};
use replica::{Availability, WorkHistory, WorkSummary};

use crate::clock;

/// How long work may take to return once its lease has ended. MQTT clients notice a disconnect within a second or two.
const STOP_GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct WorkMonitor {
    pub(crate) history: WorkHistory,
    /// `None` lets the work block for ever.
    pub(crate) stall_timeout: Option<Duration>,
    /// The file in which the history outlasts the process. `None` once the node has stopped.
    pub(crate) file: Option<PathBuf>,
    /// The start of each call to `poll` that has not returned yet.
    polls: Vec<Time>,
    /// The lease of each piece of work that cannot be cancelled, and when that work becomes overdue.
    runs: Vec<(LeaseEpoch, Option<Time>)>,
}

pub(crate) fn wall_clock() -> Duration {
    crate::clock::since_epoch().unwrap_or_default()
}

impl WorkMonitor {
    /// Continues from the contents of `file`. Damaged contents count as none.
    pub(crate) fn restore(&mut self, file: PathBuf, contents: &[u8]) {
        let record = serde_json::from_slice(contents).unwrap_or_default();
        self.history = WorkHistory::restore(&record, wall_clock(), clock::now());
        self.file = Some(file);
    }

    /// Returns the file and its new contents.
    pub(super) fn to_file(&self) -> Option<(PathBuf, Vec<u8>)> {
        let record = self.history.record(wall_clock(), clock::now());
        Some((self.file.clone()?, serde_json::to_vec(&record).ok()?))
    }

    pub(super) fn poll_begins(&mut self, now: Time) {
        self.polls.push(now);
    }

    /// Returns whether the call had stalled. A stall counts as a failure, so the lead does not come straight back.
    pub(super) fn poll_ends(&mut self, begun: Time, now: Time) -> bool {
        if let Some(index) = self.polls.iter().position(|at| *at == begun) {
            self.polls.swap_remove(index);
        }
        let has_stalled = self.stall_timeout.is_some_and(|it| now >= begun + it);
        if has_stalled {
            self.history.back_off(now);
        }
        has_stalled
    }

    pub(super) fn run_begins(&mut self, epoch: LeaseEpoch) {
        self.runs.push((epoch, None));
    }

    /// Returns whether the work had outlasted its lease.
    pub(super) fn run_ends(&mut self, epoch: LeaseEpoch) -> bool {
        let index = self.runs.iter().position(|run| run.0 == epoch);
        index.is_some_and(|index| self.runs.swap_remove(index).1.is_some())
    }

    /// Starts the grace period of all work that `lease` does not cover. It counts from now, since the process may have
    /// been paused. A lease that resumes in the same epoch has had no successor, and covers its work again.
    pub(crate) fn follow_lease(&mut self, lease: Option<Lease>, now: Time) {
        for (epoch, overdue_at) in &mut self.runs {
            let is_covered = lease.is_some_and(|it| it.epoch == *epoch && now < it.until);
            *overdue_at = (!is_covered).then(|| overdue_at.unwrap_or(now + STOP_GRACE));
        }
    }

    fn overdue_at(&self) -> Option<Time> {
        self.runs.iter().filter_map(|run| run.1).min()
    }

    fn stalls_at(&self) -> Option<Time> {
        Some(*self.polls.iter().min()? + self.stall_timeout?)
    }

    pub(crate) fn availability(&self, now: Time) -> Availability {
        match self.stalls_at() {
            _ if self.overdue_at().is_some_and(|at| now >= at) => Availability::Overdue,
            Some(at) if now >= at => Availability::Stalled,
            _ => self.history.availability(now),
        }
    }

    pub(crate) fn summary(&self, now: Time) -> WorkSummary {
        self.history.summary(self.stall_timeout, now)
    }

    /// When the availability may next change by itself.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        (self.stalls_at().into_iter().chain(self.overdue_at()))
            .filter(|at| now < *at)
            .chain(self.history.deadline(now))
            .min()
    }
}
