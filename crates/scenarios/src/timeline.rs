//! Derives from a history when work was stopped, and how far a consumer has come.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::history::{Fact, History, Phase};
use crate::plan::Plan;

/// A consumer has caught up if no message has waited for longer than this. All times are in milliseconds.
const CAUGHT_UP: u64 = 5_000;

/// The keys work if the counter was incremented within this time.
const KEYS_WORK: u64 = 15_000;

#[derive(Default)]
pub(crate) struct Timeline {
    /// The times in which there was work to do and no node did it. For a consumer, there is work while a message waits.
    pub(crate) gaps: Vec<Range<u64>>,
    /// The start of a gap that lasts until the end.
    open_gap: Option<u64>,
    /// The messages that wait at the end, with the time of their publication.
    pub(crate) waiting: BTreeMap<u64, u64>,
    /// For each message, in order, the time from its publication until it was done with, or until the end.
    pub(crate) waits: Vec<Range<u64>>,
    /// The last time at which a message was done with for the first time.
    last_progress: u64,
    /// When the counter was last incremented. `None` if the plan has no counter.
    last_write: Option<u64>,
    /// Since when every verdict has been ok.
    ok_since: Option<u64>,
    pub(crate) end: u64,
}

impl Timeline {
    /// Reads a history up to the orderly stop.
    pub(crate) fn of(plan: &Plan, history: &History) -> Timeline {
        let mut timeline = Timeline {
            last_write: plan.counter.map(|_| 0),
            ..Timeline::default()
        };
        let (mut workers, mut done) = (0, 0);
        for (at, fact) in &history.0 {
            timeline.end = *at;
            match fact {
                Fact::Phase {
                    phase: Phase::Stop, ..
                } => break,
                Fact::Begun(_) => workers += 1,
                Fact::Ended(_) => workers -= 1,
                // A fast consumer can finish before the sensor has its acknowledgement.
                Fact::Published(number) if *number > done => {
                    timeline.waiting.insert(*number, *at);
                }
                Fact::Handled(numbers) => done = numbers.iter().copied().fold(done, u64::max),
                Fact::DeadLetter { number, .. } => done = done.max(*number),
                Fact::Expired(numbers) => {
                    let expired = timeline.waiting.extract_if(numbers.clone(), |_, _| true);
                    timeline
                        .waits
                        .extend(expired.map(|(_, published)| published..*at));
                }
                Fact::Wrote { .. } => timeline.last_write = plan.counter.map(|_| *at),
                Fact::Health { is_ok: true, .. } => drop(timeline.ok_since.get_or_insert(*at)),
                Fact::Health { is_ok: false, .. } => timeline.ok_since = None,
                _ => {}
            }
            // Messages are handled in order, so one that was passed over will not come any more.
            while let Some(message) = timeline
                .waiting
                .first_entry()
                .filter(|it| *it.key() <= done)
            {
                timeline.waits.push(message.remove()..*at);
                timeline.last_progress = *at;
            }
            let has_work = plan.consumer().is_none() || !timeline.waiting.is_empty();
            if has_work && workers == 0 {
                timeline.open_gap.get_or_insert(*at);
            } else if let Some(start) = timeline.open_gap.take() {
                timeline.gaps.push(start..*at);
            }
        }
        timeline
            .gaps
            .extend(timeline.open_gap.map(|start| start..timeline.end));
        let unfinished = timeline.waiting.values().map(|it| *it..timeline.end);
        timeline.waits.extend(unfinished);
        timeline.waits.sort_by_key(|wait| wait.start);
        timeline
    }

    /// Returns since when no node has worked, or no waiting message has been done with.
    pub(crate) fn stopped_since(&self) -> Option<u64> {
        match self.waiting.first_key_value() {
            Some((_, published)) => Some(self.last_progress.max(*published)),
            None => self.open_gap,
        }
    }

    /// Returns when the counter was last incremented, if that is long before the end.
    pub(crate) fn keys_failing_since(&self) -> Option<u64> {
        self.last_write.filter(|it| it + KEYS_WORK < self.end)
    }

    /// Returns whether work is running at the end, and has no backlog.
    pub(crate) fn is_working(&self) -> bool {
        let oldest = self.waiting.values().next().copied();
        match oldest {
            Some(published) => self.end < published + CAUGHT_UP,
            None => self.open_gap.is_none(),
        }
    }

    /// Returns the end of the last gap that began before `at` and was longer than `length`.
    pub(crate) fn resumed_before(&self, at: u64, length: u64) -> u64 {
        let is_long = |gap: &&Range<u64>| gap.start < at && gap.end - gap.start > length;
        self.gaps.iter().rfind(is_long).map_or(0, |gap| gap.end)
    }

    /// Returns since when the work has run without a long gap, and every verdict has been ok.
    pub(crate) fn well_since(&self) -> Option<u64> {
        let resumed = self.resumed_before(u64::MAX, CAUGHT_UP / 2);
        let is_working = self.is_working() && self.keys_failing_since().is_none();
        Some(self.ok_since.filter(|_| is_working)?.max(resumed))
    }
}
