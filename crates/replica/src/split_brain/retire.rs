//! Two clusters that were founded out of each other's hearing, and meet: one of them ends by itself where
//! nothing is lost by it.
//!
//! A cluster may end so if a node founded it by itself (`--auto`), it holds no keys of users, and it ranks second
//! (`rank.rs`).
//!
//! ```text
//! a (leads the one that ends)                      x (of the other)
//!   │ ◄── Hello { their record, led, no keys } ──────│  for some seconds
//!   │     yields meanwhile, until its last lease has ended
//!   │ ─── put _/retired ──► log ──► every node that applies it forgets its disk, and joins as a new node
//! ```
//!
//! Whether it holds nothing but the list of nodes is decided where the entry is applied, which
//! is the same state on every node. No node applies what comes after it, so no write is acknowledged and
//! lost. A cluster that holds keys of users stays, and its operator is told.
//!
//! It ends only once the other cluster has committed tokens as high as its own: until then the other leader knows
//! them in memory alone.
//!
//! A node that finds no leader of its cluster, and has seen no key of users in it, leaves by itself where the
//! cluster does not need it: it has no vote, its cluster ended while it was offline, which shows by the
//! new node keys of the others, or the others have gone on with another history.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use protocol::name::Name;
use protocol::state::reserved::{CONSUMERS, DRAINS, HISTORY, RETIRED, SERVICES};
use protocol::state::{self, KeyRange};
use protocol::wire::{Formation, Hello, Holds, Write, name};
use raft::Time;

use super::rank::Rank;
use super::rejoin::heals_by_itself;
use super::situation::Situation;
use super::summary::{BOOKKEEPING, holds_only_presence_and, retired_for};
use super::{Action, SplitBrain};
use crate::trouble::Trouble;

/// For how long the other cluster must have been there: it is asked at least twice.
const MET_FOR: Duration = Duration::from_secs(8);

/// The other cluster must answer again at least this long after its first answer. On a fast link, a leader that is
/// only ending its own cluster is gone by then.
const CONFIRMED_AFTER: Duration = Duration::from_secs(3);

/// For how long the comparison with one cluster stands against those with a third: it is asked twice meanwhile.
const STANDS_FOR: Duration = Duration::from_secs(12);

/// How long the other cluster gets to raise its tokens.
const TOKENS_AWAITED: Duration = Duration::from_secs(30);

/// How soon to try again where something was written meanwhile.
const AGAIN: Duration = Duration::from_secs(10);

/// For how long a lease of a caller in this process is taken for a claim that the log lacks.
const OWN_LEASE_COUNTS: Duration = Duration::from_mins(1);

/// How long a leader stays to tell the others.
const LINGERS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Retirement {
    outcome: Outcome,
    /// The digest of the cluster that the outcome is about, and when it was last heard.
    compared: Option<([u8; 32], Time)>,
    /// A node of the cluster that ours is to give way to, and since when that is so.
    other: Option<(Name, Time)>,
    /// The highest token of that cluster; `None` if its build does not say it.
    their_token: Option<u64>,
    /// Since when nothing but that token has delayed the end.
    awaits_tokens_since: Option<Time>,
    lineage: Lineage,
    propose_at: Time,
    /// The end is decided: the node of the other cluster, and when this node stops.
    decided: Option<(Name, Time)>,
    /// The log has ended the whole cluster, which it does only once no claim is left.
    pub(super) is_committed: bool,
}

impl Retirement {
    /// Takes the outcome of a comparison with the cluster of `from`. Where several are there, one counts for as
    /// long as it is heard, and first one that ours gives way to: else each would start the wait for the other anew.
    fn note_outcome(&mut self, outcome: Outcome, cluster: [u8; 32], from: &Name, now: Time) {
        let is_third = |(known, at)| known != cluster && now.since(at) < STANDS_FOR;
        let begins_to_end = outcome == Outcome::Ours && self.outcome != Outcome::Ours;
        if self.compared.is_some_and(is_third) && !begins_to_end {
            return;
        }
        let since = self.other.take().map_or(now, |(_, at)| at);
        self.other = (outcome == Outcome::Ours).then(|| (from.clone(), since));
        self.outcome = outcome;
        self.compared = Some((cluster, now));
    }
}

/// The cluster that ends by itself when two have met.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Outcome {
    #[default]
    Neither,
    Ours,
    Theirs,
}

/// Whether one of two clusters that have met was recovered, or restored, from the other.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Lineage {
    #[default]
    None,
    /// The other one from ours; it has had a leader since then.
    Superseded,
    /// Our cluster from the other one.
    Supersedes,
}

impl SplitBrain {
    /// For how long a claim of this cluster may still be alive if all its nodes stop now.
    pub(super) fn longest_claim(&self, node: &Situation<'_>) -> Duration {
        match node.is_led {
            true => node.store.longest_claim(),
            false if self.have_claims_run_out(node) => Duration::ZERO,
            false => node.log_summary().longest_claim,
        }
    }

    /// Whether an empty node that joined this cluster would be stranded, and leave again for one that has a leader.
    pub(super) fn would_strand_newcomers(&self, node: &Situation<'_>) -> bool {
        let is_auto = node.formation.is_some_and(Formation::is_auto);
        is_auto && !node.is_led && self.others.leaders().next().is_some()
    }

    /// A node of another formed cluster has reported how that stands. No rank counts while it has no leader.
    pub(super) fn compare_clusters(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        hello: &Hello,
        rank: Option<Rank>,
    ) {
        let (Some(ours), Holds::Formed(theirs)) = (node.formation, &hello.holds) else {
            return;
        };
        // A witness does not know whether its cluster has keys.
        let Some(standing) = hello.standing else {
            return;
        };
        let lineage = match self.retirement.lineage {
            Lineage::None if ours.is_recovered_from(theirs) => Lineage::Supersedes,
            Lineage::None if standing.is_led && theirs.is_recovered_from(ours) => {
                Lineage::Superseded
            }
            // Also while the other one has no leader for a moment.
            known => known,
        };
        let ours_may_end = ours.is_auto() && node.is_free_of_keys();
        let theirs_may_end = theirs.is_auto() && standing.is_free_of_keys;
        let outcome = match rank {
            None if node.mode.is_elect() && theirs_may_end && node.is_led => Outcome::Theirs,
            None => Outcome::Neither,
            Some(rank) if ours_may_end && (!rank.is_first() || self.is_stranded(node)) => {
                Outcome::Ours
            }
            // The other cluster joins none that has no leader.
            Some(rank) if rank.is_first() && theirs_may_end && node.is_led => Outcome::Theirs,
            _ => Outcome::Neither,
        };
        self.retirement
            .note_outcome(outcome, theirs.digest(), from, node.now);
        self.retirement.lineage = lineage;
        if self
            .retirement
            .other
            .as_ref()
            .is_some_and(|(other, _)| other == from)
        {
            self.retirement.their_token = hello.report.as_ref().map(|state| state.highest_token);
        }
    }

    /// The trouble to report about another cluster of our name.
    pub(super) fn other_cluster(&self, node: &Situation<'_>, other: Name) -> Trouble {
        let mut others = self.others.all();
        if let Some((.., state)) = others.find(|(name, _, state)| **name == other && state.is_fork)
        {
            let goes_on = match state.rank.by_operator() {
                _ if heals_by_itself(state, node) => return Trouble::Rejoins { other },
                None => return Trouble::Fork { other },
                Some(Ordering::Equal) => return Trouble::Split,
                Some(Ordering::Greater) => node.name.clone(),
                Some(Ordering::Less) => other.clone(),
            };
            return Trouble::Diverged { other, goes_on };
        }
        match (self.retirement.outcome, self.retirement.lineage) {
            (Outcome::Ours, _) => Trouble::GivesWay { other },
            (Outcome::Theirs, _) => Trouble::TakesIn { other },
            (Outcome::Neither, Lineage::Superseded) => Trouble::Superseded { other },
            (Outcome::Neither, Lineage::Supersedes) => Trouble::Supersedes { other },
            (Outcome::Neither, Lineage::None) => Trouble::OtherCluster { other },
        }
    }

    /// The node whose cluster ours gives way to now, if it does.
    fn gives_way(&self, node: &Situation<'_>) -> Option<&Name> {
        let (other, since) = self.retirement.other.as_ref()?;
        let (_, heard_at) = self.retirement.compared?;
        let is_time =
            node.now.since(*since) >= MET_FOR && heard_at.since(*since) >= CONFIRMED_AFTER;
        (is_time && node.is_free_of_keys()).then_some(other)
    }

    /// Whether [`SplitBrain::other_cluster`] says that this cluster yields.
    pub(super) fn is_ending_or_superseded(&self) -> bool {
        self.retirement.outcome == Outcome::Ours || self.retirement.lineage == Lineage::Superseded
    }

    /// The leader of a cluster that is to give way has it decided.
    pub(crate) fn propose_retirement(&mut self, node: &Situation<'_>) {
        let ready_since = self.retirement.awaits_tokens_since.take();
        if self.others.first().is_none() {
            self.retirement.other = None;
            self.retirement.compared = None;
            self.retirement.outcome = Outcome::Neither;
            self.retirement.lineage = Lineage::None;
        }
        if self.retirement.other.is_none()
            || node.now < self.retirement.propose_at
            || self.is_retiring()
        {
            return;
        }
        let Some(other) = self.gives_way(node).cloned() else {
            return;
        };
        if self.is_stranded(node)
            && self.have_leases_run_out(node)
            && self.have_claims_run_out(node)
        {
            if !self.awaits_tokens(node, ready_since) {
                self.retire_now(node, other);
            }
            return;
        }
        let leads = node.leads() && node.applied_term == node.term();
        let records =
            [SERVICES, HISTORY, DRAINS, CONSUMERS].map(|prefix| KeyRange::Prefix(prefix.into()));
        let bookkeeping = BOOKKEEPING.map(|key| KeyRange::Key(key.into()));
        let records = [&records[..], &bookkeeping].concat();
        let is_record = |key: &Bytes| records.iter().any(|range| range.contains(key));
        if !leads || !holds_only_presence_and(node.store, is_record) {
            return;
        }
        if self.awaits_tokens(node, ready_since) {
            return;
        }
        let value = Bytes::copy_from_slice(other.as_str().as_bytes());
        self.retirement.propose_at = node.now + AGAIN;
        // The records of services outlast their leases, and the machines write them anew in the other cluster.
        let mut actions = Vec::from_iter(records.into_iter().map(state::Action::Delete));
        actions.push(state::Action::put(Bytes::from_static(RETIRED), value));
        self.act(Action::Propose(Write::Own(actions)));
    }

    /// Whether this node's cluster has no leader and can do without the node. For `elect` without keys, that includes a
    /// cluster of which another history has a leader, as after the majority's disks were restored.
    fn is_stranded(&self, node: &Situation<'_>) -> bool {
        let mut others = self.others.all();
        let has_left_us = others.any(|(.., it)| it.is_fork && it.report.leads);
        node.is_stranded()
            || has_left_us && node.mode.is_elect() && !node.is_led && !node.cluster_has_keys()
    }

    /// Whether the other cluster has yet to raise its tokens, and has time left for that.
    fn awaits_tokens(&mut self, node: &Situation<'_>, since: Option<Time>) -> bool {
        let since = since.unwrap_or(node.now);
        self.retirement.awaits_tokens_since = Some(since);
        let theirs = self.retirement.their_token;
        theirs.is_some_and(|theirs| theirs < node.highest_token())
            && node.now.since(since) < TOKENS_AWAITED
    }

    /// Whether there has been no leader for so long that every lease has run out.
    fn have_leases_run_out(&self, node: &Situation<'_>) -> bool {
        let longest = node.log_summary().longest_lease;
        let since = node.leaderless_since;
        let in_log = longest.is_zero() || since.is_some_and(|at| node.now.since(at) >= longest);
        in_log && node.now >= node.leased_until
    }

    /// Whether all claims have run out. A caller's lease may be for anything and last a year: it counts only for a
    /// while.
    pub(super) fn have_claims_run_out(&self, node: &Situation<'_>) -> bool {
        let Some(since) = node.leaderless_since else {
            return false;
        };
        let own = node.leased_until.min(since + OWN_LEASE_COUNTS);
        // An ordinary election is no time without a leader, but there is none without a majority.
        let election = match self.refounding.is_majority_lost() {
            true => Duration::ZERO,
            false => 3 * node.campaign_timeout(),
        };
        let least = node.log_summary().longest_claim.max(election);
        node.now >= own.max(since + least)
    }

    /// This node leaves its cluster by itself: for that of `other`, or with its own name for a new one.
    pub(super) fn retire_now(&mut self, node: &Situation<'_>, other: Name) {
        self.retirement.decided = Some((other, node.now));
    }

    /// Whether the cluster has ended: nothing more of it is applied, and no node is let in.
    pub(crate) fn is_retiring(&self) -> bool {
        self.retirement.decided.is_some()
    }

    /// A leader's own command was applied, or a snapshot: perhaps its end, as the last thing
    /// that was written.
    pub(crate) fn notice_retirement(&mut self, node: &Situation<'_>) {
        let Some(other) = retired_for(node.store) else {
            return;
        };
        let other = std::str::from_utf8(&other).ok().and_then(name);
        let other = other.unwrap_or_else(|| node.name.clone());
        let lingers = if node.leads() {
            LINGERS
        } else {
            Duration::ZERO
        };
        self.retirement.decided = Some((other, node.now + lingers));
        self.retirement.is_committed = true;
    }

    /// The last of a step.
    pub(crate) fn retire(&mut self, node: &Situation<'_>) {
        if let Some((other, at)) = &self.retirement.decided
            && (node.now >= *at || !node.leads())
            && node.is_running
        {
            self.act(Action::Retire(other.clone()));
        }
    }

    pub(super) fn retirement_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let decided = self.retirement.decided.as_ref();
        decided.filter(|_| node.is_running).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_third_cluster_does_not_restart_the_wait_for_the_second() {
        let [second, third] = ["b", "c"].map(|it| Name::new(it).unwrap());
        let mut retirement = Retirement::default();
        retirement.note_outcome(Outcome::Ours, [2; 32], &second, Time(1));
        retirement.note_outcome(Outcome::Theirs, [3; 32], &third, Time(2));
        retirement.note_outcome(Outcome::Ours, [2; 32], &second, Time(3));
        assert_eq!(retirement.other, Some((second, Time(1))));
    }
}
