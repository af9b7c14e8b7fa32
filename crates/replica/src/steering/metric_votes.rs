//! Moves votes to the nodes with the best metrics, in a cluster that chooses its own voters (`growth.rs`).
//!
//! ```text
//! outside ── asks to join ──► learner ── takes the worst voter's vote ──► voter ── transfer ──► leader
//! ```
//!
//! Each step needs an advantage that has lasted (`advantage.rs`). Their hold times run side by side, so
//! the whole way takes one hold time and a few commits. Only the node itself knows whether it may vote, so the first
//! step is its own.

use std::time::Duration;

use protocol::name::Metric;
use raft::{Configuration, MemberChange, NodeKey, Raft, Time};

use crate::context::Context;
use crate::interface::HandOver;
use crate::steering::advantage::Advantages;
use crate::steering::growth::{MAX_GONE, could_take_vote};
use crate::steering::joining::{join_timeout, request_membership, wants_to_join};
use crate::steering::{Action, Facts, Steering};

/// How long a node of a large site waits for each better one to join first, in broadcasts.
const JOIN_BROADCASTS: u32 = 20;

pub(super) struct MetricVotes {
    /// The nodes without a vote that are better than the worst voter.
    pub(super) advantages: Advantages,
    /// When this node last moved a vote.
    moved_at: Option<Time>,
    /// This node does not ask to join before then.
    ask_at: Time,
}

impl MetricVotes {
    pub(super) fn new(hold: Duration) -> MetricVotes {
        MetricVotes {
            advantages: Advantages::new(hold),
            moved_at: None,
            ask_at: Time(0),
        }
    }
}

impl Steering {
    /// The metric that ranks this node, or a member that is online.
    pub(super) fn metric_of(&self, cx: &Context, key: NodeKey) -> Option<Metric> {
        if key == cx.endpoint.key {
            return Some(self.own_rank(cx));
        }
        let name = cx.raft.as_ref()?.configuration().name(key)?;
        let node = cx.presence.get(name).filter(|node| node.key == key)?;
        Some(self.rank_of(cx, node))
    }

    /// The one with the worst metric among the other voters that are online and could lead.
    pub(super) fn worst_voter(
        &self,
        cx: &Context,
        configuration: &Configuration,
    ) -> Option<(Metric, NodeKey)> {
        let voters = replaceable_voters(cx, configuration);
        voters
            .filter_map(|key| Some((self.metric_of(cx, key)?, key)))
            .max()
    }

    /// The member that is of least use: one that is silent, or else the one with the worst metric.
    fn least_useful(
        &self,
        cx: &Context,
        members: impl Iterator<Item = NodeKey>,
    ) -> Option<NodeKey> {
        let raft = cx.raft.as_ref()?;
        members.max_by_key(|key| {
            let is_silent = !raft.follower(*key).is_some_and(|f| f.is_heard);
            (is_silent, self.vote_order(cx, *key))
        })
    }

    /// Asks to become a learner if this node is better than a voter.
    pub(super) fn join_by_metric(&mut self, cx: &mut Context, facts: Facts) -> Option<Action> {
        let (me, votes) = (cx.endpoint.key, &self.metric_votes);
        let (_, lasted_at) = votes.advantages.iter().find(|(key, _)| *key == me)?;
        if !wants_to_join(cx, facts) || !cx.is_led() || self.leaving.is_some() {
            return None;
        }
        let ahead = votes.advantages.iter().take_while(|(key, _)| *key != me);
        let ahead = ahead.filter(|(key, _)| !cx.is_member(*key)).count() as u32;
        let turn = JOIN_BROADCASTS * ahead * cx.presence.broadcast_time();
        let at = (lasted_at + turn).max(votes.ask_at);
        if cx.now < at {
            self.hand_over.deadline = Some(at);
            return None;
        }
        let timeout = join_timeout(cx);
        self.metric_votes.ask_at = cx.now + timeout;
        self.hand_over.deadline = Some(self.metric_votes.ask_at);
        if self.is_outranked(cx) {
            return None;
        }
        request_membership(cx, timeout);
        Some(Action::SendRequests)
    }

    /// Whether members that are at least as good as this node could take every vote. Votes move one at a time, so
    /// a whole site can be better than the worst voter for a while.
    fn is_outranked(&self, cx: &Context) -> bool {
        let Some(configuration) = cx.raft.as_ref().map(Raft::configuration) else {
            return false;
        };
        let members = configuration
            .all_members()
            .filter(|key| !configuration.is_witness(*key));
        let as_good = members.filter(|key| {
            self.metric_of(cx, *key)
                .is_some_and(|it| it <= self.own_rank(cx))
        });
        as_good.count() > configuration.voters.len()
    }

    /// Gives the worst voter's vote to a better learner, at most once in a tenure.
    pub(super) fn move_vote_by_metric(
        &self,
        cx: &Context,
        facts: Facts,
        plan: HandOver,
    ) -> Option<Action> {
        let votes = &self.metric_votes;
        let is_recent = |at| cx.now.since(at) < plan.tenure;
        if votes.moved_at.is_some_and(is_recent) {
            return None;
        }
        let is_due =
            |&(key, at): &(NodeKey, Time)| at <= cx.now && self.may_get_vote(cx, facts, key);
        let (key, _) = votes.advantages.iter().find(is_due)?;
        self.give_vote(cx, key)
    }

    /// Whether this leader could give a learner a vote for its metric now.
    pub(super) fn may_get_vote(&self, cx: &Context, facts: Facts, key: NodeKey) -> bool {
        let Some(raft) = cx.raft.as_ref().filter(|_| cx.grows()) else {
            return false;
        };
        let configuration = raft.configuration();
        // `growth.rs` handles two voters, and the second vote of a pair, whose tiebreaker must be ready first.
        let has_place = match configuration.voters.len() {
            1 => !cx.shares_tiebreaker(key) && self.is_ready_for_vote(cx, key),
            2 => false,
            _ => true,
        };
        has_place
            && configuration.learners.contains_key(&key)
            && could_take_vote(cx, raft, key)
            && !self.is_stopping(cx, key)
            && !facts.owes_token_floor
    }

    /// Promotes a learner in the place of another voter. A sole voter keeps its vote until it has handed over.
    pub(super) fn give_vote(&self, cx: &Context, key: NodeKey) -> Option<Action> {
        let raft = cx.raft.as_ref()?;
        let mut members = vec![MemberChange::Promote(key)];
        let mut why = format!("{} gets a vote for its better metric", cx.display_name(key));
        if let Some(replaced) = self.least_useful(cx, replaceable_voters(cx, raft.configuration()))
        {
            members.push(MemberChange::Demote(replaced));
            why += &format!(", in place of {}", cx.display_name(replaced));
        }
        Some(Action::MoveVote(members, why))
    }

    /// Raft has accepted an [`Action::MoveVote`].
    pub(crate) fn on_vote_moved(&mut self, now: Time) {
        self.metric_votes.moved_at = Some(now);
    }

    /// The learner that has to leave a full list for a node with a better metric than a voter's.
    pub(super) fn learner_to_displace(&self, cx: &Context, newcomer: NodeKey) -> Option<NodeKey> {
        let configuration = cx.raft.as_ref()?.configuration();
        let mut better = self.metric_votes.advantages.iter();
        if !is_full(configuration) || !better.any(|(key, _)| key == newcomer) {
            return None;
        }
        let learners = configuration.learners.keys().copied();
        self.least_useful(cx, learners.filter(|key| !configuration.is_witness(*key)))
    }

    /// Whether this node was removed only to make room in the list of learners. After an operator's removal, the list
    /// has a free place.
    pub(super) fn was_displaced(&self, cx: &Context, configuration: &Configuration) -> bool {
        let was_forgotten = cx.mode.is_elect() && configuration.learners.len() >= MAX_GONE;
        was_forgotten || cx.grows() && !self.membership.was_voter && is_full(configuration)
    }
}

fn is_full(configuration: &Configuration) -> bool {
    configuration.learners.len() >= Configuration::MAX_LEARNERS
}

fn replaceable_voters(
    cx: &Context,
    configuration: &Configuration,
) -> impl Iterator<Item = NodeKey> {
    let voters = configuration.voters.keys().copied();
    voters.filter(|key| *key != cx.endpoint.key && !configuration.is_witness(*key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, voter};
    use crate::{Config, Plan};

    #[test]
    fn only_a_full_list_of_learners_displaces_a_node() {
        let config = Config {
            plan: Plan::Auto,
            ..config()
        };
        let (cx, steering) = (voter(&config, &["a"]), Steering::new(&config));
        let was_displaced_by = |learners: usize| {
            let learners = (0..learners).map(|n| (NodeKey(n as u128 + 2), n.to_string()));
            let configuration = Configuration {
                learners: learners.collect(),
                ..Configuration::default()
            };
            steering.was_displaced(&cx, &configuration)
        };
        assert!(was_displaced_by(Configuration::MAX_LEARNERS));
        assert!(!was_displaced_by(Configuration::MAX_LEARNERS - 1));
    }
}
