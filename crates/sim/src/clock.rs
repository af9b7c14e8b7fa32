//! Clocks that run a little fast or slow, and change their mind about it; the system's are slewed by
//! NTP beside that. Nodes see them through the product's own clock.

use std::time::Duration;

use raft::Time;
use replica::{SteadyClock, SystemClocks};

use crate::event::{Micros, SECOND};
use crate::plan::Profile;
use crate::rng::Rng;

/// How far NTP slews a clock at most: chrony's default.
pub(crate) const MAX_SLEW_PPM: i64 = 83_333;

/// For how long a clock is looked at to learn its rate, in microseconds.
const STRETCH: u64 = 1_000_000_000;

/// The true Unix time at which each world begins.
const UNIX_START: Micros = 1_800_000_000 * SECOND;

/// How far a skewed wall clock is off, at most.
const MAX_SKEW: Micros = 3_600 * SECOND;

/// How often a stepped wall clock may change.
const STEP_EVERY: Micros = 17 * SECOND;

/// The behaviour of the wall clocks of a world. A plan stores the position in [`WallClocks::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WallClocks {
    /// They count from 1970.
    Unset,
    Right,
    /// Each is off by its own constant.
    Skewed,
    /// Each jumps between the other three, forwards and backwards.
    Stepped,
}

impl Profile {
    pub(crate) fn wall_clocks(&self) -> WallClocks {
        WallClocks::ALL[self.wall_clocks as usize % WallClocks::ALL.len()]
    }
}

impl WallClocks {
    pub(crate) const ALL: [WallClocks; 4] = [
        WallClocks::Unset,
        WallClocks::Right,
        WallClocks::Skewed,
        WallClocks::Stepped,
    ];

    /// What the clock of the machine with this seed shows at a true time.
    pub(crate) fn read(self, seed: u64, now: Micros) -> Duration {
        Duration::from_micros(match self {
            WallClocks::Unset => now,
            WallClocks::Right => UNIX_START + now,
            WallClocks::Skewed => UNIX_START + now - MAX_SKEW + Rng::new(seed).below(2 * MAX_SKEW),
            WallClocks::Stepped => {
                let mut period = Rng::new(seed ^ ((now / STEP_EVERY) << 40));
                return WallClocks::ALL[period.below(3) as usize].read(period.next(), now);
            }
        })
    }
}

/// The clocks of a machine: straight lines since a rate last changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    true_base: u64,
    /// What they showed then.
    base: SystemClocks,
    /// How much faster than real time the hardware runs.
    ppm: i64,
    /// How much faster than the hardware the system's clock runs.
    slew_ppm: i64,
}

impl Clock {
    /// A machine that has been up for so long, in microseconds.
    pub(crate) fn new(true_base: u64, up: u64, ppm: i64, slew_ppm: i64) -> Clock {
        let up = i64::try_from(up).unwrap_or(i64::MAX).saturating_mul(1_000);
        Clock {
            true_base,
            base: SystemClocks {
                raw: up,
                boottime: up,
                monotonic: up,
            },
            ppm,
            slew_ppm,
        }
    }

    fn system(self, now: u64) -> SystemClocks {
        let scale = |nanos: i64, ppm: i64| {
            let (millis, rest) = (nanos / 1_000_000, nanos % 1_000_000);
            nanos + millis * ppm + (rest * ppm).div_euclid(1_000_000)
        };
        let passed = (now - self.true_base).saturating_mul(1_000);
        let raw = scale(passed.min(u64::MAX / 4) as i64, self.ppm);
        let slewed = scale(raw, self.slew_ppm);
        SystemClocks {
            raw: self.base.raw + raw,
            boottime: self.base.boottime + slewed,
            monotonic: self.base.monotonic + slewed,
        }
    }

    /// What a node reads at a true time.
    pub(crate) fn read(self, now: u64) -> Time {
        SteadyClock::new().read(self.system(now))
    }

    /// How much of a reading is time in suspend.
    pub(crate) fn suspended(self) -> Duration {
        let clock = SteadyClock::new();
        clock.read(self.base);
        clock.suspended()
    }

    /// The first true time, not before the last change of rate, at which it reads `reading`.
    pub(crate) fn true_time(self, reading: Time) -> u64 {
        let base = self.read(self.true_base).0;
        let shown = self.read(self.true_base + STRETCH).0 - base;
        let elapsed = u128::from(reading.0.saturating_sub(base));
        let elapsed = (elapsed * u128::from(STRETCH)).div_ceil(u128::from(shown));
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let mut at = self.true_base.saturating_add(elapsed);
        while at < u64::MAX / 2 && self.read(at) < reading {
            at += 1;
        }
        at
    }

    /// When it read `reading`; `None` before the last change of rate, of which nothing is kept.
    pub(crate) fn read_at(self, reading: Time) -> Option<u64> {
        (reading >= self.read(self.true_base)).then(|| self.true_time(reading))
    }

    /// From `now` on the clocks run at other rates.
    pub(crate) fn drift(&mut self, now: u64, ppm: i64, slew_ppm: i64) {
        *self = Clock {
            true_base: now,
            base: self.system(now),
            ppm,
            slew_ppm,
        };
    }

    /// From `now` on the machine has slept for so long, in microseconds, without any time passing.
    pub(crate) fn jump(&mut self, now: u64, by: u64) {
        self.drift(now, self.ppm, self.slew_ppm);
        let by = i64::try_from(by).unwrap_or(i64::MAX / 1_000);
        self.base.boottime += by * 1_000;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_met_when_the_clock_shows_it() {
        for (ppm, slew_ppm) in [
            (0, 0),
            (-1_000, 0),
            (50_000, MAX_SLEW_PPM),
            (7, -MAX_SLEW_PPM),
        ] {
            let mut clock = Clock::new(17, 1 << 40, ppm, slew_ppm);
            clock.jump(1_000_017, 3_000_000);
            for wait in [1, 999, 1_000_000, 77_777_777] {
                let reading = Time(clock.read(1_000_017).0 + wait);
                let at = clock.true_time(reading);
                assert!(clock.read(at) >= reading, "{ppm} {slew_ppm} {wait}");
                assert!(clock.read(at - 1) < reading, "{ppm} {slew_ppm} {wait}");
            }
        }
    }
}
