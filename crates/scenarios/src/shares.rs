//! Counts the seeds that need each exemption, so that no judge is switched off unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::exemption::Exemption;

/// A count may exceed its limit by this many standard deviations, so that a short search does not fail by chance.
const DEVIATIONS: f64 = 3.0;

#[derive(Default)]
pub(crate) struct Shares {
    runs: u32,
    counts: BTreeMap<Exemption, u32>,
}

impl Shares {
    /// Counts one run.
    pub(crate) fn add(&mut self, exemptions: &BTreeSet<Exemption>) {
        self.runs += 1;
        for exemption in exemptions {
            *self.counts.entry(*exemption).or_default() += 1;
        }
    }

    /// Returns the exemptions whose shares are above their limits.
    pub(crate) fn grown(&self) -> Vec<Exemption> {
        let has_grown = |(exemption, count): &(&Exemption, &u32)| {
            let expected = f64::from(self.runs) * exemption.limit() / 100.0;
            f64::from(**count) > expected + DEVIATIONS * expected.sqrt() + 1.0
        };
        let grown = self.counts.iter().filter(has_grown);
        grown.map(|(exemption, _)| *exemption).collect()
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (exemption, count) in &self.counts {
            let share = 100.0 * f64::from(*count) / f64::from(self.runs);
            let limit = exemption.limit();
            writeln!(
                f,
                "{count:6}  exempt {exemption:?}: {share:.1} % of the seeds, limit {limit} %"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_may_exceed_its_limit_only_by_chance() {
        let exemption = Exemption::LostFarewell;
        assert_eq!(exemption.limit(), 1.0);
        let grown = |count, runs| {
            let mut shares = Shares::default();
            for run in 0..runs {
                shares.add(&BTreeSet::from_iter((run < count).then_some(exemption)));
            }
            shares.grown()
        };
        assert_eq!(grown(2, 20), []);
        assert_eq!(grown(3, 20), [exemption]);
        assert_eq!(grown(131, 10_000), []);
        assert_eq!(grown(132, 10_000), [exemption]);
    }
}
