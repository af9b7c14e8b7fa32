//! Whether the program on a node can do the leader's work.
//!
//! A node that cannot publishes a reserved metric in place of its own. That ranks it last in elections and keeps the
//! lead from coming back, also among older nodes. While it leads, it hands over at once (`hand_over.rs`). It never
//! refuses to lead, since its vote may be needed and no other node may be better off.

use std::time::Duration;

use raft::Time;

use crate::name::Metric;
use crate::replica::Replica;

/// How long a node stays behind the others after its work has failed. Each further failure doubles it.
const FIRST_BACK_OFF: Duration = Duration::from_secs(10);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(300);

/// Earlier failures are forgotten this long after their back-off has ended.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);

/// A node's fitness to lead, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    /// The node's metric decides.
    #[default]
    Ready,
    /// The program could work, but leaves the lead to any node that is ready.
    SteppedDown,
    /// The work has failed, and the program has not started it again.
    Failed,
    /// The work hangs, so a transfer does not wait for it to stop.
    Stalled,
}

/// The failures and step-downs of a program. It outlives the [`Replica`] when the node joins another cluster.
#[derive(Clone, Debug, Default)]
pub struct WorkHistory {
    stepped_down_until: Time,
    has_failed: bool,
    back_off: Duration,
    back_off_until: Time,
}

impl WorkHistory {
    /// Leaves the lead to others for `time`. It replaces any earlier step-down.
    pub fn step_down(&mut self, time: Duration, now: Time) {
        self.stepped_down_until = now + time;
    }

    /// The work has failed.
    pub fn on_failure(&mut self, now: Time) {
        self.has_failed = true;
        self.on_stall_ended(now);
    }

    /// The work is running again after it hung. It gets the same back-off as work that has failed.
    pub fn on_stall_ended(&mut self, now: Time) {
        let is_repeated = now.since(self.back_off_until) < FAILURE_MEMORY;
        let doubled = 2 * self.back_off * u32::from(is_repeated);
        self.back_off = doubled.clamp(FIRST_BACK_OFF, LONGEST_BACK_OFF);
        self.back_off_until = now + self.back_off;
    }

    /// The program is ready to work again. Returns whether its last attempt had failed.
    pub fn on_resumed(&mut self) -> bool {
        std::mem::take(&mut self.has_failed)
    }

    /// The availability at `now`.
    pub fn availability(&self, now: Time) -> Availability {
        match self.deadline(now) {
            _ if self.has_failed => Availability::Failed,
            Some(_) => Availability::SteppedDown,
            None => Availability::Ready,
        }
    }

    /// When the step-down and the back-off will both have ended.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        Some(self.stepped_down_until.max(self.back_off_until)).filter(|at| now < *at)
    }
}

/// The inputs from which a node's published metric follows.
pub(crate) struct Preference {
    pub(crate) metric: Metric,
    pub(crate) availability: Availability,
    /// When the availability last changed.
    pub(super) since: Time,
}

impl Preference {
    pub(crate) fn new(metric: Metric) -> Preference {
        Preference {
            metric,
            availability: Availability::Ready,
            since: Time(0),
        }
    }
}

impl Replica {
    /// The last [`Input::SetAvailability`](crate::Input::SetAvailability).
    pub fn availability(&self) -> Availability {
        self.preference.availability
    }

    pub(crate) fn set_preference(&mut self, metric: Metric, availability: Availability) {
        if availability != self.preference.availability {
            self.preference.since = self.now;
        }
        (self.preference.metric, self.preference.availability) = (metric, availability);
        self.metric = match availability {
            Availability::Ready => metric,
            Availability::SteppedDown => Metric::STEPPED_DOWN,
            Availability::Failed | Availability::Stalled => Metric::FAILED,
        };
        self.outdated.rank = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_back_off_doubles_up_to_a_bound_and_is_forgotten() {
        let (mut work, mut now) = (WorkHistory::default(), Time(0));
        let mut fail_after = |seconds| {
            now = now + Duration::from_secs(seconds);
            work.on_failure(now);
            assert_eq!(
                work.availability(now + LONGEST_BACK_OFF),
                Availability::Failed
            );
            assert!(work.on_resumed());
            assert_eq!(work.availability(now), Availability::SteppedDown);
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
}
