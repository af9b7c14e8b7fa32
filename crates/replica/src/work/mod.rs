//! Tracks the work that a program runs on the leader, and derives the node's fitness to lead from it.

mod availability;
mod overrun;
mod table;

use std::time::Duration;

use raft::Time;
use serde::{Deserialize, Serialize};

use crate::presence::Interest;
use table::{Fitness, WorkTable};

pub use availability::Availability;
pub use overrun::{HANG_GRACE, Overrun, OverrunTimer, WorkState};
pub use table::{ConsumerProgress, MAX_LAG, Step, WorkSummary};

/// How long a node stays behind the others after its work has failed. Each further failure doubles it.
const FIRST_BACK_OFF: Duration = Duration::from_secs(10);
const LONGEST_BACK_OFF: Duration = Duration::from_mins(5);

/// Earlier failures are forgotten this long after their back-off has ended.
const FAILURE_MEMORY: Duration = Duration::from_mins(10);

/// How long a program has to restart cancelled work, or to shut down, before that is reported.
const CANCEL_GRACE: Duration = Duration::from_secs(3);

/// A process that dies cannot report a failure, and may just have been killed. It is in a crash loop once it has been
/// restarted this often in a row, each time within [`CRASH_WINDOW`] of starting its work.
const CRASH_LOOP: u32 = 3;
const CRASH_WINDOW: Duration = Duration::from_secs(20);

/// How a call such as `lead` has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkEnd {
    /// The work has returned, and the node keeps the lead.
    Finished,
    /// The same, even against a better metric, since the work may have left a task or a timer running.
    Returned,
    /// The call was dropped, and the node keeps the lead.
    Cancelled,
    /// The node leaves the lead to others.
    GaveWay,
}

/// A program's work, failures and step-downs. It outlives the [`Replica`](crate::Replica) when the node joins another cluster.
///
/// The argument `consumer` names the work. `None` stands for all work that is no consumer.
#[derive(Clone, Debug, Default)]
pub struct WorkHistory {
    table: WorkTable,
    last_end: Option<(WorkEnd, Time)>,
    is_watched: bool,
    is_stopping: bool,
    is_unresponsive: bool,
    stepped_down_until: Time,
    /// The length and the end of the latest back-off, of whichever work.
    back_off: Duration,
    back_off_until: Time,
    /// The end of a back-off for all work, after a crash or a hang.
    all_back_off_until: Time,
    started_at: Option<Time>,
    crashes: u32,
}

/// The part of a [`WorkHistory`] that outlasts the process. Times are in milliseconds, and count from 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkRecord {
    back_off: u64,
    back_off_until: u64,
    started_at: Option<u64>,
    crashes: u32,
}

impl WorkHistory {
    /// Continues the history of an earlier process. A wrong wall clock costs at most one back-off.
    pub fn restore(record: &WorkRecord, wall_clock: Duration, now: Time) -> WorkHistory {
        let mut history = WorkHistory::default();
        let until = Duration::from_millis(record.back_off_until);
        if wall_clock.abs_diff(until) < FAILURE_MEMORY {
            history.back_off = Duration::from_millis(record.back_off).min(LONGEST_BACK_OFF);
            history.back_off_until = now + until.saturating_sub(wall_clock).min(history.back_off);
            history.all_back_off_until = history.back_off_until;
        }
        if record
            .started_at
            .is_some_and(|at| wall_clock.abs_diff(Duration::from_millis(at)) < CRASH_WINDOW)
        {
            history.crashes = record.crashes.saturating_add(1);
        }
        if history.crashes >= CRASH_LOOP {
            history.back_off(now);
        }
        history
    }

    /// Returns what the next process has to know.
    pub fn record(&self, wall_clock: Duration, now: Time) -> WorkRecord {
        let on_wall = |at: Time| {
            (wall_clock + at.since(now))
                .saturating_sub(now.since(at))
                .as_millis() as u64
        };
        WorkRecord {
            back_off: self.back_off.as_millis() as u64,
            back_off_until: on_wall(self.back_off_until),
            started_at: self.started_at.map(on_wall),
            crashes: self.crashes,
        }
    }

    /// A call such as `lead` begins to wait for the lead. That ends the failure of this work, but not its back-off.
    pub fn add_worker(&mut self, consumer: Option<&str>, filters: &[String]) {
        self.table.row(consumer).add_worker(filters);
    }

    /// Whether a call of `consume` with this name is running.
    pub fn runs(&self, consumer: &str) -> bool {
        self.table
            .get(Some(consumer))
            .is_some_and(|row| row.workers > 0)
    }

    /// Returns a consumer's progress, for it to update.
    pub fn progress(&mut self, consumer: &str) -> &mut ConsumerProgress {
        &mut self.table.row(Some(consumer)).progress
    }

    /// Forgets a consumer and its failure.
    pub fn remove_consumer(&mut self, consumer: &str) {
        self.table.remove(consumer);
    }

    /// A call such as `lead` has ended.
    pub fn remove_worker(&mut self, consumer: Option<&str>, end: WorkEnd, now: Time) {
        self.table.row(consumer).remove_worker(end);
        self.table.prune(now);
        self.last_end = Some((end, now));
        if !self.table.has_workers() {
            self.on_clean_end();
        }
    }

    /// The work or the node has ended without a crash. Returns whether that changes the record.
    pub fn on_clean_end(&mut self) -> bool {
        self.crashes = 0;
        self.started_at.take().is_some()
    }

    /// The program asks whether it leads, so it may act on the answer. Returns whether that is news.
    pub fn on_watched(&mut self) -> bool {
        !std::mem::replace(&mut self.is_watched, true)
    }

    /// The program waits for the lead, perhaps without a worker.
    pub fn on_lead_wanted(&mut self) {
        (self.is_watched, self.last_end) = (true, None);
    }

    /// The program has got the lead. Returns whether that starts a worker's work.
    pub fn on_lead_granted(&mut self, now: Time) -> bool {
        self.started_at = self.table.has_workers().then_some(now);
        self.started_at.is_some()
    }

    /// The node begins to shut down.
    pub fn on_stopping(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the node is shutting down. It may still lead to pass its vote on, but starts no work.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// The event loop of a program in another language hangs, or runs again. If it has run work, a back-off follows.
    pub fn set_unresponsive(&mut self, is_unresponsive: bool, now: Time) {
        if self.is_unresponsive && !is_unresponsive && self.started_at.take().is_some() {
            self.back_off(now);
        }
        self.is_unresponsive = is_unresponsive;
    }

    /// Leaves the lead to others for `time`. It replaces any earlier step-down.
    pub fn step_down(&mut self, time: Duration, now: Time) {
        self.stepped_down_until = now + time;
    }

    /// The work has failed.
    pub fn on_failure(&mut self, consumer: Option<&str>, now: Time) {
        self.started_at = None;
        self.table.row(consumer).on_failure(now);
        self.back_off_work(consumer, now);
    }

    /// Whether the work has failed, and has not been started again.
    pub fn has_failed(&self, consumer: Option<&str>) -> bool {
        self.table
            .get(consumer)
            .is_some_and(|row| row.failed.is_some())
    }

    /// Starts the next back-off for all work.
    pub fn back_off(&mut self, now: Time) {
        self.all_back_off_until = self.next_back_off(now);
    }

    /// Starts the next back-off for this work alone.
    pub fn back_off_work(&mut self, consumer: Option<&str>, now: Time) {
        self.table.row(consumer).back_off_until = self.next_back_off(now);
    }

    fn next_back_off(&mut self, now: Time) -> Time {
        let is_repeated = now.since(self.back_off_until) < FAILURE_MEMORY;
        let doubled = 2 * self.back_off * u32::from(is_repeated);
        self.back_off = doubled.clamp(FIRST_BACK_OFF, LONGEST_BACK_OFF);
        self.back_off_until = now + self.back_off;
        self.back_off_until
    }

    /// Returns the state of the work at `now`. A handler that takes longer than `stall_timeout` is reported as stuck.
    pub fn summary(&self, stall_timeout: Option<Duration>, now: Time) -> WorkSummary {
        let can_lead =
            !self.is_stopping && now >= self.stepped_down_until.max(self.all_back_off_until);
        WorkSummary {
            stall_timeout,
            has_returned: matches!(self.end(), Some((WorkEnd::Returned, _))),
            ..self.table.summary(can_lead, now)
        }
    }

    /// The availability at `now`.
    pub fn availability(&self, now: Time) -> Availability {
        let (best, worst) = self
            .table
            .fitness(now)
            .unwrap_or((Fitness::Fit, Fitness::Fit));
        if best == Fitness::Failed {
            Availability::Failed
        } else if self.is_unresponsive {
            Availability::Unresponsive
        } else if worst == Fitness::Failed {
            Availability::PartlyFailed
        } else if worst == Fitness::BackingOff || now < self.back_off_until {
            Availability::BackingOff
        } else if now < self.stepped_down_until || matches!(self.end(), Some((WorkEnd::GaveWay, _)))
        {
            Availability::SteppedDown
        } else {
            Availability::Ready
        }
    }

    /// The program's interest in the lead at `now`.
    pub fn interest(&self, now: Time) -> Interest {
        match self.end() {
            _ if self.is_stopping => Interest::Stopping,
            _ if self.table.has_workers() || self.awaits_retry(now) => Interest::Working,
            None if !self.is_watched => Interest::Idle,
            Some((WorkEnd::GaveWay, _)) => Interest::Idle,
            Some((WorkEnd::Cancelled, at))
                if now >= at + CANCEL_GRACE && !self.has_failed(None) =>
            {
                Interest::Cancelled
            }
            _ => Interest::Watching,
        }
    }

    /// When the availability or the interest may next change by itself.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        let grace = self.end().map(|(_, at)| at + CANCEL_GRACE);
        [
            self.stepped_down_until,
            self.back_off_until,
            self.all_back_off_until,
        ]
        .into_iter()
        .chain(grace)
        .chain(self.table.deadlines())
        .filter(|at| now < *at)
        .min()
    }

    fn awaits_retry(&self, now: Time) -> bool {
        matches!(self.table.fitness(now), Some((Fitness::BackingOff, _)))
    }

    fn end(&self) -> Option<(WorkEnd, Time)> {
        self.last_end.filter(|_| !self.table.has_workers())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hang_costs_a_back_off_only_after_work_has_run() {
        let mut work = WorkHistory::default();
        work.add_worker(None, &[]);
        for expected in [Availability::Ready, Availability::BackingOff] {
            work.set_unresponsive(true, Time(0));
            work.set_unresponsive(false, Time(0));
            assert_eq!(work.availability(Time(0)), expected);
            work.on_lead_granted(Time(0));
        }
    }

    #[test]
    fn the_back_off_doubles_up_to_a_bound_and_is_forgotten() {
        let (mut work, mut now) = (WorkHistory::default(), Time(0));
        let mut fail_after = |seconds| {
            now = now + Duration::from_secs(seconds);
            work.on_failure(None, now);
            assert_eq!(
                work.availability(now + LONGEST_BACK_OFF),
                Availability::Failed
            );
            work.add_worker(None, &[]);
            assert_eq!(work.availability(now), Availability::BackingOff);
            let end = work.deadline(now).unwrap();
            assert_eq!(work.availability(end), Availability::Ready);
            end.since(now).as_secs()
        };
        let back_offs = [0, 11, 21, 41, 81, 161, 301, 901].map(&mut fail_after);
        assert_eq!(back_offs, [10, 20, 40, 80, 160, 300, 300, 10]);
    }

    #[test]
    fn a_step_down_replaces_the_one_before() {
        let mut work = WorkHistory::default();
        work.step_down(Duration::MAX, Time(5));
        assert_eq!(work.availability(Time(1 << 50)), Availability::SteppedDown);
        work.step_down(Duration::ZERO, Time(9));
        assert_eq!(work.availability(Time(9)), Availability::Ready);
    }

    /// Restarts the process after so many seconds, and returns the remaining back-off.
    fn restart(work: &mut WorkHistory, after: i64) -> u64 {
        let wall_clock = |offset: i64| Duration::from_secs((1_800_000_000 + offset) as u64);
        *work = WorkHistory::restore(
            &work.record(wall_clock(0), Time(0)),
            wall_clock(after),
            Time(0),
        );
        work.add_worker(None, &[]);
        work.deadline(Time(0))
            .map_or(0, |at| at.since(Time(0)).as_secs())
    }

    #[test]
    fn the_back_off_outlasts_restarts_whatever_the_wall_clock_does() {
        let mut work = WorkHistory::default();
        let remaining = [1, 1, 60, 1, -100, 1_000, 1, -1_800_000_000].map(|after| {
            work.on_failure(None, Time(0));
            restart(&mut work, after)
        });
        assert_eq!(remaining, [9, 19, 0, 79, 160, 0, 9, 0]);
    }

    #[test]
    fn only_a_series_of_early_crashes_counts_as_a_failure() {
        let mut work = WorkHistory::default();
        work.add_worker(None, &[]);
        let remaining = [5, 5, 60, 5, 5, 5, 5].map(|after| {
            work.on_lead_granted(Time(0));
            restart(&mut work, after)
        });
        assert_eq!(remaining, [0, 0, 0, 0, 0, 10, 20]);
    }

    #[test]
    fn the_interest_follows_how_the_last_worker_ended() {
        for (end, interest) in [
            (WorkEnd::Finished, Interest::Watching),
            (WorkEnd::Returned, Interest::Watching),
            (WorkEnd::Cancelled, Interest::Cancelled),
            (WorkEnd::GaveWay, Interest::Idle),
        ] {
            let mut work = WorkHistory::default();
            assert_eq!(work.interest(Time(0)), Interest::Idle);
            (0..2).for_each(|_| work.add_worker(None, &[]));
            for expected in [Interest::Working, interest] {
                work.remove_worker(None, end, Time(0));
                assert_eq!(work.interest(Time(0) + CANCEL_GRACE), expected);
            }
        }
    }
}
