//! A majority that is not there: since when, which voters are missing, and what to try first.
//!
//! A node cannot tell voters that restart from voters that burned. So it never calls a majority lost for
//! good: it says how long it has been away, and names the way out that loses nothing before the one that
//! may.

use std::time::Duration;

use raft::{NodeKey, Time};

use crate::replica::Replica;
use crate::trouble::Trouble;

/// How long a majority is away before it is told: voters that restart side by side take less.
const TOLD_AFTER: Duration = Duration::from_secs(2);

/// Since when a majority is missing.
#[derive(Default)]
pub(crate) struct Quorum {
    missing_since: Option<Time>,
    /// The start of the outage by the reports on voters: a leader notices only after a while that it is alone.
    pub(super) offline_since: Option<Time>,
    /// The majority has been missing for long enough to count as an outage.
    pub(crate) is_lost: bool,
}

impl Replica {
    /// Notices when a majority goes or comes back. With a leader there is one; without, each step that
    /// the search for one takes looks again.
    pub(crate) fn watch_quorum(&mut self) {
        if self.cx.is_led() || self.has_quorum() {
            (self.quorum.missing_since, self.quorum.is_lost) = (None, false);
            return;
        }
        let since = self.quorum.offline_since.unwrap_or(self.cx.now);
        self.quorum.missing_since.get_or_insert(since);
        self.quorum.is_lost = self.quorum.is_lost || self.no_quorum().is_some();
    }

    /// When to tell: a node without a vote looks for no leader, and nothing else may happen to it.
    pub(crate) fn quorum_deadline(&self) -> Option<Time> {
        let since = self.quorum.missing_since.filter(|_| !self.is_fencing())?;
        (!self.quorum.is_lost).then_some(self.told_at(since))
    }

    /// This node was cut off from every broker: how long others were missing meanwhile is unknown.
    pub(crate) fn count_quorum_anew(&mut self) {
        self.quorum.offline_since = None;
        if !self.quorum.is_lost {
            self.quorum.missing_since = None;
        }
    }

    /// The present outage. It lasts until the majority is back, also while a fence command runs.
    pub(crate) fn outage(&self) -> Option<Trouble> {
        let since = self.quorum.missing_since.filter(|_| self.quorum.is_lost)?;
        Some(self.missing_voters_since(since))
    }

    /// The trouble of a majority that is missing, unless it may be back in a moment.
    pub(crate) fn no_quorum(&self) -> Option<Trouble> {
        let since = self.quorum.missing_since?;
        if self.cx.now < self.told_at(since) || self.is_fencing() {
            return None;
        }
        Some(self.missing_voters_since(since))
    }

    fn missing_voters_since(&self, since: Time) -> Trouble {
        let voters = self.cx.voters();
        let missing = voters
            .iter()
            .filter(|(key, name)| !self.cx.reaches(**key, name));
        let missing: Vec<String> = missing.map(|(_, name)| name.clone()).collect();
        let since = self.cx.unix_seconds(since);
        self.ask_pair(|pair, node| pair.undecided(node, &missing, since))
            .unwrap_or(Trouble::NoQuorum {
                voters: voters.len(),
                missing,
                since,
            })
    }

    /// Voters that have just connected take two link times to prove that they are there.
    fn told_at(&self, missing_since: Time) -> Time {
        let since = match self.quorum.is_lost {
            true => missing_since,
            false => missing_since.max(self.cx.presence.rush.answered_at),
        };
        since + TOLD_AFTER.max(4 * self.cx.broker_round_trip)
    }

    fn has_quorum(&self) -> bool {
        let Some(raft) = &self.cx.raft else {
            return true; // There is no cluster yet that could have lost it.
        };
        let voters = self.cx.voters();
        let there = |key: NodeKey| {
            let name = voters.get(&key);
            name.is_some_and(|name| self.cx.reaches(key, name))
        };
        match raft.configuration().voters.is_empty() {
            true => 2 * voters.keys().filter(|key| there(**key)).count() > voters.len(),
            false => raft.configuration().has_quorum(there),
        }
    }
}
