//! The moments at which the sessions of a node or a client renew their leases.
//!
//! Keep-alives that leave together share one message, one confirmation by a quorum and one answer. So all sessions
//! renew at multiples of one step, that of the session which renews most often, or at the leader's gatherings where
//! it names any. A renewal is only ever moved to an earlier moment than it is due.
//!
//! Processes do not wake at the same instant. So a client that goes through its node asks a little before the
//! moment, and the node holds the keep-alive until then. The lease counts from the asking, as always.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::Time;
use replica::Gatherings;
use replica::local::RenewalSlot;

/// How long before its slot a keep-alive is handed to a node in another process, at most.
pub(crate) const MAX_ADVANCE: Duration = Duration::from_millis(30);

/// A session that has not renewed for so many of its steps no longer sets the step of the others.
const FORGOTTEN_AFTER_STEPS: u32 = 3;

/// Clones share one schedule.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals(Arc<Mutex<Schedule>>);

impl Renewals {
    pub(crate) fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) gatherings: Option<Gatherings>,
    /// The last slot of the session that renews most often.
    pub(crate) fastest: Option<RenewalSlot>,
    /// Keep-alives go through a node in another process.
    pub(crate) is_relayed: bool,
}

impl Schedule {
    /// Plans a renewal that is `due`, of a lease that needs one in each `interval`.
    pub(crate) fn plan(&mut self, now: Time, due: Time, interval: Duration) -> RenewalSlot {
        // A quarter is left for the drift of clocks and the advance, so that no multiple is missed.
        let step = interval / 4 * 3;
        let gathering = self
            .gatherings
            .and_then(|all| all.last_between(now, due, interval));
        let at = gathering.unwrap_or_else(|| match self.shorter_step(step, now) {
            Some(shared) => last_multiple(due.min(now + step), shared),
            None => last_multiple(due, step),
        });
        let slot = RenewalSlot {
            at: at.max(now),
            step,
        };
        self.record(slot, now);
        slot
    }

    /// Records a session's slot, so that slower sessions follow its step.
    pub(crate) fn record(&mut self, slot: RenewalSlot, now: Time) {
        if self.shorter_step(slot.step, now).is_none() {
            self.fastest = Some(slot);
        }
    }

    /// How long a session waits before it asks for the keep-alive of this slot.
    pub(crate) fn wait_for(&self, slot: RenewalSlot, now: Time) -> Duration {
        let advance = match self.is_relayed {
            true => MAX_ADVANCE.min(slot.step / 12),
            false => Duration::ZERO,
        };
        slot.at.since(now).saturating_sub(advance)
    }

    fn shorter_step(&self, than: Duration, now: Time) -> Option<Duration> {
        let RenewalSlot { at, step } = self.fastest?;
        (step < than && now.since(at) / FORGOTTEN_AFTER_STEPS < step).then_some(step)
    }
}

/// The first slot after `now` of a session that renews at each `step`, without waiting for answers.
pub(crate) fn next_slot(now: Time, step: Duration) -> RenewalSlot {
    let at = last_multiple(now + step, step);
    RenewalSlot { at, step }
}

fn last_multiple(until: Time, step: Duration) -> Time {
    let beyond = u128::from(until.0) % step.as_micros().max(1);
    Time(until.0 - beyond as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// At how many moments of their second minute sessions with these intervals renew. None may be late.
    fn moments(schedule: &mut Schedule, start: Time, intervals_ms: &[u64]) -> usize {
        let (minute, answer) = (Duration::from_mins(1), Duration::from_millis(3));
        let first = |ms: &u64| (start, start, Duration::from_millis(*ms));
        let mut sessions: BTreeSet<_> = intervals_ms.iter().map(first).collect();
        let mut moments = BTreeSet::new();
        while let Some((now, asked_at, interval)) = sessions.pop_first() {
            let due = asked_at + interval;
            let slot = schedule.plan(now, due, interval);
            assert!(slot.at <= due, "{slot:?} after {due:?}");
            if slot.at < start + 2 * minute {
                moments.insert(slot.at);
                sessions.insert((
                    slot.at + answer,
                    now + schedule.wait_for(slot, now),
                    interval,
                ));
            }
        }
        moments.range(start + minute..).count()
    }

    #[test]
    fn thirty_different_sessions_renew_at_the_moments_of_the_fastest() {
        let intervals: Vec<u64> = (0..30).map(|n| 800 + 37 * n * n).collect();
        for is_relayed in [false, true] {
            let mut schedule = Schedule {
                is_relayed,
                ..Schedule::default()
            };
            assert_eq!(moments(&mut schedule, Time(1), &intervals), 100);
        }
    }

    #[test]
    fn a_session_that_has_ended_no_longer_sets_the_step() {
        let mut schedule = Schedule::default();
        assert_eq!(moments(&mut schedule, Time(1), &[800]), 100);
        assert_eq!(moments(&mut schedule, Time(120_000_001), &[1_000]), 80);
    }
}
