//! The election timeout that a broker allows: docs/internals/timing.md, "How to choose timeouts from `mqraft doctor`".

use std::time::Duration;

use super::{Pace, Severity};

/// Below this many of the longest round trips, one slow moment deposes a healthy leader.
const LEAST: u32 = 3;

/// A few seconds show ordinary pauses and not the rare one: this many of them leave room for it.
const COMFORTABLE: u32 = 10;

/// So many of the largest frames may be under way to one follower, and a heartbeat waits behind them.
const WINDOW: u32 = 4;

/// A node's default, and what is recommended wherever it is comfortable.
const DEFAULT: Duration = Duration::from_secs(1);

/// No node takes less.
const SHORTEST: Duration = Duration::from_millis(50);

/// A node's timeouts, compared with the broker's measured speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The configured election timeout.
    pub election_timeout: Duration,
    /// The node's heartbeat interval.
    pub heartbeat_interval: Duration,
    /// The measured speed. If it was too low, this is the better of two measurements.
    pub pace: Pace,
    /// The shortest safe election timeout: ten times the longest round trip, four times that of the largest frame, and
    /// at least 50 ms.
    pub shortest: Duration,
    /// The recommended election timeout: the default of 1 s, or `shortest` if that is longer.
    pub recommended: Duration,
}

impl Timeouts {
    /// Returns the default heartbeat interval for an election timeout.
    pub fn heartbeat_interval(election_timeout: Duration) -> Duration {
        raft::Options::heartbeat_interval(election_timeout)
    }

    /// Compares a node's timeouts with the broker's measured speed.
    pub fn of(election_timeout: Duration, heartbeat_interval: Duration, pace: Pace) -> Timeouts {
        let behind_frames = WINDOW * pace.large_frame.unwrap_or_default();
        let shortest = round_up(behind_frames.max(COMFORTABLE * pace.round_trip)).max(SHORTEST);
        Timeouts {
            election_timeout,
            heartbeat_interval,
            pace,
            shortest,
            recommended: shortest.max(DEFAULT),
        }
    }

    /// Returns a fault if leaders would be lost in normal operation, and a warning if a pause or a large write could
    /// cause that.
    pub fn severity(&self) -> Severity {
        if self.election_timeout < self.least() {
            Severity::Fault
        } else if self.election_timeout < self.shortest {
            Severity::Warning
        } else {
            Severity::Fine
        }
    }

    /// Three round trips; a heartbeat's interval and its answer, by which a lease is renewed, which lasts
    /// an election timeout unless the cluster has settled otherwise.
    fn least(&self) -> Duration {
        let round_trip = self.pace.round_trip;
        (LEAST * round_trip).max(self.heartbeat_interval + 2 * round_trip)
    }
}

/// Up to two digits, as an operator writes it: 1,300 ms rather than 1,234 ms.
fn round_up(span: Duration) -> Duration {
    let ms = u64::try_from(span.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
    let mut unit = 1_u64;
    while ms / unit >= 100 {
        unit *= 10;
    }
    Duration::from_millis(ms.div_ceil(unit).saturating_mul(unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn judged(timeout: u64, heartbeat: u64, round_trip: u64, large: Option<u64>) -> Timeouts {
        let pace = Pace {
            round_trip: ms(round_trip),
            large_frame: large.map(ms),
        };
        Timeouts::of(ms(timeout), ms(heartbeat), pace)
    }

    /// The table of docs/internals/timing.md.
    #[test]
    fn the_election_timeout_follows_from_the_longest_pause() {
        let table = [
            // T, heartbeat, round trip, large frame: shortest, recommended, severity
            ((1_000, 250, 2, Some(5)), (50, 1_000, Severity::Fine)),
            ((1_000, 250, 60, Some(95)), (600, 1_000, Severity::Fine)),
            (
                (1_000, 250, 120, Some(190)),
                (1_200, 1_200, Severity::Warning),
            ),
            ((1_000, 250, 300, None), (3_000, 3_000, Severity::Warning)),
            (
                (1_000, 250, 5, Some(3_100)),
                (13_000, 13_000, Severity::Warning),
            ),
            ((1_000, 250, 340, None), (3_400, 3_400, Severity::Fault)),
            ((1_000, 250, 1, Some(240)), (960, 1_000, Severity::Fine)),
            ((50, 12, 2, Some(5)), (50, 1_000, Severity::Fine)),
            ((50, 25, 4, Some(13)), (52, 1_000, Severity::Warning)),
            (
                (4_000, 1_000, 306, Some(391)),
                (3_100, 3_100, Severity::Fine),
            ),
        ];
        for ((timeout, heartbeat, round_trip, large), (shortest, recommended, severity)) in table {
            let judged = judged(timeout, heartbeat, round_trip, large);
            assert_eq!(judged.shortest, ms(shortest), "{judged:?}");
            assert_eq!(judged.recommended, ms(recommended), "{judged:?}");
            assert_eq!(judged.severity(), severity, "{judged:?}");
        }
    }

    /// Three round trips fit, but a heartbeat and its answer do not. Large frames are rare.
    #[test]
    fn a_lease_is_renewed_before_it_ends() {
        assert_eq!(judged(400, 200, 101, None).severity(), Severity::Fault);
        assert_eq!(judged(402, 200, 101, None).severity(), Severity::Warning);
        assert_eq!(judged(400, 200, 2, Some(201)).severity(), Severity::Warning);
        assert_eq!(judged(400, 200, 2, Some(200)).severity(), Severity::Warning);
    }

    /// Measured once more, the pause is gone: what it asked for stays as advice.
    #[test]
    fn a_pause_that_does_not_come_back_is_no_fault() {
        let mut timeouts = judged(1_000, 250, 775, Some(10));
        assert_eq!(timeouts.severity(), Severity::Fault);
        timeouts.pace.round_trip = ms(8);
        assert_eq!(timeouts.severity(), Severity::Warning);
        assert_eq!(timeouts.recommended, ms(7_800));
    }

    #[test]
    fn what_is_recommended_is_comfortable() {
        for took in [0, 1, 7, 49, 99, 101, 640, 2_999, 12_345] {
            for large in [None, Some(took), Some(2 * took), Some(50 * took)] {
                let timeout = judged(1_000, 250, took, large).recommended;
                let timeout = u64::try_from(timeout.as_millis()).unwrap();
                let again = judged(timeout, timeout / 4, took, large);
                assert_eq!(again.severity(), Severity::Fine, "{again:?}");
            }
        }
    }
}
