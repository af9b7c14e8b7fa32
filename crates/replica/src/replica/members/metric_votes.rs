//! Votes follow the metric, in a cluster whose votes follow the nodes (`growth.rs`).
//!
//! ```text
//! outside ── asks to join ──► learner ── takes the worst voter's vote ──► voter ── transfer ──► leader
//! ```
//!
//! Each step needs an advantage that has lasted (`leadership/advantage.rs`). Their hold times run side by side, so
//! the whole way takes one hold time and a few commits. Only the node itself knows whether it may vote, so the first
//! step is its own.

use std::time::Duration;

use protocol::name::Metric;
use raft::{ChangeId, Configuration, MemberChange, NodeKey, Raft, Time};

use crate::interface::{Event, HandOver};
use crate::replica::Replica;
use crate::replica::leadership::advantage::Advantages;

/// How long a node of a large site waits for each better one to join first, in broadcasts.
const JOIN_BROADCASTS: u32 = 20;

pub(crate) struct MetricVotes {
    /// The nodes without a vote that are better than the worst voter.
    pub(crate) advantages: Advantages,
    /// When this node last moved a vote.
    moved_at: Option<Time>,
    /// This node does not ask to join before then.
    ask_at: Time,
}

impl MetricVotes {
    pub(crate) fn new(hold: Duration) -> MetricVotes {
        MetricVotes {
            advantages: Advantages::new(hold),
            moved_at: None,
            ask_at: Time(0),
        }
    }
}

impl Replica {
    /// The metric that ranks this node, or a member that is online.
    pub(crate) fn metric_of(&self, key: NodeKey) -> Option<Metric> {
        if key == self.cx.endpoint.key {
            return Some(self.own_rank());
        }
        let name = self.cx.raft.as_ref()?.configuration().name(key)?;
        let node = self.cx.presence.get(name).filter(|node| node.key == key)?;
        Some(self.rank_of(node))
    }

    /// The one with the worst metric among the other voters that are online and could lead.
    pub(crate) fn worst_voter(&self, configuration: &Configuration) -> Option<(Metric, NodeKey)> {
        let voters = self.replaceable_voters(configuration);
        voters
            .filter_map(|key| Some((self.metric_of(key)?, key)))
            .max()
    }

    fn replaceable_voters(&self, configuration: &Configuration) -> impl Iterator<Item = NodeKey> {
        let voters = configuration.voters.keys().copied();
        voters.filter(|key| *key != self.cx.endpoint.key && !configuration.is_witness(*key))
    }

    /// The member that is of least use: one that is silent, or else the one with the worst metric.
    fn least_useful(&self, members: impl Iterator<Item = NodeKey>) -> Option<NodeKey> {
        let raft = self.cx.raft.as_ref()?;
        members.max_by_key(|key| {
            let is_silent = !raft.follower(*key).is_some_and(|f| f.is_heard);
            (is_silent, self.preference(*key))
        })
    }

    /// Asks to be a learner if this node is better than a voter. Returns when to look again.
    pub(crate) fn join_by_metric(&mut self) -> Option<Time> {
        let (me, votes) = (self.cx.endpoint.key, &self.metric_votes);
        let (_, lasted_at) = votes.advantages.iter().find(|(key, _)| *key == me)?;
        if !self.is_to_join() || !self.cx.is_led() || self.leaving.is_some() {
            return None;
        }
        let ahead = votes.advantages.iter().take_while(|(key, _)| *key != me);
        let ahead = ahead.filter(|(key, _)| !self.cx.is_member(*key)).count() as u32;
        let turn = JOIN_BROADCASTS * ahead * self.cx.presence.broadcast_time();
        let at = (lasted_at + turn).max(votes.ask_at);
        if self.cx.now < at {
            return Some(at);
        }
        let timeout = self.joining_time();
        self.metric_votes.ask_at = self.cx.now + timeout;
        if !self.is_outranked() {
            self.request_membership(timeout);
            self.send_requests();
        }
        Some(self.metric_votes.ask_at)
    }

    /// Whether members that are at least as good as this node could take every vote. Votes move one at a time, so
    /// a whole site can be better than the worst voter for a while.
    fn is_outranked(&self) -> bool {
        let Some(configuration) = self.cx.raft.as_ref().map(Raft::configuration) else {
            return false;
        };
        let members = configuration
            .all_members()
            .filter(|key| !configuration.is_witness(*key));
        let as_good =
            members.filter(|key| self.metric_of(*key).is_some_and(|it| it <= self.own_rank()));
        as_good.count() > configuration.voters.len()
    }

    /// Gives the worst voter's vote to a better learner, at most once in a tenure.
    pub(crate) fn move_vote_by_metric(&mut self, plan: HandOver) {
        let votes = &self.metric_votes;
        let is_recent = |at| self.cx.now.since(at) < plan.tenure;
        if votes.moved_at.is_some_and(is_recent) {
            return;
        }
        let is_due = |&(key, at): &(NodeKey, Time)| at <= self.cx.now && self.may_get_vote(key);
        let due = votes.advantages.iter().find(is_due);
        if let Some((key, _)) = due {
            self.give_vote(key);
        }
    }

    /// Whether this leader could give a learner a vote for its metric now.
    pub(crate) fn may_get_vote(&self, key: NodeKey) -> bool {
        let Some(raft) = self.cx.raft.as_ref().filter(|_| self.cx.grows()) else {
            return false;
        };
        let configuration = raft.configuration();
        // `growth.rs` sees to two voters, and to the second vote of a pair, whose tiebreaker must be ready first.
        let has_place = match configuration.voters.len() {
            1 => !self.cx.shares_tiebreaker(key) && self.is_spare(key),
            2 => false,
            _ => true,
        };
        has_place
            && configuration.learners.contains_key(&key)
            && self.could_take_vote(raft, key)
            && !self.is_stopping(key)
            && !self.split_brain.owes_token_floor(&self.situation())
            && self.cx.older_build().is_none()
    }

    /// Promotes a learner in the place of another voter. A sole voter keeps its vote until it has handed over.
    pub(crate) fn give_vote(&mut self, key: NodeKey) {
        let Some(raft) = &self.cx.raft else { return };
        let mut members = vec![MemberChange::Promote(key)];
        let mut why = format!(
            "{} gets a vote for its better metric",
            self.cx.display_name(key)
        );
        if let Some(replaced) = self.least_useful(self.replaceable_voters(raft.configuration())) {
            members.push(MemberChange::Demote(replaced));
            why += &format!(", in place of {}", self.cx.display_name(replaced));
        }
        let before = raft.configuration_index();
        self.consensus(raft::Input::Reconfigure {
            id: ChangeId(0),
            members,
            settings: None,
        });
        // Consensus refuses while the learner's last answer is old, and asks for a new one. That brings the next try.
        if self.cx.raft.as_ref().map(Raft::configuration_index) != Some(before) {
            self.metric_votes.moved_at = Some(self.cx.now);
            self.cx.event(Event::Autopilot(why));
        }
    }

    /// The learner that has to leave a full list for a node with a better metric than a voter's.
    pub(super) fn learner_to_displace(&self, newcomer: NodeKey) -> Option<NodeKey> {
        let configuration = self.cx.raft.as_ref()?.configuration();
        let mut better = self.metric_votes.advantages.iter();
        if !is_full(configuration) || !better.any(|(key, _)| key == newcomer) {
            return None;
        }
        let learners = configuration.learners.keys().copied();
        self.least_useful(learners.filter(|key| !configuration.is_witness(*key)))
    }

    /// Whether this node, which is no member any more, only made room for a better one. An operator's removal of a
    /// learner leaves a free place.
    pub(super) fn was_displaced(&self, configuration: &Configuration) -> bool {
        let was_forgotten =
            self.cx.mode.is_elect() && configuration.learners.len() >= super::growth::MAX_GONE;
        was_forgotten || self.cx.grows() && !self.membership.was_voter && is_full(configuration)
    }
}

fn is_full(configuration: &Configuration) -> bool {
    configuration.learners.len() >= Configuration::MAX_LEARNERS
}
