//! Decides when a leader hands over by itself.
//!
//! Another node needs a lasting advantage in its metric (`advantage.rs`), and the leader must have led for its *tenure*.
//! A learner gets a vote first (`metric_votes.rs`). Followers compare the metrics too, so that the hold time does not
//! restart with each leader.
//!
//! Each recent change of the leader doubles the tenure, which bounds the number of transfers however the metrics swing.
//! A change that an outage of the broker has caused does not count, and the former leader gets the lead back at once if
//! it is better. A leader that has stepped down (`preference.rs`) hands over without any wait.
//!
//! A leader without a metric hands over to any voter that has one, but not while its predecessor is online. An older
//! build treats a missing metric as 0, and would give the lead back at once.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::name::{Metric, Name};
use raft::{Configuration, Index, NodeKey, Time};

use crate::context::{Context, Phase, WITNESS};
use crate::interface::{HandOver, TransferReason};
use crate::presence::OBSERVER;
use crate::steering::advantage::Advantages;
use crate::steering::clear_change::MetricHistory;
use crate::steering::preference::is_shutting_down;
use crate::steering::{Action, Facts, Steering};

/// How long a change of the leader lengthens the tenure.
const MEMORY: Duration = Duration::from_hours(1);

/// How often the tenure is doubled at most.
const MAX_DOUBLINGS: usize = 6;

/// How long after an outage of the broker other nodes may still be reconnecting. Their attempts are up to 5 s apart.
const AFTER_OUTAGE: Duration = Duration::from_secs(10);

/// How long the best node gets to become a voter before the second best gets the lead, and the same in commits.
const BEST_AWAITED: Duration = Duration::from_secs(1);
const BEST_AWAITED_COMMITS: u32 = 6;

/// The extra wait in a large site, in broadcasts. Each new leader costs a handshake with every node.
const BEST_AWAITED_BROADCASTS: u32 = 50;

/// How many of the best nodes that are no members are compared. It bounds how many ask to join at once.
const MAX_OUTSIDERS: usize = 8;

/// Recent changes of the leader, and the nodes with a better metric.
pub(super) struct HandOverState {
    plan: Option<HandOver>,
    leader: Option<NodeKey>,
    /// The leader that asked this node to take over, until it has gone or another node leads.
    predecessor: Option<NodeKey>,
    /// When the leader changed lately.
    changes: VecDeque<Time>,
    /// When the leader last changed, or a transfer last failed.
    since: Time,
    /// How many transfers have failed under this leader.
    failures: usize,
    /// The nodes with a better metric than this one's.
    advantages: Advantages,
    /// `None` unless clear changes are followed at once.
    history: Option<MetricHistory>,
    /// A change of the leader before this time is put down to an outage of the broker.
    outage_until: Time,
    /// The leader before that outage.
    displaced: Option<NodeKey>,
    /// Whether the present leader came to lead because of an outage.
    is_by_outage: bool,
    /// The configuration, the own rank and the preference for workers that the advantages were computed with.
    compared: Option<(Index, Metric, bool)>,
    /// The best nodes outside the cluster at that time, best first.
    outsiders: Vec<(Metric, Name)>,
    /// When the next step is due.
    pub(super) deadline: Option<Time>,
}

impl HandOverState {
    pub(super) fn new(plan: Option<HandOver>, follows_clear_changes: bool) -> HandOverState {
        HandOverState {
            plan,
            leader: None,
            predecessor: None,
            changes: VecDeque::new(),
            since: Time(0),
            failures: 0,
            advantages: Advantages::new(plan.unwrap_or_default().hold),
            history: follows_clear_changes.then(MetricHistory::default),
            outage_until: Time(0),
            displaced: None,
            is_by_outage: false,
            compared: None,
            outsiders: Vec::new(),
            deadline: None,
        }
    }

    /// The leader that has handed over to this node.
    pub(super) fn predecessor(&self) -> Option<NodeKey> {
        self.predecessor
    }

    /// Records the current leader. A time without one is no change.
    pub(super) fn observe(&mut self, leader: Option<NodeKey>, own: NodeKey, now: Time) {
        let Some(leader) = leader else { return };
        if self.leader == Some(leader) {
            return;
        }
        if leader != own {
            self.predecessor = None;
        }
        let former = self.leader.replace(leader);
        self.is_by_outage = former.is_some() && now < self.outage_until;
        if former.is_some() && !self.is_by_outage {
            self.note(now);
        }
        if let Some(former) = former.filter(|_| !self.is_by_outage || former == self.predecessor) {
            // It has failed, or had a reason to hand over, and must not get the lead back at once.
            self.advantages.restart(|key| key == former, now);
        }
        self.since = now;
        self.failures = 0;
        self.compared = None;
    }

    fn note(&mut self, now: Time) {
        self.changes.push_back(now);
        if self.changes.len() > MAX_DOUBLINGS {
            self.changes.pop_front();
        }
    }

    /// The least time for which the current leader keeps the lead.
    fn tenure(&self, plan: HandOver, now: Time) -> Duration {
        let lately = |at: &&Time| now.since(**at) < MEMORY;
        let doublings = self.changes.iter().filter(lately).count();
        plan.tenure
            .saturating_mul(1 << doublings.min(MAX_DOUBLINGS))
    }

    /// The earliest time of the next transfer. Each one interrupts the leader's work, so failed ones become rarer
    /// also where there is no tenure.
    fn earliest(&self, plan: HandOver, now: Time) -> Time {
        let back_off = match self.failures {
            0 => Duration::ZERO,
            failures => plan.hold.saturating_mul(1 << failures.min(MAX_DOUBLINGS)),
        };
        let tenure = match self.is_by_outage {
            true => Duration::ZERO,
            false => self.tenure(plan, now),
        };
        self.since + tenure.max(back_off)
    }
}

impl Steering {
    /// Takes the next step that brings the best node nearer to the lead, if one is due.
    pub(crate) fn consider_hand_over(&mut self, cx: &mut Context, facts: Facts) -> Option<Action> {
        self.forget_predecessor(cx);
        self.hand_over.deadline = None;
        let (plan, reason) = match self.has_stepped_down(cx) {
            false if self.work().has_returned => return None,
            false => (self.hand_over.plan, TransferReason::Metric),
            true => (Some(HandOver::EAGER), TransferReason::SteppedDown),
        };
        let plan = plan.filter(|_| cx.phase == Phase::Running)?;
        self.compare_metrics(cx, plan);
        if !cx.leads() {
            return self.join_by_metric(cx, facts);
        }
        self.restart_silent_voters(cx);
        if !self.may_change_voters(cx) {
            return None;
        }
        let successor = self.successor_by_metric(cx, facts, plan);
        // A step that is due and has no effect is tried again with the next event.
        self.hand_over.deadline = successor.map(|(_, at)| at).filter(|at| *at > cx.now);
        match successor.filter(|(_, at)| *at <= cx.now) {
            // Only an exclusive leader can release its lease, so handing over any earlier would restart the wait.
            Some((key, _)) if cx.is_voter(key) && awaits_lease(cx, facts) => None,
            Some((key, _)) if cx.is_voter(key) => self.hand_over(key, reason),
            Some((key, _)) => self.give_vote(cx, key),
            None => self.move_vote_by_metric(cx, facts, plan),
        }
    }

    /// A voter that froze, or lost its link, has to answer for a whole hold time before it gets the lead.
    fn restart_silent_voters(&mut self, cx: &Context) {
        let Some(raft) = &cx.raft else { return };
        // A new leader has heard no voter yet.
        if cx.now >= self.hand_over.since + raft.campaign_timeout() {
            let is_silent = |key| {
                raft.configuration().is_voter(key)
                    && raft.follower(key).is_some_and(|f| !f.is_heard)
            };
            self.hand_over.advantages.restart(is_silent, cx.now);
        }
    }

    /// Updates the advantages if a metric, the members or the nodes online have changed.
    fn compare_metrics(&mut self, cx: &Context, plan: HandOver) {
        let Some(raft) = &cx.raft else { return };
        let basis = (
            raft.configuration_index(),
            self.own_rank(cx),
            self.preference.prefers_workers,
        );
        if self.hand_over.compared.replace(basis) == Some(basis)
            && !self.has_news_of_leaders(cx, raft.configuration())
        {
            return;
        }
        let configuration = raft.configuration();
        let named = self.possible_leaders(cx, configuration);
        let mut nodes = Vec::from_iter(named.iter().map(|&(metric, _, key)| (metric, key)));
        let outsiders = named
            .into_iter()
            .filter(|(.., key)| !configuration.is_member(*key));
        self.hand_over.outsiders = outsiders
            .filter_map(|(metric, name, _)| Some((metric, Name::new(name).ok()?)))
            .collect();
        let (own, worst) = (cx.endpoint.key, self.worst_voter(cx, configuration));
        if let Some(history) = &mut self.hand_over.history {
            history.record(&nodes, cx.now);
        }
        let over_us = margins(&nodes, Some(self.own_rank(cx)), plan);
        nodes.retain(|(_, key)| !configuration.is_voter(*key));
        let over_voter = margins(&nodes, worst.map(|(metric, _)| metric), plan);
        let (ours, votes) = (
            &mut self.hand_over.advantages,
            &mut self.metric_votes.advantages,
        );
        ours.update(&over_us, cx.now);
        votes.update(&over_voter, cx.now);
        if let Some(history) = &self.hand_over.history {
            ours.mark_clear(|key| history.clear_since(key, own));
            votes.mark_clear(|key| history.clear_since(key, worst?.1));
        }
    }

    /// Whether this step's presence events can change the possible leaders. Most statuses of a large site cannot.
    fn has_news_of_leaders(&self, cx: &Context, configuration: &Configuration) -> bool {
        let best = &self.hand_over.outsiders;
        let events = cx.presence.pending_events().iter();
        events
            .map(|event| event.node())
            .filter(|node| node.role != OBSERVER)
            .any(|node| {
                let mut members = configuration.all_members();
                best.get(MAX_OUTSIDERS - 1).is_none_or(|(metric, name)| {
                    (self.rank_of(cx, node), &node.name) < (*metric, name)
                }) || best.iter().any(|(_, name)| *name == node.name)
                    || members.any(|key| configuration.name(key) == Some(node.name.as_str()))
            })
    }

    /// The nodes online that could lead, best first: the voters, and all others where votes follow the nodes.
    fn possible_leaders<'a>(
        &self,
        cx: &'a Context,
        configuration: &'a Configuration,
    ) -> Vec<(Metric, &'a str, NodeKey)> {
        let members = configuration.all_members().filter(|key| {
            !configuration.is_witness(*key) && (cx.grows() || configuration.is_voter(*key))
        });
        let mut nodes: Vec<(Metric, &str, NodeKey)> = members
            .filter_map(|key| Some((self.metric_of(cx, key)?, configuration.name(key)?, key)))
            .filter(|(_, name, _)| !is_shutting_down(cx, name))
            .collect();
        if cx.grows() {
            let needs_any = nodes
                .iter()
                .all(|(metric, ..)| *metric >= Metric::STEPPED_DOWN);
            nodes.extend(self.best_outsiders(cx, configuration, needs_any));
        }
        nodes.sort_unstable();
        nodes
    }

    /// Returns the best nodes that are not members. Nodes without a metric count only if `needs_any` is set.
    fn best_outsiders<'a>(
        &self,
        cx: &'a Context,
        configuration: &Configuration,
        needs_any: bool,
    ) -> Vec<(Metric, &'a str, NodeKey)> {
        let own = (
            self.own_rank(cx),
            cx.endpoint.name.as_str(),
            cx.endpoint.key,
        );
        let others = cx.presence.active();
        let mut nodes: Vec<_> = others
            .filter(|node| node.role != OBSERVER && node.role != WITNESS)
            .filter(|node| needs_any || node.metric.is_set())
            .map(|node| (self.rank_of(cx, node), node.name.as_str(), node.key))
            .chain((!cx.witness).then_some(own))
            .filter(|(rank, _, key)| (needs_any || rank.is_set()) && !configuration.is_member(*key))
            .collect();
        if nodes.len() > MAX_OUTSIDERS {
            nodes.select_nth_unstable(MAX_OUTSIDERS);
            nodes.truncate(MAX_OUTSIDERS);
        }
        nodes
    }

    /// Forgets the node that gave this one the lead, once it has gone or stepped down. It may then have the lead again.
    fn forget_predecessor(&mut self, cx: &Context) {
        let Some(predecessor) = self.hand_over.predecessor else {
            return;
        };
        let voters = cx.raft.as_ref().map(|raft| &raft.configuration().voters);
        let name = voters.and_then(|voters| voters.get(&predecessor));
        let node = name.and_then(|name| cx.presence.get(name.as_str()));
        if node.is_none_or(|node| {
            node.key != predecessor || self.rank_of(cx, node) >= Metric::STEPPED_DOWN
        }) {
            self.hand_over.predecessor = None;
        }
    }

    /// The member that gets the lead if nothing changes, and when.
    fn successor_by_metric(
        &self,
        cx: &Context,
        facts: Facts,
        plan: HandOver,
    ) -> Option<(NodeKey, Time)> {
        // A node without a metric keeps a lead that it was given, unless it follows clear changes.
        let keeps_given_lead =
            self.hand_over.predecessor.is_some() && self.hand_over.history.is_none();
        if !self.own_rank(cx).is_set() && keeps_given_lead {
            return None;
        }
        let raft = cx.raft.as_ref()?;
        let better = self.hand_over.advantages.iter();
        let (best, _) = better.clone().next()?;
        let could_lead = |(key, _): &(NodeKey, Time)| match cx.is_voter(*key) {
            true => raft.follower(*key).is_some_and(|f| f.is_caught_up),
            false => self.may_get_vote(cx, facts, *key),
        };
        let earliest = self.hand_over.earliest(plan, cx.now).max(cx.now);
        let wait = cx.time_limit(BEST_AWAITED, BEST_AWAITED_COMMITS)
            + BEST_AWAITED_BROADCASTS * cx.presence.broadcast_time();
        let state = &self.hand_over;
        let is_after_outage = state.is_by_outage && cx.now < state.outage_until;
        let displaced = state.displaced.filter(|_| is_after_outage);
        let due_at = |(key, lasted_at): (NodeKey, Time)| match self.has_stepped_down(cx) {
            false if displaced == Some(key) => (key, state.since),
            false => (key, lasted_at),
            true => (key, self.preference.since.max(state.since)),
        };
        better
            .filter(could_lead)
            .map(due_at)
            .map(|(key, at)| (key, if key == best { at } else { at + wait }))
            .map(|(key, at)| (key, at.max(earliest)))
            .min_by_key(|(_, at)| *at)
    }

    /// A failed transfer delays the next one as a change of the leader does.
    pub(super) fn hand_over_failed(&mut self, cx: &Context) {
        let now = cx.now;
        self.hand_over.note(now);
        self.hand_over.since = now;
        self.hand_over.failures += 1;
    }

    /// Whether a pair's leader may hand over to follow its services. Metrics that differ decide by themselves who leads.
    pub(crate) fn may_hand_over_to(&self, cx: &Context, key: NodeKey) -> bool {
        self.hand_over.plan.is_some()
            && self.metric_of(cx, key) == Some(self.own_rank(cx))
            && !self.is_stopping(cx, key)
            && self.may_change_voters(cx)
    }

    /// A leader has asked this node to take over.
    pub(crate) fn on_lead_offered(&mut self, by: NodeKey) {
        self.hand_over.predecessor = Some(by);
        // A leader that has outlasted the outage, and now hands over, must not get the lead back for that.
        if self.hand_over.displaced == Some(by) {
            self.hand_over.outage_until = Time(0);
        }
    }

    /// This node is back after a time without any broker.
    pub(crate) fn on_reconnected(&mut self, now: Time) {
        if now >= self.hand_over.outage_until {
            self.hand_over.displaced = self.hand_over.leader;
        }
        self.hand_over.outage_until = now + AFTER_OUTAGE;
    }
}

/// The nodes that are better than `reference` by the hysteresis, and by how much.
fn margins(
    nodes: &[(Metric, NodeKey)],
    reference: Option<Metric>,
    plan: HandOver,
) -> Vec<(NodeKey, f64)> {
    nodes
        .iter()
        .filter_map(|(metric, key)| Some((*key, reference?.behind(*metric))))
        .filter(|(_, margin)| *margin > 0.0 && *margin >= plan.hysteresis)
        .collect()
}

/// Whether this leader is still waiting out the lease of an earlier one, while work waits for it.
fn awaits_lease(cx: &Context, facts: Facts) -> bool {
    let lease = cx.raft.as_ref().and_then(raft::Raft::lease);
    let is_early = lease.is_some_and(|it| cx.now < it.from) && facts.depends_on_lease;
    is_early || facts.awaits_contact
}
