//! Tracks the work that runs in [`RaftNode::try_lead`](crate::RaftNode::try_lead), for the driver to act on.

use std::path::PathBuf;
use std::time::Duration;

use raft::Time;
use replica::{Availability, WorkHistory, WorkSummary};

use crate::clock;

#[derive(Debug, Default)]
pub(crate) struct WorkMonitor {
    pub(crate) history: WorkHistory,
    /// `None` lets the work block for ever.
    pub(crate) stall_timeout: Option<Duration>,
    /// The file in which the history outlasts the process. `None` once the node has stopped.
    pub(crate) file: Option<PathBuf>,
    /// The start of each call to `poll` that has not returned yet.
    polls: Vec<Time>,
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

    fn stalls_at(&self) -> Option<Time> {
        Some(*self.polls.iter().min()? + self.stall_timeout?)
    }

    pub(crate) fn availability(&self, now: Time) -> Availability {
        match self.stalls_at() {
            Some(at) if now >= at => Availability::Stalled,
            _ => self.history.availability(now),
        }
    }

    pub(crate) fn summary(&self, now: Time) -> WorkSummary {
        self.history.summary(self.stall_timeout, now)
    }

    /// When the availability may next change by itself.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        self.stalls_at()
            .into_iter()
            .filter(|at| now < *at)
            .chain(self.history.deadline(now))
            .min()
    }
}
