//! Entries of the queue that lack a record.
//!
//! An entry of a plain election never has one, and runs as soon as it is first. But entries and records arrive through
//! separate watches, so a standby's entry also lacks its record for a moment when its session begins or ends. Such an
//! entry must not count as the holder, as a machine that has returned, or as a better place for the service.

use std::time::Duration;

use raft::Time;
use status::{Queued, ServiceView};

use super::Placement;

/// How long an entry must lack a record to count as one of a plain election.
pub(super) const RECORD_LAG: Duration = Duration::from_secs(1);

/// The first entry of the queue, while it has no record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unrecorded {
    token: u64,
    /// When it begins to count as the holder; `None` once it does.
    holds_at: Option<Time>,
}

/// Since when a candidate has been seen fit. An entry without a record looks fit and has the default priority.
#[derive(Clone, Copy, Debug)]
pub(super) struct FitSince {
    at: Time,
    has_record: bool,
}

impl FitSince {
    /// Restarts the timer if the record has arrived or gone.
    pub(super) fn update(earlier: Option<FitSince>, has_record: bool, now: Time) -> FitSince {
        let unchanged = earlier.filter(|it| it.has_record == has_record);
        let at = unchanged.map_or(now, |it| it.at);
        FitSince { at, has_record }
    }

    /// When the candidate will have been fit for `delay`.
    pub(super) fn after(self, delay: Duration) -> Time {
        match self.has_record {
            true => self.at + delay,
            false => self.at + delay.max(RECORD_LAG),
        }
    }
}

impl Placement {
    /// Notes how long the first entry has lacked a record. [`Placement::step`] does so too; call this before asking
    /// [`Placement::is_superseded`] ahead of a step.
    pub fn watch_first_entry(&mut self, view: &ServiceView, now: Time) {
        let first = view.queue.first().filter(|first| !first.has_record);
        self.unrecorded = first.map(|&Queued { token, .. }| {
            let seen = self.unrecorded.filter(|seen| seen.token == token);
            let holds_at = seen.map_or(Some(now + RECORD_LAG), |seen| seen.holds_at);
            let holds_at = holds_at.filter(|at| now < *at);
            Unrecorded { token, holds_at }
        });
    }

    /// When the first entry begins to count as the holder, if it stays without a record.
    pub(super) fn first_entry_holds_at(&self) -> Option<Time> {
        self.unrecorded?.holds_at
    }

    /// The first entry, if its program has started.
    pub(super) fn holding_entry<'a>(&self, view: &'a ServiceView) -> Option<&'a Queued> {
        let first = view.queue.first().filter(|first| first.has_started())?;
        let has_lasted = |seen: Unrecorded| seen.token == first.token && seen.holds_at.is_none();
        (first.has_record || self.unrecorded.is_some_and(has_lasted)).then_some(first)
    }
}
