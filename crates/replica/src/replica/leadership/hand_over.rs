//! When a leader hands over by itself: another voter has the better metric, has had it for a while,
//! and the lead has stayed where it is long enough.
//!
//! However the metrics swing, the number of transfers is bounded: each change of the leader that a
//! node has seen lately doubles the time for which it keeps the lead at least.
//!
//! A leader whose metric is not set hands over to any voter that has one, but not while the voter that gave it
//! the lead is there: an older build takes no metric for 0, and would give the lead back at once.

use std::time::Duration;

use raft::{NodeKey, Time};

use crate::replica::{HandOver, Phase, Replica, TransferReason};

/// For how long a change of the leader makes the next one slower.
const MEMORY: Duration = Duration::from_secs(3_600);

/// How often the tenure is doubled at most.
const MAX_DOUBLINGS: usize = 6;

/// Recent changes of the leader, and the voter with a better metric.
pub(crate) struct HandOverState {
    plan: Option<HandOver>,
    leader: Option<NodeKey>,
    /// The leader that asked this node to take over, until it has gone or another node leads.
    giver: Option<NodeKey>,
    /// When the leader changed lately.
    changes: std::collections::VecDeque<Time>,
    /// This node leads, or has failed to hand over, since.
    since: Time,
    /// A voter with a better metric, and since when there has been one.
    better: Option<(NodeKey, Time)>,
}

impl HandOverState {
    pub(crate) fn new(plan: Option<HandOver>) -> HandOverState {
        HandOverState {
            plan,
            leader: None,
            giver: None,
            changes: std::collections::VecDeque::new(),
            since: Time(0),
            better: None,
        }
    }

    /// The voter that gave this node the lead, while this one has it.
    pub(crate) fn giver(&self) -> Option<NodeKey> {
        self.giver
    }

    /// Takes note of the leader that asks this node to take over.
    pub(crate) fn offered(&mut self, by: NodeKey) {
        self.giver = Some(by);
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
        if self.leader.replace(leader).is_some() {
            self.note(now);
        }
        self.since = now;
        self.better = None;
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

    /// When to hand over, and to which node, if nothing changes.
    fn due(&self, now: Time) -> Option<(Time, NodeKey)> {
        let (plan, (key, better_since)) = (self.plan?, self.better?);
        let at = (better_since + plan.hold).max(self.since + self.tenure(plan, now));
        Some((at, key))
    }
}

impl Replica {
    /// Looks for a voter with a better metric, and hands over to it when it is time.
    pub(crate) fn consider_hand_over(&mut self) {
        self.forget_giver();
        let Some(plan) = self.hand_over.plan else {
            return;
        };
        let leads = self.leads() && self.phase == Phase::Running;
        let better = leads.then(|| self.better_voter(plan)).flatten();
        let now = self.now;
        match (better, self.hand_over.better) {
            (None, _) => self.hand_over.better = None,
            (Some(_), Some(_)) => {}
            (Some(key), None) => self.hand_over.better = Some((key, now)),
        }
        // The best voter may be another one by now: what counts is that there was a better one all along.
        if let (Some(key), Some((at, _))) = (better, self.hand_over.due(now))
            && now >= at
        {
            self.hand_over(key, TransferReason::Metric);
        }
    }

    /// Forgets the node that gave this one the lead, once it has gone: then it may have the lead again.
    fn forget_giver(&mut self) {
        let Some(giver) = self.hand_over.giver else {
            return;
        };
        let voters = self.raft.as_ref().map(|raft| &raft.configuration().voters);
        let name = voters.and_then(|voters| voters.get(&giver));
        let node = name.and_then(|name| self.presence.get(name.as_str()));
        if node.is_none_or(|node| node.key != giver) {
            self.hand_over.giver = None;
        }
    }

    /// The best of the voters that could lead, if its metric is better by the hysteresis.
    fn better_voter(&self, plan: HandOver) -> Option<NodeKey> {
        if !self.metric.is_set() && self.hand_over.giver.is_some() {
            return None;
        }
        let raft = self.raft.as_ref()?;
        let configuration = raft.configuration();
        let could_lead = |key: &NodeKey| {
            !configuration.is_witness(*key) && raft.follower(*key).is_some_and(|f| f.is_caught_up)
        };
        // By name: a node is asked at every step, and there may be ten thousand observers.
        let node = |(key, voter): (&NodeKey, &String)| {
            let node = self.presence.get(voter.as_str())?;
            (node.key == *key && could_lead(key)).then_some(node)
        };
        let voters = configuration.voters.iter();
        let best = voters
            .filter_map(node)
            .min_by(|a, b| (a.metric, &a.name).cmp(&(b.metric, &b.name)))?;
        let margin = self.metric.behind(best.metric);
        (margin > 0.0 && margin >= plan.hysteresis).then_some(best.key)
    }

    /// A transfer came to nothing: the next waits as if the lead had changed.
    pub(super) fn hand_over_failed(&mut self) {
        let now = self.now;
        self.hand_over.note(now);
        self.hand_over.since = now;
    }

    pub(crate) fn hand_over_deadline(&self) -> Option<Time> {
        let (at, _) = self.hand_over.due(self.now)?;
        let leads = self.leads() && self.phase == Phase::Running;
        if !leads || !self.transfers.is_idle() {
            return None;
        }
        // A transfer that is due and could not begin is tried again with the next event.
        (at > self.now).then_some(at)
    }
}
