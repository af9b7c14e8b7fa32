//! Tracks the work that runs in [`RaftNode::lead`](crate::RaftNode::lead), for the driver to act on.

use std::time::Duration;

use raft::Time;
use replica::{Availability, WorkHistory};

#[derive(Debug, Default)]
pub(crate) struct WorkMonitor {
    pub(crate) history: WorkHistory,
    /// `None` lets the work block for ever.
    pub(crate) stall_timeout: Option<Duration>,
    /// How many calls such as `lead` and `consume` are running.
    pub(super) workers: usize,
    /// Whether the last of them to end has asked to leave the lead to others.
    pub(super) gives_way: bool,
    /// The start of each call to `poll` that has not returned yet.
    polls: Vec<Time>,
}

impl WorkMonitor {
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
            self.history.on_stall_ended(now);
        }
        has_stalled
    }

    fn stalls_at(&self) -> Option<Time> {
        Some(*self.polls.iter().min()? + self.stall_timeout?)
    }

    pub(crate) fn availability(&self, now: Time) -> Availability {
        match self.stalls_at() {
            Some(at) if now >= at => Availability::Stalled,
            _ if self.workers == 0 && self.gives_way => self
                .history
                .availability(now)
                .max(Availability::SteppedDown),
            _ => self.history.availability(now),
        }
    }

    /// When the availability may next change by itself.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let stalls_at = self.stalls_at().filter(|at| now < *at);
        stalls_at
            .into_iter()
            .chain(self.history.deadline(now))
            .min()
    }
}
