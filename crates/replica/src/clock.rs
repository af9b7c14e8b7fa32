//! Time that leases are measured by: unaffected by corrections of the system's clock, and going on
//! while the machine sleeps.
//!
//! No single clock of Linux does both:
//!
//! | clock | goes on in suspend | runs at the rate of the hardware |
//! |---|---|---|
//! | `CLOCK_MONOTONIC` | no | no: NTP slews it |
//! | `CLOCK_BOOTTIME` | yes | no: it is `CLOCK_MONOTONIC` and the time asleep |
//! | `CLOCK_MONOTONIC_RAW` | no | yes |
//!
//! chrony slews by up to 83,333 ppm, 83 times the default drift bound: a lease of one second measured
//! on a slewed clock can last 1.09 s. So the time asleep, which is what two of them differ by, is added
//! to the third.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use raft::Time;

/// What the clocks of Linux show at about the same moment, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemClocks {
    /// `CLOCK_MONOTONIC_RAW`.
    pub raw: i64,
    /// `CLOCK_BOOTTIME`, read before `monotonic`.
    pub boottime: i64,
    /// `CLOCK_MONOTONIC`.
    pub monotonic: i64,
}

/// Puts the system's clocks together to one that is never slewed and counts suspend.
#[derive(Debug)]
pub struct SteadyClock {
    /// How long the machine has slept, in nanoseconds. A process that is held up between reading the
    /// two clocks sees too little of it, never too much, so the greatest difference is the true one.
    asleep: AtomicI64,
}

impl SteadyClock {
    /// A clock that has not been read yet.
    pub const fn new() -> SteadyClock {
        SteadyClock {
            asleep: AtomicI64::new(i64::MIN),
        }
    }

    /// The time since the machine started, by what its clocks show. Never goes back where they do not.
    pub fn read(&self, clocks: SystemClocks) -> Time {
        let asleep = clocks.boottime.saturating_sub(clocks.monotonic);
        let asleep = self.asleep.fetch_max(asleep, Ordering::Relaxed).max(asleep);
        let nanos = clocks.raw.saturating_add(asleep).max(0);
        Time(nanos.unsigned_abs() / 1_000)
    }

    /// Returns how much the time in suspend has added to the last reading.
    pub fn suspended(&self) -> Duration {
        Duration::from_nanos(self.asleep.load(Ordering::Relaxed).max(0).unsigned_abs())
    }
}

impl Default for SteadyClock {
    fn default() -> SteadyClock {
        SteadyClock::new()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// What a machine goes through: true time passes while its clocks are slewed, or it sleeps.
    #[derive(Clone, Debug)]
    enum Step {
        Awake { nanos: i64, slew_ppm: i64 },
        Asleep { nanos: i64 },
    }

    fn step() -> impl Strategy<Value = Step> {
        let nanos = 1_000..10 * SECOND;
        prop_oneof![
            (nanos.clone(), -100_000_i64..=100_000)
                .prop_map(|(nanos, slew_ppm)| Step::Awake { nanos, slew_ppm }),
            nanos.prop_map(|nanos| Step::Asleep { nanos }),
        ]
    }

    proptest! {
        /// Whatever NTP does to the clock, and however often the machine sleeps.
        #[test]
        fn shows_the_time_that_has_passed(
            steps in proptest::collection::vec(step(), 1..50),
            held_up in 0..SECOND,
        ) {
            let clock = SteadyClock::new();
            let (mut passed, mut raw, mut monotonic, mut asleep) = (0, 0, 0, 0);
            for step in steps {
                match step {
                    Step::Awake { nanos, slew_ppm } => {
                        passed += nanos;
                        raw += nanos;
                        monotonic += nanos + nanos / 1_000_000 * slew_ppm;
                    }
                    Step::Asleep { nanos } => {
                        passed += nanos;
                        asleep += nanos;
                    }
                }
                let boottime = monotonic + asleep;
                let exact = SystemClocks { raw, boottime, monotonic };
                prop_assert_eq!(clock.read(exact), Time(passed as u64 / 1_000));
                let late = SystemClocks { monotonic: monotonic + held_up, ..exact };
                prop_assert_eq!(clock.read(late), Time(passed as u64 / 1_000));
            }
        }
    }

    /// The first reading of a process that was held up is early by that; later ones are right.
    #[test]
    fn an_early_reading_is_made_good() {
        let clock = SteadyClock::new();
        let exact = SystemClocks {
            raw: 7 * SECOND,
            boottime: 10 * SECOND,
            monotonic: 7 * SECOND,
        };
        let held_up = SystemClocks {
            monotonic: 8 * SECOND,
            ..exact
        };
        assert_eq!(clock.read(held_up), Time(9_000_000));
        assert_eq!(clock.read(exact), Time(10_000_000));
        assert_eq!(clock.read(held_up), Time(10_000_000));
    }

    /// A container's time namespace moves the clocks by any amount, also back.
    #[test]
    fn clocks_of_a_time_namespace() {
        let clock = SteadyClock::new();
        let clocks = SystemClocks {
            raw: 100 * SECOND,
            boottime: 5 * SECOND,
            monotonic: 100 * SECOND,
        };
        assert_eq!(clock.read(clocks), Time(5_000_000));
    }
}
