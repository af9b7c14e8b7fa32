//! Controls how long a test of random faults runs, and with which seed.
//!
//! | variable | sets |
//! |---|---|
//! | `MQRAFT_TEST_ROUNDS` | the number of rounds, in place of the test's own |
//! | `MQRAFT_TEST_SECONDS` | a time during which the test starts further rounds |
//! | `MQRAFT_TEST_LANES` | how many clusters share the rounds and run at once |
//! | `MQRAFT_SEED` | the seed |

use std::time::{Duration, Instant};

use crate::number_from_env;

/// A minimum number of rounds, and a deadline until which a test runs more of them.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    rounds: u64,
    deadline: Instant,
}

impl Budget {
    /// Starts the clock. Unless the environment says otherwise, the budget is exactly `rounds`.
    pub fn start(rounds: u64) -> Budget {
        let time = Duration::from_secs(number_from_env("MQRAFT_TEST_SECONDS", 0));
        Budget {
            rounds: number_from_env("MQRAFT_TEST_ROUNDS", rounds),
            deadline: Instant::now() + time,
        }
    }

    /// Returns the budget of one lane, which has a share of the rounds and all of the time.
    pub fn share(self, lane: u64, lanes: u64) -> Budget {
        Budget {
            rounds: (self.rounds + lane) / lanes,
            ..self
        }
    }

    /// Returns whether another round may start after `done` rounds.
    pub fn allows(self, done: u64) -> bool {
        done < self.rounds || Instant::now() < self.deadline
    }

    /// Counts rounds from 0 until the budget is used up.
    pub fn rounds(self) -> impl Iterator<Item = u64> {
        (0..).take_while(move |done| self.allows(*done))
    }
}

/// Returns `MQRAFT_TEST_LANES`, or else `default`.
///
/// # Panics
///
/// If it is 0, because the test would then pass without running.
pub fn lanes(default: u64) -> u64 {
    let lanes = number_from_env("MQRAFT_TEST_LANES", default);
    assert!(lanes > 0, "MQRAFT_TEST_LANES must be at least 1");
    lanes
}

/// Returns `MQRAFT_SEED`, or else 1.
pub fn seed() -> u64 {
    number_from_env("MQRAFT_SEED", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(rounds: u64, time: Duration) -> Budget {
        let deadline = Instant::now() + time;
        Budget { rounds, deadline }
    }

    #[test]
    fn the_minimum_runs_after_the_deadline() {
        let rounds = budget(3, Duration::ZERO).rounds();
        assert_eq!(Vec::from_iter(rounds), [0, 1, 2]);
    }

    #[test]
    fn rounds_continue_until_the_deadline() {
        assert!(budget(1, Duration::from_hours(1)).allows(1_000));
        let short = budget(1, Duration::from_millis(5));
        assert!(short.rounds().count() >= 1);
        assert!(Instant::now() >= short.deadline);
    }

    #[test]
    fn the_shares_of_all_lanes_add_up() {
        let whole = budget(5, Duration::ZERO);
        let shares = [0, 1, 2].map(|lane| whole.share(lane, 3).rounds().count());
        assert_eq!(shares, [1, 2, 2]);
    }
}
