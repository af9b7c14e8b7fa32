//! The failover time, and the timing of a node that follows from it: docs/timing.md.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::error::{Error, Result};

/// Below the least, an election does not fit into its share of the time on any machine.
const BOUNDS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30 * 60);

/// What an election and its first entry may take after the election timeout.
const ELECTION: Duration = Duration::from_millis(150);

/// How long a service may be down after its machine vanishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover(Duration);

impl Failover {
    /// Checks the time.
    ///
    /// # Errors
    /// When it is not between 1 s and 30 min.
    pub fn new(time: Duration) -> Result<Failover> {
        match time {
            _ if time < *BOUNDS.start() => Err(Error::Timing(format!(
                "a failover time of {time:?} is too short to elect a leader and to stop a program: the least is 1s"
            ))),
            _ if time > *BOUNDS.end() => Err(Error::Timing(format!(
                "a failover time of {time:?} is too long: the most is 30m"
            ))),
            _ => Ok(Failover(time)),
        }
    }

    /// The time itself.
    pub fn time(self) -> Duration {
        self.0
    }

    /// The election timeout with which a new leader works within three tenths of the time.
    pub fn election_timeout(self) -> Duration {
        (self.0 / 4).min(self.0 * 3 / 10 - ELECTION)
    }
}
