//! The times and faults of a stop that units and containers share.

use std::time::Duration;

use service::Timing;

use crate::service::settings::USUAL_DRIFT_PPM;
pub(super) use crate::service::settings::{LONGEST_STOP, STOP_UNCONFIRMED};

/// What an engine should have at least to kill a container.
pub(super) const ENGINE_TIME: Duration = Duration::from_secs(1);

pub(crate) enum StopFault {
    /// The work may go on.
    Unconfirmed(String),
    /// A stop command has failed, but all processes and containers are gone.
    Command(String),
}

impl From<String> for StopFault {
    fn from(why: String) -> StopFault {
        StopFault::Unconfirmed(why)
    }
}

/// How long stop commands and engines may go on once the work is killed. The other half is for `--on-demote`.
pub(super) fn patience(timing: Timing) -> Duration {
    timing.demotion / 2
}

/// A failover time whose claim has room for this grace.
pub(super) fn failover_for(grace: Duration, timing: Timing) -> Duration {
    Timing {
        urgent_grace: grace,
        demotion: grace,
        ..timing
    }
    .failover_for(Duration::ZERO, USUAL_DRIFT_PPM)
}

pub(super) fn warn_of_slow_engine(timing: Timing) {
    if timing.demotion < ENGINE_TIME {
        tracing::warn!(
            "after a failure the engine has only {:?} to kill a container, so one that mqraft cannot signal itself may still run when another machine starts: --grace {ENGINE_TIME:?} with --failover {:?} has room for that",
            timing.demotion,
            failover_for(ENGINE_TIME, timing)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failover_time_that_is_named_has_room_for_the_grace() {
        let timing =
            |failover, grace| Timing::for_failover(failover, grace, None, true, USUAL_DRIFT_PPM);
        let short = timing(Duration::from_secs(2), None).unwrap();
        for grace in [1, 5, 90, 3600].map(Duration::from_secs) {
            assert_eq!(
                timing(failover_for(grace, short), Some(grace))
                    .unwrap()
                    .urgent_grace,
                grace
            );
        }
    }
}
