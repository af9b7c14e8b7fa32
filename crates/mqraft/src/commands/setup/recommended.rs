//! The recommended settings, which `mqraft setup` chooses wherever a flag does not.

use std::io::{self, IsTerminal};
use std::time::Duration;

use daemon::exit::Failure;
use daemon::settings::{Layer, Span};
use raft_over_mqtt::config::Failover;

use crate::commands::init::offers;
use crate::commands::question::confirm;

/// The failover times to choose from, in seconds. The first is for a fast link: docs/bench.md, "A busy machine".
const FAILOVER_TIMES: [u64; 12] = [3, 5, 10, 15, 20, 30, 45, 60, 90, 120, 300, 900];

/// Longer than most machines take to boot.
const TAKE_OVER: Duration = Duration::from_mins(1);

/// The shortest failover time with at least this election timeout.
pub(super) fn failover(election_timeout: Duration) -> Span {
    let mut times = FAILOVER_TIMES.into_iter().map(Duration::from_secs);
    let fits = |time: &Duration| {
        Failover::new(*time).is_ok_and(|it| it.election_timeout() >= election_timeout)
    };
    let longest = times.next_back().unwrap_or_default();
    Span(times.find(fits).unwrap_or(longest))
}

/// The take-over time has to be at least twice the failover time.
fn take_over_after(layer: &Layer) -> Span {
    let least = layer.failover.map(|span| span.0.saturating_mul(2));
    layer
        .take_over_after
        .unwrap_or(Span(TAKE_OVER.max(least.unwrap_or_default())))
}

/// Asks whether the broker may be the tiebreaker.
pub(super) fn ask_for_tiebreaker(layer: &Layer) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "there is no terminal to ask whether the broker is a single process: add --yes if it is, or --tiebreaker none",
        ));
    }
    confirm(&format!(
        "
Two machines can fail over only if a third party decides which one continues.
If you answer yes, the broker decides. You then trust it to be neither
clustered nor bridged, or else a service could run on both machines.
A machine also takes over after {} without a sign of the other. Writes that
only the other machine had are then set aside in a file.
The broker may run on one of the two machines.
If you answer no, you need a third machine to fail over.

Is the broker a single process?",
        take_over_after(layer)
    ))
}

/// Adds the direct path, and the take-over time if the broker is the tiebreaker.
pub(super) fn complete(layer: &mut Layer) {
    if offers::lacks_direct(layer) {
        layer.direct = Some(offers::ADDRESS.to_owned());
    }
    if layer.is_broker_tiebreaker() {
        layer.take_over_after = Some(take_over_after(layer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failover_time_fits_the_link() {
        for (election_timeout_ms, expected) in
            [(0, 3), (500, 3), (1_000, 5), (6_000, 30), (10_000_000, 900)]
        {
            let chosen = failover(Duration::from_millis(election_timeout_ms));
            assert_eq!(chosen.0.as_secs(), expected, "{election_timeout_ms}");
        }
    }

    #[test]
    fn the_take_over_time_is_at_least_twice_the_failover_time() {
        for (failover, expected) in [("3s", "60s"), ("45s", "90s")] {
            let mut layer =
                Layer::from_toml(&format!("tiebreaker = 'broker'\nfailover = '{failover}'"))
                    .unwrap();
            complete(&mut layer);
            assert_eq!(layer.take_over_after, expected.parse().ok());
        }
    }
}
