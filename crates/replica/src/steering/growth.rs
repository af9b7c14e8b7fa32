//! Chooses the voters of a cluster that gives votes to new nodes by itself, as under `--auto` and `elect`.
//!
//! The first node votes alone. The others ask to become learners (`joining.rs`), and the leader promotes them:
//!
//! ```text
//! nodes   1   2   3   4   5   6 ...
//! voters  1   1   3   3   5   5
//! ```
//!
//! Four voters survive no more failures than three, and two stop if either does. With an even number and no learner to
//! promote, one voter therefore loses its vote. The exception is a pair with a tiebreaker, in which both vote.
//!
//! An empty node takes the vote of the voter with its name, if that is gone. A learner takes the vote of a voter that was
//! stopped or has been gone for long, and under `elect` of any voter that no longer answers. Without a learner, a voter
//! that has been gone for long loses its vote if an odd number of at least three remains.
//!
//! Safety depends on none of this, because each step is a change of members like an operator's.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::name::Metric;
use protocol::wire::Problem;
use raft::{Configuration, Follower, MemberChange, Members, NodeKey, Raft};

use crate::context::{Context, WITNESS};
use crate::interface::Autopilot;
use crate::presence::ActiveNode;
use crate::steering::joining::wants_to_join;
use crate::steering::{Facts, Steering};

/// The number of voters to which a cluster grows.
const TARGET: usize = 5;

/// How long a learner must have answered to get a vote.
const STEADY: Duration = Duration::from_secs(2);

/// The same under `elect`, where a hasty vote costs little, because a new cluster replaces one without a majority.
const ELECT_STEADY: Duration = Duration::from_millis(200);

/// Under `elect`, a learner replaces a voter that has been silent for this long, even without its will.
const ELECT_DWELL: Duration = Duration::from_secs(3);

/// How many offline learners stay members.
pub(super) const MAX_GONE: usize = 8;

/// The voters that keep their vote, those that are to lose it, and learners that could get one, each best first.
#[derive(Default)]
pub(super) struct Votes {
    pub(super) stay: Vec<NodeKey>,
    pub(super) leave: Vec<NodeKey>,
    pub(super) spares: Vec<NodeKey>,
}

impl Votes {
    /// Chooses up to `target` voters, and an odd number if possible.
    ///
    /// A voter that is gone may make up the odd number, because two of three decide as well as two of two. If none is
    /// gone, the last voter loses its vote.
    pub(super) fn next(&self, target: usize) -> BTreeSet<NodeKey> {
        let here = (self.stay.len() + self.spares.len()).min(target);
        let odd = here.saturating_sub(usize::from(here.is_multiple_of(2)));
        let added = odd.saturating_sub(self.stay.len());
        let spares = self.spares.iter().take(added);
        let mut next: BTreeSet<NodeKey> = self.stay.iter().chain(spares).copied().collect();
        if next.len().is_multiple_of(2) {
            match (self.leave.first(), self.stay.last()) {
                (Some(gone), _) => drop(next.insert(*gone)),
                (None, Some(last)) => drop(next.remove(last)),
                (None, None) => {}
            }
        }
        next
    }
}

impl Steering {
    pub(super) fn target_voters(&self) -> usize {
        self.autopilot.plan().map_or(TARGET, |plan| plan.target)
    }

    /// Whether no change or transfer is under way. A leader that is about to stop starts nothing that it may not
    /// finish.
    pub(crate) fn may_change_voters(&self, cx: &Context) -> bool {
        let is_settled = |raft: &Raft| {
            raft.commit_index() >= raft.configuration_index() && !raft.configuration().is_joint()
        };
        cx.raft.as_ref().is_some_and(is_settled)
            && self.transfers.is_idle()
            && self.leaving.is_none()
    }

    /// Whether a learner could take a vote, and has answered for long enough.
    pub(crate) fn is_ready_for_vote(&self, cx: &Context, key: NodeKey) -> bool {
        let could_vote = |raft| could_take_vote(cx, raft, key);
        let steady = match cx.mode.is_elect() {
            true => ELECT_STEADY,
            false => STEADY,
        };
        self.autopilot.has_been(key, true, steady, cx.now)
            && cx.raft.as_ref().is_some_and(could_vote)
            && !(self.is_stopping(cx, key) && self.shrinks_with_nodes(cx))
    }

    /// Whether a learner should take this voter's vote without waiting for the dwell time.
    pub(super) fn is_replaceable(&self, cx: &Context, key: NodeKey, name: &str) -> bool {
        let is_silent_for = |time| self.autopilot.has_been(key, false, time, cx.now);
        let is_offline = !cx.reaches(key, name);
        let is_quick = cx.mode.is_elect() && self.autopilot.plan().is_none();
        self.scales_down && is_offline && cx.presence.was_stopped(name, key)
            || is_quick
                && (is_silent_for(ELECT_DWELL) || is_offline && is_silent_for(Duration::ZERO))
    }

    /// The next change of the voters, and the reason for it. `may_pair` says whether a tiebreaker is ready for that
    /// peer.
    pub(crate) fn next_voters(
        &self,
        cx: &Context,
        facts: Facts,
        may_pair: impl Fn(&Configuration, NodeKey) -> bool,
    ) -> Option<(Vec<MemberChange>, String)> {
        let raft = cx.raft.as_ref()?;
        let configuration = raft.configuration();
        if !self.may_change_voters(cx) || facts.owes_token_floor {
            return None;
        }
        let target = self.target_voters();
        let dwell = self.autopilot.plan().unwrap_or(Autopilot::of(target)).dwell;
        let is = |key: NodeKey, answers, time| self.autopilot.has_been(key, answers, time, cx.now);
        let follower = |key: NodeKey| raft.follower(key);
        let learners = configuration.learners.keys().copied();
        let spares: Vec<NodeKey> = learners
            .filter(|key| self.is_ready_for_vote(cx, *key))
            .collect();
        let is_replaced = |key: NodeKey| {
            let name = configuration.name(key);
            let is_gone = !follower(key).is_some_and(|f: Follower| f.is_heard);
            // The newcomer may have got another voter's place already.
            let voters = configuration
                .voters
                .keys()
                .filter(|voter| is(**voter, true, STEADY));
            let mut there = spares.iter().chain(voters);
            is_gone && there.any(|other| *other != key && configuration.name(*other) == name)
        };
        let is_overdue = |key: &NodeKey| is(*key, false, dwell) || is_replaced(*key);
        let unused_spares = spares.len().saturating_sub(
            configuration
                .voters
                .keys()
                .filter(|key| is_overdue(key))
                .count(),
        );
        let early: Vec<NodeKey> = configuration
            .voters
            .iter()
            .filter(|(key, name)| !is_overdue(key) && self.is_replaceable(cx, **key, name))
            .map(|(key, _)| *key)
            .take(unused_spares)
            .collect();
        let is_lost = |key: &NodeKey| is_overdue(key) || early.contains(key);
        let voters = configuration.voters.keys().copied();
        let (leave, mut stay): (Vec<NodeKey>, Vec<NodeKey>) = voters.partition(is_lost);
        let is_silent =
            |key: &NodeKey| *key != cx.endpoint.key && !follower(*key).is_some_and(|f| f.is_heard);
        stay.sort_by_cached_key(|key| {
            let (is_other, is_silent) = (*key != cx.endpoint.key, is_silent(key));
            let is_witness = configuration.is_witness(*key);
            (is_other, is_silent, is_witness, self.vote_order(cx, *key))
        });
        let votes = Votes {
            spares: self.rank_learners(cx, configuration, spares.clone(), &leave),
            stay,
            // The id of a lost data directory never returns, so it must not be kept to make the number odd.
            leave: leave.into_iter().filter(|key| !is_replaced(*key)).collect(),
        };
        let here: Vec<NodeKey> = votes.stay.iter().chain(&votes.spares).copied().collect();
        // A newcomer may be the replacement of a voter that has only just gone, and then the cluster has not grown.
        let is_behind =
            |key| follower(key).is_some_and(|f| f.match_index < raft.configuration_index());
        let is_offline = |(key, name): (&NodeKey, &String)| {
            !cx.reaches(*key, name) || is_silent(key) || *key != cx.endpoint.key && is_behind(*key)
        };
        let target = match cx.mode.is_elect() && configuration.voters.iter().any(is_offline) {
            true => target.min(configuration.voters.len().max(3)),
            false => target,
        };
        let next = match here[..] {
            [me, other] if may_pair(configuration, other) => BTreeSet::from([me, other]),
            _ => votes.next(target),
        };
        let mut changes = Vec::new();
        let mut why = Vec::new();
        for key in next
            .iter()
            .filter(|key| !configuration.voters.contains_key(key))
        {
            changes.push(MemberChange::Promote(*key));
            why.push(format!("{} gets a vote", cx.display_name(*key)));
        }
        for key in configuration
            .voters
            .keys()
            .filter(|key| !next.contains(key))
        {
            let name = cx.display_name(*key);
            if is_replaced(*key) {
                changes.push(MemberChange::Remove(*key));
                why.push(format!(
                    "{name} lost its data directory, its former vote ends"
                ));
            } else {
                changes.push(MemberChange::Demote(*key));
                why.push(match is_lost(key) {
                    true if early.contains(key) => {
                        format!("{name} loses its vote, since it is offline")
                    }
                    true => format!("{name} loses its vote, silent for {} s", dwell.as_secs()),
                    false => format!("{name} gives up its vote, an odd number of voters is safer"),
                });
            }
        }
        if changes.is_empty() {
            // Where names are new at each start, members that never come back would fill the list.
            let learners = configuration.learners.keys().copied();
            let dwell = match cx.mode.is_elect()
                && configuration.learners.len() >= Configuration::MAX_LEARNERS
            {
                true => ELECT_DWELL,
                false => dwell,
            };
            let gone: Vec<NodeKey> = learners.filter(|key| is(*key, false, dwell)).collect();
            let key = *gone.first().filter(|_| gone.len() > MAX_GONE)?;
            changes.push(MemberChange::Remove(key));
            why.push(format!(
                "{} is forgotten, it was not heard for long",
                cx.display_name(key)
            ));
        }
        Some((changes, why.join("; ")))
    }

    /// Sorts learners in the order in which they get votes: first those with the name of a `leaving` voter, then by
    /// metric and name.
    ///
    /// At most one witness has a vote, since witnesses cannot lead.
    pub(super) fn rank_learners(
        &self,
        cx: &Context,
        configuration: &Configuration,
        mut spares: Vec<NodeKey>,
        leaving: &[NodeKey],
    ) -> Vec<NodeKey> {
        spares.sort_by_cached_key(|key| {
            let is_witness = configuration.is_witness(*key);
            let name = configuration.name(*key);
            let replaces = leaving.iter().any(|gone| configuration.name(*gone) == name);
            (!replaces, is_witness, self.vote_order(cx, *key))
        });
        let is_witness = |key: &NodeKey| configuration.is_witness(*key);
        let stays = |key: &NodeKey| !leaving.contains(key);
        let mut voters = configuration.voters.keys();
        let mut has_witness = voters.any(|key| is_witness(key) && stays(key));
        spares.retain(|key| !is_witness(key) || !std::mem::replace(&mut has_witness, true));
        spares
    }

    /// Orders members by metric and name, and those whose metric is not known behind the others.
    pub(super) fn vote_order(&self, cx: &Context, key: NodeKey) -> (bool, Option<Metric>, String) {
        let mut nodes = cx.presence.active();
        let metric = match key == cx.endpoint.key {
            true => Some(self.own_rank(cx)),
            false => nodes
                .find(|node| node.key == key)
                .map(|node| self.rank_of(cx, node)),
        };
        (metric.is_none(), metric, cx.display_name(key))
    }

    /// Whether each voter that stops gives up its vote. This is off with `replicas`, where two voters would shrink to
    /// one.
    pub(super) fn shrinks_with_nodes(&self, cx: &Context) -> bool {
        cx.mode.is_elect() && !self.has_replicas
    }

    /// The problem of a cluster in which three nodes could vote and fewer do, as in a rollout.
    ///
    /// The leader reports it for members. It cannot tell a newcomer from an observer, so a newcomer reports it too.
    pub(crate) fn missing_vote(&self, cx: &Context, facts: Facts) -> Option<Problem> {
        let raft = cx.raft.as_ref()?;
        let committed = raft.committed_configuration()?;
        let is_weak = |voters: &Members| (1..3).contains(&voters.len());
        let could_vote =
            |node: &&ActiveNode| raft.configuration().is_member(node.key) && node.role != WITNESS;
        let is_missing = (raft.leads() || wants_to_join(cx, facts))
            && cx.grows()
            && self.shrinks_with_nodes(cx)
            && self.target_voters() >= 3
            && (is_weak(&committed.voters) || is_weak(&committed.outgoing))
            && cx.presence.active().filter(could_vote).count() >= 2;
        is_missing.then(|| {
            Problem::new(
                "a third node is online, but has no vote yet",
                "wait a few seconds before you stop another node",
            )
        })
    }
}

/// Whether a learner is online and caught up. Raft counts one that has just stopped as heard for a while, but a vote
/// for it would never be committed.
pub(super) fn could_take_vote(cx: &Context, raft: &Raft, key: NodeKey) -> bool {
    let name = raft.configuration().name(key).unwrap_or_default();
    let follower = raft.follower(key);
    cx.reaches(key, name) && follower.is_some_and(|f: Follower| f.is_heard && f.is_caught_up)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> Vec<NodeKey> {
        text.bytes().map(|byte| NodeKey(byte.into())).collect()
    }

    /// The voters that stay, those that are to lose their vote, the learners, and up to five next voters.
    #[test]
    fn an_odd_number_votes() {
        let table = [
            ("a", "", "", "a"),
            ("a", "", "b", "a"),
            ("a", "", "bc", "abc"),
            ("a", "", "bcd", "abc"),
            ("abc", "", "d", "abc"),
            ("abc", "", "de", "abcde"),
            ("abcde", "", "fg", "abcde"),
            // Two voters: of a leader that stopped while its successor did, or made by an operator.
            ("ab", "", "", "a"),
            ("ab", "", "c", "abc"),
            ("abcd", "", "", "abc"),
            ("bcda", "", "", "bcd"),
            // One goes: a learner takes its place, or it goes on counting.
            ("ab", "c", "d", "abd"),
            ("ab", "c", "", "abc"),
            ("abcd", "e", "", "abcde"),
            ("abc", "de", "", "abc"),
            ("abc", "de", "f", "abc"),
            ("abc", "de", "fg", "abcfg"),
            ("a", "bc", "", "a"),
            ("a", "bc", "d", "a"),
            ("", "a", "b", "b"),
        ];
        for (stay, leave, spares, expected) in table {
            let votes = Votes {
                stay: keys(stay),
                leave: keys(leave),
                spares: keys(spares),
            };
            let next: Vec<NodeKey> = votes.next(TARGET).into_iter().collect();
            assert_eq!(
                next,
                keys(expected),
                "{stay}, without {leave}, and {spares}"
            );
        }
    }
}
