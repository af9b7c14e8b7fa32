//! The times at which a leader confirms keep-alives together.

use std::time::Duration;

use raft::Time;

use crate::wire::GatherHint;

/// How much before or after the moment a keep-alive may come. It waits twice as long at most, which is less than a
/// client waits before it asks again.
const WINDOW: Duration = Duration::from_millis(100);

/// The moments, on a client's clock, at which its keep-alives have to leave to be gathered with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Gatherings {
    #[n(0)]
    next: Time,
    #[n(1)]
    period: Duration,
}

impl GatherHint {
    /// The time until the end of the gathering that is under way, if one is.
    pub fn wait(self) -> Option<Duration> {
        let since = Duration::from_millis(self.phase_ms.into());
        let until = Duration::from_millis((self.period_ms - self.phase_ms).into());
        match until <= WINDOW {
            true => Some(until + WINDOW),
            false => WINDOW.checked_sub(since),
        }
    }

    /// For the client that sent the keep-alive at this time; `None` if no leader would say this.
    pub fn for_request_at(self, asked_at: Time) -> Option<Gatherings> {
        let until_next = self.period_ms.checked_sub(self.phase_ms)?;
        let period = Duration::from_millis(self.period_ms.into());
        let next = asked_at + Duration::from_millis(until_next.into());
        (period > 2 * WINDOW).then_some(Gatherings { next, period })
    }
}

impl Gatherings {
    /// The last of the moments after `now` and up to `due`, for a lease that is renewed at least once in `interval`.
    pub fn last_between(self, now: Time, due: Time, interval: Duration) -> Option<Time> {
        if self.period > interval || due < self.next {
            return None;
        }
        let beyond = due.since(self.next).as_micros() % self.period.as_micros();
        Some(Time(due.0 - beyond as u64)).filter(|at| *at > now + WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Time {
        Time(secs * 1_000_000)
    }

    #[test]
    fn a_renewal_is_never_later_than_it_is_due() {
        let hint = |period_ms, phase_ms| {
            GatherHint {
                period_ms,
                phase_ms,
            }
            .for_request_at(at(100))
        };
        let gatherings = hint(10_000, 7_000).unwrap();
        let last = |now, due, interval| {
            gatherings.last_between(at(now), at(due), Duration::from_secs(interval))
        };
        assert_eq!(last(100, 112, 12), Some(at(103)));
        assert_eq!(last(103, 115, 12), Some(at(113)));
        assert_eq!(last(100, 140, 40), Some(at(133)));
        assert_eq!(last(100, 102, 12), None);
        assert_eq!(last(113, 114, 12), None);
        assert_eq!(last(100, 105, 5), None, "a lease that needs more renewals");
        assert_eq!((hint(0, 0), hint(10_000, 10_001)), (None, None));
    }
}
