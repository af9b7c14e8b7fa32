//! Keeping the number of voters: a voter that stays silent gives its vote to an observer that is there
//! (off by default).
//!
//! The leader looks once a second. A voter counts as gone when it has not answered for the dwell
//! time: wills and presence play no part. What takes its place has been there for as long. It is
//! added as a learner, brought up to date, and then promoted in the same joint change that lets the
//! other go: the number of voters never falls, and never exceeds the target. Below a floor of voters
//! that answer, nothing is done: then it is the leader that is cut off, not they.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{ChangeId, MemberChange, NodeKey, Raft, Role, Time};

use crate::context::Phase;
use crate::interface::{Autopilot, Event};
use crate::replica::Replica;

/// How often a leader looks.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often it looks in a cluster that may be founded anew, while that is short of voters and others wait for a vote.
const QUICK_INTERVAL: Duration = Duration::from_millis(100);

/// The leader's record of which nodes answer, and since when.
pub(crate) struct AutopilotState {
    plan: Option<Autopilot>,
    /// When the leader last looked.
    looked_at: Option<Time>,
    /// Whether each was well when it was last looked at, and since when.
    seen: BTreeMap<NodeKey, (bool, Time)>,
}

impl AutopilotState {
    pub(crate) fn new(plan: Option<Autopilot>) -> AutopilotState {
        AutopilotState {
            plan,
            looked_at: None,
            seen: BTreeMap::new(),
        }
    }

    pub(super) fn plan(&self) -> Option<Autopilot> {
        self.plan
    }

    fn look(&mut self, key: NodeKey, well: bool, now: Time) {
        let seen = self.seen.entry(key).or_insert((well, now));
        if seen.0 != well {
            *seen = (well, now);
        }
    }

    /// Whether it has been so for the dwell time.
    pub(crate) fn has_been(&self, key: NodeKey, well: bool, dwell: Duration, now: Time) -> bool {
        let seen = self.seen.get(&key);
        seen.is_some_and(|(was, since)| *was == well && now.since(*since) >= dwell)
    }
}

impl Replica {
    /// Looks around if it is time, and takes one step if one is due.
    pub(crate) fn consult_autopilot(&mut self) {
        let plan = self.autopilot.plan;
        if !self.has_autopilot() {
            return;
        }
        if self.cx.role() != Some(Role::Leader) || self.cx.phase != Phase::Running {
            // A node that leads again begins to look anew: what it saw before says nothing of then.
            self.autopilot.seen.clear();
            return;
        }
        if self.cx.now < self.next_look() {
            return;
        }
        self.autopilot.looked_at = Some(self.cx.now);
        self.look_around();
        let next = match plan {
            _ if self.cx.grows() => self.next_votes(),
            Some(plan) => self.next_pair_vote().or_else(|| self.next_move(plan)),
            None => self.next_pair_vote(),
        };
        let Some((members, why)) = next.or_else(|| self.forget_former_self()) else {
            return;
        };
        self.count_pairing(&members);
        self.cx.event(Event::Autopilot(why));
        self.consensus(raft::Input::Reconfigure {
            id: ChangeId(0),
            members,
            settings: None,
        });
    }

    fn next_look(&self) -> Time {
        let awaits_votes = |raft: &Raft| {
            let configuration = raft.configuration();
            let is_heard = |key: &NodeKey| raft.follower(*key).is_some_and(|f| f.is_heard);
            let lacks_voter = || {
                configuration
                    .voters
                    .iter()
                    .any(|(key, name)| self.is_replaceable(*key, name))
            };
            configuration.learners.keys().any(is_heard)
                && (configuration.voters.len() < 3 || lacks_voter())
        };
        let is_urgent = self.cx.mode.is_elect() && self.cx.raft.as_ref().is_some_and(awaits_votes);
        let interval = if is_urgent { QUICK_INTERVAL } else { INTERVAL };
        self.autopilot.looked_at.map_or(Time(0), |at| at + interval)
    }

    fn look_around(&mut self) {
        let Some(raft) = &self.cx.raft else { return };
        let configuration = raft.configuration();
        let heard = |key: NodeKey| raft.follower(key).is_some_and(|f| f.is_heard);
        let members = configuration.all_members().map(|key| (key, heard(key)));
        let present: Vec<NodeKey> = self.cx.presence.active().map(|node| node.key).collect();
        let observers = present.iter().filter(|key| !configuration.is_member(**key));
        let mut well: BTreeMap<NodeKey, bool> = observers.map(|key| (*key, true)).collect();
        well.extend(members);
        let now = self.cx.now;
        self.autopilot.seen.retain(|key, _| well.contains_key(key));
        for (key, well) in well {
            self.autopilot.look(key, well, now);
        }
    }

    /// The change to make now, and why.
    fn next_move(&self, plan: Autopilot) -> Option<(Vec<MemberChange>, String)> {
        let raft = self.cx.raft.as_ref()?;
        let configuration = raft.configuration();
        let settled = raft.commit_index() >= raft.configuration_index();
        if configuration.is_joint() || !settled || !self.transfers.is_idle() {
            return None;
        }
        let state = |key, well| self.autopilot.has_been(key, well, plan.dwell, self.cx.now);
        let heard = |key: &NodeKey| raft.follower(*key).is_some_and(|f| f.is_heard);
        let answering = configuration.voters.keys().filter(|key| heard(key)).count();
        let voters = &configuration.voters;
        // A cluster that is to grow has fewer voters than the target's majority yet.
        if answering < plan.floor().min(voters.len() / 2 + 1) {
            return None;
        }
        let silent = voters.keys().copied().find(|key| state(*key, false));
        let missing = voters.len() < plan.target;
        if silent.is_none() && !missing {
            return None;
        }
        let learners = configuration.learners.keys().copied();
        let mut learners = learners.filter(|key| !configuration.is_witness(*key));
        if let Some(key) = learners
            .clone()
            .find(|key| state(*key, true) && raft.follower(*key).is_some_and(|f| f.is_caught_up))
        {
            let mut members = vec![MemberChange::Promote(key)];
            let mut why = format!("promoting {} to voter", self.cx.display_name(key));
            if let Some(silent) = silent.filter(|_| !missing) {
                members.push(MemberChange::Remove(silent));
                why += &format!(
                    " in place of {}, silent for {} s",
                    self.cx.display_name(silent),
                    plan.dwell.as_secs()
                );
            }
            return Some((members, why));
        }
        if learners.any(|key| heard(&key)) {
            return None; // It is being brought up to date, or has not been there for long.
        }
        let spares = self.cx.presence.active().filter(|node| {
            node.role == "learner" && !configuration.is_member(node.key) && state(node.key, true)
        });
        let spare = spares.min_by(|a, b| (a.metric, &a.name).cmp(&(b.metric, &b.name)))?;
        let (key, name) = (spare.key, spare.name.to_string());
        let why = format!("adding {name} as learner, to be promoted to voter");
        let witness = false;
        let add = MemberChange::AddLearner { key, name, witness };
        Some((vec![add], why))
    }

    fn has_autopilot(&self) -> bool {
        self.autopilot.plan.is_some() || self.cx.grows() || self.pair.is_some()
    }

    pub(crate) fn autopilot_deadline(&self) -> Option<Time> {
        let on = self.has_autopilot() && self.cx.phase == Phase::Running;
        (on && self.cx.leads()).then(|| self.next_look())
    }
}
