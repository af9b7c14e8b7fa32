//! The lifetime that an address may be given under a claim: pure.
//!
//! ```text
//!   last refresh     SIGTERM     until
//!        │─── lead ─────│──────────│── lingering ──│ the successor may add the address
//!        └──── one second, and the kernel's delay ─┘
//! ```
//!
//! The kernel removes the address when its lifetime is no longer refreshed. So no process has to survive, and the
//! watchdog never waits for a lock of the network stack.

use std::time::Duration;

use raft_over_mqtt::coordination::Time;
use service::Timing;

/// The longest lifetime, in seconds. An address with a longer one is not ours.
pub(super) const LONGEST: u32 = 10;

/// By when Linux has removed an address with a lifetime of so many seconds. It looks at lifetimes a second after any
/// change of addresses at the earliest, and its timers are late by up to an eighth.
pub(super) fn gone_after(seconds: u32) -> Duration {
    let lifetime = Duration::from_secs(seconds.into());
    lifetime + lifetime / 8 + Duration::from_secs(1)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Lifetimes {
    /// For how long after the end of the claim the address may still be there.
    pub(super) lingering: Duration,
}

impl Lifetimes {
    pub(super) fn under(timing: Timing) -> Lifetimes {
        // Less than a refresh leaves of the shortest lifetime, so the address stays until the program is told to end.
        let lead = Duration::from_millis(500).min(timing.ttl / 4);
        let before_end = lead + timing.urgent_grace + timing.demotion + timing.margin;
        Lifetimes {
            lingering: gone_after(1).saturating_sub(before_end),
        }
    }

    /// The longest lifetime, in seconds, that is safe under a claim that ends at `until`.
    pub(super) fn allowed(self, now: Time, until: Time) -> Option<u32> {
        (1..=LONGEST).rfind(|seconds| now + gone_after(*seconds) <= until + self.lingering)
    }
}

/// When an address with this lifetime is refreshed.
pub(super) fn refresh_after(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into()) / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_renewals_the_address_outlasts_the_work_and_is_gone_before_a_successor_adds_it() {
        for tenths in (10..200).chain([1_200, 9_000]) {
            let failover = Duration::from_millis(100 * tenths);
            let timing =
                Timing::for_failover(failover, None, None, tenths % 2 == 0, 1_000).unwrap();
            let (lifetimes, until) = (Lifetimes::under(timing), Time(0) + timing.ttl);
            let (mut now, mut lasts_until) = (Time(0), Time(0));
            while let Some(seconds) = lifetimes.allowed(now, until) {
                lasts_until = now + Duration::from_secs(seconds.into());
                assert!(
                    lasts_until + Duration::from_secs(1) < until + lifetimes.lingering,
                    "{failover:?}"
                );
                now = now + refresh_after(seconds);
            }
            assert!(lasts_until > timing.limits(until).term_at, "{failover:?}");
            assert!(tenths < 90 || lifetimes.lingering.is_zero(), "{failover:?}");
        }
    }
}
