//! When a leader hands over by itself: another node has a lasting advantage in its metric (`advantage.rs`), and the
//! lead has stayed where it is long enough. A learner gets a vote first (`members/metric_votes.rs`). Followers compare
//! their metric with the others too, so that the hold time does not begin again with each leader.
//!
//! However the metrics swing, the number of transfers is bounded: each change of the leader that a
//! node has seen lately doubles the time for which it keeps the lead at least. A change that an outage of the
//! broker caused does not count, and the former leader gets the lead back at once if it is the better one.
//!
//! A leader that has stepped down (`availability.rs`) hands over without any wait.
//!
//! A leader whose metric is not set hands over to any voter that has one, but not while the voter that gave it
//! the lead is there: an older build takes no metric for 0, and would give the lead back at once.

use std::time::Duration;

use protocol::name::{Metric, Name};
use raft::{Configuration, Index, NodeKey, Time};

use crate::context::{Phase, WITNESS};
use crate::interface::{HandOver, TransferReason};
use crate::presence::OBSERVER;
use crate::replica::Replica;
use crate::replica::leadership::advantage::Advantages;
use crate::replica::leadership::clear_change::MetricHistory;

/// For how long a change of the leader makes the next one slower.
const MEMORY: Duration = Duration::from_secs(3_600);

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
pub(crate) struct HandOverState {
    plan: Option<HandOver>,
    leader: Option<NodeKey>,
    /// The leader that asked this node to take over, until it has gone or another node leads.
    giver: Option<NodeKey>,
    /// When the leader changed lately.
    changes: std::collections::VecDeque<Time>,
    /// This node leads, or has failed to hand over, since.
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
    /// The configuration, the own rank and the preference for workers that the advantages were worked out with.
    compared: Option<(Index, Metric, bool)>,
    /// The best nodes outside the cluster at that time, best first.
    outsiders: Vec<(Metric, Name)>,
    deadline: Option<Time>,
}

impl HandOverState {
    pub(crate) fn new(plan: Option<HandOver>, follows_clear_changes: bool) -> HandOverState {
        HandOverState {
            plan,
            leader: None,
            giver: None,
            changes: std::collections::VecDeque::new(),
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

    /// Whether a leader may hand over by itself at all.
    pub(crate) fn is_allowed(&self) -> bool {
        self.plan.is_some()
    }

    /// The voter that gave this node the lead, while this one has it.
    pub(crate) fn giver(&self) -> Option<NodeKey> {
        self.giver
    }

    /// Takes note of the leader that asks this node to take over.
    pub(crate) fn offered(&mut self, by: NodeKey) {
        self.giver = Some(by);
        // A leader that has outlasted the outage, and now hands over, must not get the lead back for that.
        if self.displaced == Some(by) {
            self.outage_until = Time(0);
        }
    }

    /// This node is back after a time without any broker.
    pub(crate) fn on_reconnected(&mut self, now: Time) {
        if now >= self.outage_until {
            self.displaced = self.leader;
        }
        self.outage_until = now + AFTER_OUTAGE;
    }

    /// Takes note of the leader; `None` is no change.
    pub(super) fn observe(&mut self, leader: Option<NodeKey>, own: NodeKey, now: Time) {
        let Some(leader) = leader else { return };
        if self.leader == Some(leader) {
            return;
        }
        if leader != own {
            self.giver = None;
        }
        let former = self.leader.replace(leader);
        self.is_by_outage = former.is_some() && now < self.outage_until;
        if former.is_some() && !self.is_by_outage {
            self.note(now);
        }
        if let Some(former) = former.filter(|_| !self.is_by_outage || former == self.giver) {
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

    /// How long the leader leads at least, as things are.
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

impl Replica {
    /// Takes the next step that brings the best node nearer to the lead, if one is due.
    pub(crate) fn consider_hand_over(&mut self) {
        self.forget_giver();
        self.hand_over.deadline = None;
        let (plan, reason) = match self.gives_way() {
            false => (self.hand_over.plan, TransferReason::Metric),
            true => (Some(HandOver::EAGER), TransferReason::SteppedDown),
        };
        let Some(plan) = plan.filter(|_| self.cx.phase == Phase::Running) else {
            return;
        };
        self.compare_metrics(plan);
        if !self.cx.leads() {
            self.hand_over.deadline = self.join_by_metric();
            return;
        }
        self.restart_silent_voters();
        if !self.may_change_voters() {
            return;
        }
        let successor = self.successor_by_metric(plan);
        // A step that is due and has no effect is tried again with the next event.
        self.hand_over.deadline = successor.map(|(_, at)| at).filter(|at| *at > self.cx.now);
        match successor.filter(|(_, at)| *at <= self.cx.now) {
            // Only an exclusive leader can release its lease, so handing over any earlier would restart the wait.
            Some((key, _)) if self.cx.is_voter(key) && self.awaits_lease() => {}
            Some((key, _)) if self.cx.is_voter(key) => self.hand_over(key, reason),
            Some((key, _)) => self.give_vote(key),
            None => self.move_vote_by_metric(plan),
        }
    }

    /// Whether this leader is still waiting out the lease of an earlier one, while work waits for it.
    fn awaits_lease(&self) -> bool {
        let lease = self.cx.raft.as_ref().and_then(raft::Raft::lease);
        let is_early = lease.is_some_and(|it| self.cx.now < it.from)
            && self.lease_policy.depends_on_lease(&self.cx);
        is_early || self.split_brain.awaits_contact()
    }

    /// A voter that froze, or lost its link, has to answer for a whole hold time before it gets the lead.
    fn restart_silent_voters(&mut self) {
        let Some(raft) = &self.cx.raft else { return };
        // A new leader has heard no voter yet.
        if self.cx.now >= self.hand_over.since + raft.campaign_timeout() {
            let is_silent = |key| {
                raft.configuration().is_voter(key)
                    && raft.follower(key).is_some_and(|f| !f.is_heard)
            };
            self.hand_over.advantages.restart(is_silent, self.cx.now);
        }
    }

    /// Updates the advantages if a metric, the members or the nodes online have changed.
    fn compare_metrics(&mut self, plan: HandOver) {
        let Some(raft) = &self.cx.raft else { return };
        let basis = (
            raft.configuration_index(),
            self.own_rank(),
            self.preference.prefers_workers,
        );
        if self.hand_over.compared.replace(basis) == Some(basis)
            && !self.has_news_of_leaders(raft.configuration())
        {
            return;
        }
        let configuration = raft.configuration();
        let named = self.possible_leaders(configuration);
        let mut nodes = Vec::from_iter(named.iter().map(|&(metric, _, key)| (metric, key)));
        let outsiders = named
            .into_iter()
            .filter(|(.., key)| !configuration.is_member(*key));
        self.hand_over.outsiders = outsiders
            .filter_map(|(metric, name, _)| Some((metric, Name::new(name).ok()?)))
            .collect();
        let (own, worst) = (self.cx.endpoint.key, self.worst_voter(configuration));
        if let Some(history) = &mut self.hand_over.history {
            history.record(&nodes, self.cx.now);
        }
        let over_us = margins(&nodes, Some(self.own_rank()), plan);
        nodes.retain(|(_, key)| !configuration.is_voter(*key));
        let over_voter = margins(&nodes, worst.map(|(metric, _)| metric), plan);
        let (ours, votes) = (
            &mut self.hand_over.advantages,
            &mut self.metric_votes.advantages,
        );
        ours.update(&over_us, self.cx.now);
        votes.update(&over_voter, self.cx.now);
        if let Some(history) = &self.hand_over.history {
            ours.mark_clear(|key| history.clear_since(key, own));
            votes.mark_clear(|key| history.clear_since(key, worst?.1));
        }
    }

    /// Whether this step's presence events can change the possible leaders. Most statuses of a large site cannot.
    fn has_news_of_leaders(&self, configuration: &Configuration) -> bool {
        let best = &self.hand_over.outsiders;
        let events = self.cx.presence.pending_events().iter();
        events
            .map(|event| event.node())
            .filter(|node| node.role != OBSERVER)
            .any(|node| {
                let mut members = configuration.all_members();
                best.get(MAX_OUTSIDERS - 1)
                    .is_none_or(|(metric, name)| (self.rank_of(node), &node.name) < (*metric, name))
                    || best.iter().any(|(_, name)| *name == node.name)
                    || members.any(|key| configuration.name(key) == Some(node.name.as_str()))
            })
    }

    /// The nodes online that could lead, best first: the voters, and all others where votes follow the nodes.
    fn possible_leaders<'a>(
        &'a self,
        configuration: &'a Configuration,
    ) -> Vec<(Metric, &'a str, NodeKey)> {
        let members = configuration.all_members().filter(|key| {
            !configuration.is_witness(*key) && (self.cx.grows() || configuration.is_voter(*key))
        });
        let mut nodes: Vec<(Metric, &str, NodeKey)> = members
            .filter_map(|key| Some((self.metric_of(key)?, configuration.name(key)?, key)))
            .filter(|(_, name, _)| !self.is_shutting_down(name))
            .collect();
        if self.cx.grows() {
            let needs_any = nodes
                .iter()
                .all(|(metric, ..)| *metric >= Metric::STEPPED_DOWN);
            nodes.extend(self.best_outsiders(configuration, needs_any));
        }
        nodes.sort_unstable();
        nodes
    }

    /// Nodes without a metric count only if any node would do.
    fn best_outsiders(
        &self,
        configuration: &Configuration,
        needs_any: bool,
    ) -> Vec<(Metric, &str, NodeKey)> {
        let own = (
            self.own_rank(),
            self.cx.endpoint.name.as_str(),
            self.cx.endpoint.key,
        );
        let others = self.cx.presence.active();
        let mut nodes: Vec<_> = others
            .filter(|node| node.role != OBSERVER && node.role != WITNESS)
            .filter(|node| needs_any || node.metric.is_set())
            .map(|node| (self.rank_of(node), node.name.as_str(), node.key))
            .chain((!self.cx.witness).then_some(own))
            .filter(|(rank, _, key)| (needs_any || rank.is_set()) && !configuration.is_member(*key))
            .collect();
        if nodes.len() > MAX_OUTSIDERS {
            nodes.select_nth_unstable(MAX_OUTSIDERS);
            nodes.truncate(MAX_OUTSIDERS);
        }
        nodes
    }

    /// Forgets the node that gave this one the lead, once it has gone or stepped down. It may then have the lead again.
    fn forget_giver(&mut self) {
        let Some(giver) = self.hand_over.giver else {
            return;
        };
        let voters = self
            .cx
            .raft
            .as_ref()
            .map(|raft| &raft.configuration().voters);
        let name = voters.and_then(|voters| voters.get(&giver));
        let node = name.and_then(|name| self.cx.presence.get(name.as_str()));
        if node.is_none_or(|node| node.key != giver || self.rank_of(node) >= Metric::STEPPED_DOWN) {
            self.hand_over.giver = None;
        }
    }

    /// The member that gets the lead if nothing changes, and when.
    fn successor_by_metric(&self, plan: HandOver) -> Option<(NodeKey, Time)> {
        // No older build follows clear changes.
        let may_be_older = self.hand_over.giver.is_some() && self.hand_over.history.is_none();
        if !self.own_rank().is_set() && may_be_older {
            return None;
        }
        let raft = self.cx.raft.as_ref()?;
        let better = self.hand_over.advantages.iter();
        let (best, _) = better.clone().next()?;
        let could_lead = |(key, _): &(NodeKey, Time)| match self.cx.is_voter(*key) {
            true => raft.follower(*key).is_some_and(|f| f.is_caught_up),
            false => self.may_get_vote(*key),
        };
        let earliest = self.hand_over.earliest(plan, self.cx.now).max(self.cx.now);
        let wait = self.cx.time_limit(BEST_AWAITED, BEST_AWAITED_COMMITS)
            + BEST_AWAITED_BROADCASTS * self.cx.presence.broadcast_time();
        let state = &self.hand_over;
        let is_after_outage = state.is_by_outage && self.cx.now < state.outage_until;
        let displaced = state.displaced.filter(|_| is_after_outage);
        let due_at = |(key, lasted_at): (NodeKey, Time)| match self.gives_way() {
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

    /// A transfer came to nothing: the next waits as if the lead had changed.
    pub(super) fn hand_over_failed(&mut self) {
        let now = self.cx.now;
        self.hand_over.note(now);
        self.hand_over.since = now;
        self.hand_over.failures += 1;
    }

    pub(crate) fn hand_over_deadline(&self) -> Option<Time> {
        self.hand_over.deadline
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
