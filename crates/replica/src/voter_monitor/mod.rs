//! Tells operators which voters are online, and notices when their majority is missing.
//!
//! A node cannot tell voters that restart from voters that are destroyed. It therefore only reports how long the majority
//! has been away, and never calls it lost for good. `reports.rs` emits the events about single voters.

mod reports;

use std::time::Duration;

use raft::{NodeKey, Time};

use crate::context::Context;
use reports::Reports;

/// How long a majority must be missing to count as an outage. Voters that restart together take less.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);

/// What this node has seen of the voters.
#[derive(Default)]
pub(crate) struct VoterMonitor {
    missing_since: Option<Time>,
    /// When the reports first showed no majority. Raft's leader notices that only later.
    offline_since: Option<Time>,
    /// The majority has been missing for long enough to count as an outage.
    is_lost: bool,
    reports: Reports,
}

impl VoterMonitor {
    /// Notices when a majority goes or comes back. While a fence command runs, no outage begins.
    pub(crate) fn watch_quorum(&mut self, cx: &Context, is_fencing: bool) {
        if cx.is_led() || has_quorum(cx) {
            (self.missing_since, self.is_lost) = (None, false);
            return;
        }
        let since = self.offline_since.unwrap_or(cx.now);
        self.missing_since.get_or_insert(since);
        self.is_lost = self.is_lost || self.no_quorum_since(cx, is_fencing).is_some();
    }

    /// The start of the current outage. It lasts until the majority is back, also while a fence command runs.
    pub(crate) fn outage_since(&self) -> Option<Time> {
        self.missing_since.filter(|_| self.is_lost)
    }

    pub(crate) fn has_lost_quorum(&self) -> bool {
        self.is_lost
    }

    /// Since when the majority has been missing, unless it may be back in a moment.
    pub(crate) fn no_quorum_since(&self, cx: &Context, is_fencing: bool) -> Option<Time> {
        let since = self.missing_since?;
        (cx.now >= self.outage_at(cx, since) && !is_fencing).then_some(since)
    }

    /// When an outage begins. A node without a vote may have no other timer.
    pub(crate) fn deadline(&self, cx: &Context, is_fencing: bool) -> Option<Time> {
        let since = self.missing_since.filter(|_| !is_fencing)?;
        (!self.is_lost).then_some(self.outage_at(cx, since))
    }

    /// This node was cut off, so it knows nothing of the voters until it hears them again.
    pub(crate) fn on_reconnected(&mut self, now: Time) {
        self.reports.on_reconnected(now);
        self.offline_since = None;
        if !self.is_lost {
            self.missing_since = None;
        }
    }

    /// Voters that have just connected take two link times to prove that they are there.
    fn outage_at(&self, cx: &Context, missing_since: Time) -> Time {
        let since = match self.is_lost {
            true => missing_since,
            false => missing_since.max(cx.presence.rush.answered_at),
        };
        since + OUTAGE_AFTER.max(4 * cx.broker_round_trip)
    }
}

fn has_quorum(cx: &Context) -> bool {
    let Some(raft) = &cx.raft else {
        return true; // There is no cluster yet that could have lost it.
    };
    let voters = cx.voters();
    let there = |key: NodeKey| {
        let name = voters.get(&key);
        name.is_some_and(|name| cx.reaches(key, name))
    };
    match raft.configuration().voters.is_empty() {
        true => 2 * voters.keys().filter(|key| there(**key)).count() > voters.len(),
        false => raft.configuration().has_quorum(there),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, voter};

    #[test]
    fn a_missing_majority_becomes_an_outage_unless_a_fence_runs() {
        let (mut cx, mut monitor) = (voter(&config(), &["a", "b", "c"]), VoterMonitor::default());
        let since = cx.now;
        monitor.watch_quorum(&cx, false);
        assert_eq!(monitor.outage_since(), None);

        cx.now = monitor.deadline(&cx, false).unwrap();
        monitor.watch_quorum(&cx, true);
        assert_eq!(monitor.outage_since(), None);
        monitor.watch_quorum(&cx, false);
        assert_eq!(monitor.outage_since(), Some(since));
    }
}
