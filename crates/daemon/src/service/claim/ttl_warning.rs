//! When to warn that the time to live is too short for the link.
//!
//! An answer that was held up by an outage looks like a very slow link for a moment. So a link that was fast enough
//! before must stay too slow for a while.

use std::time::Duration;

use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Default)]
pub(super) enum TtlWarning {
    #[default]
    Unchecked,
    Enough,
    TooShortSince(Instant),
    Given,
}

impl TtlWarning {
    /// Takes the result of one check. Returns true once, when the warning is due.
    pub(super) fn is_due(&mut self, is_too_short: bool, now: Instant) -> bool {
        *self = match *self {
            TtlWarning::Given => return false,
            _ if !is_too_short => TtlWarning::Enough,
            TtlWarning::Enough => TtlWarning::TooShortSince(now),
            TtlWarning::TooShortSince(since) if now < since + PATIENCE => return false,
            TtlWarning::Unchecked | TtlWarning::TooShortSince(_) => TtlWarning::Given,
        };
        matches!(self, TtlWarning::Given)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One check a second; `x` finds the time to live too short. Returns the seconds of the warnings.
    fn warnings(checks: &str) -> Vec<u64> {
        let (mut warning, start) = (TtlWarning::default(), Instant::now());
        let mut is_due = |at, check| warning.is_due(check == 'x', start + Duration::from_secs(at));
        let checks = (0..).zip(checks.chars());
        checks
            .filter_map(|(at, check)| is_due(at, check).then_some(at))
            .collect()
    }

    #[test]
    fn a_slow_link_is_named_once_and_a_slow_moment_never() {
        assert_eq!(warnings("xx.xxxxx"), [0]);
        assert_eq!(warnings(".xxxxxx"), [4]);
        assert!(warnings(".xx..xxx.").is_empty());
    }
}
