//! Keeps the number of voters by giving a silent voter's vote to an observer. This is off by default.
//!
//! A voter counts as gone once it has not answered for the dwell time. Wills and presence play no part. Its replacement
//! must have been online for as long, and is first added as a learner. Once that has caught up, one joint change
//! promotes it and removes the voter, so the number of voters never falls and never exceeds the target. If too few
//! voters answer, nothing is done, because the leader may be the one that is cut off.
//!
//! `growth.rs` and pairs use the same observations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::{MemberChange, NodeKey, Raft, Role, Time};

use crate::context::{Context, Phase};
use crate::interface::Autopilot;
use crate::steering::Steering;

/// How often a leader checks the nodes.
const INTERVAL: Duration = Duration::from_secs(1);

/// The same under `elect`, while the cluster lacks voters and a learner waits for a vote.
const QUICK_INTERVAL: Duration = Duration::from_millis(100);

/// The leader's record of which nodes answer, and since when.
pub(super) struct AutopilotState {
    plan: Option<Autopilot>,

    checked_at: Option<Time>,
    /// Whether each node answered at the last check, and since when that has been so.
    seen: BTreeMap<NodeKey, (bool, Time)>,
}

impl AutopilotState {
    pub(super) fn new(plan: Option<Autopilot>) -> AutopilotState {
        AutopilotState {
            plan,
            checked_at: None,
            seen: BTreeMap::new(),
        }
    }

    pub(super) fn plan(&self) -> Option<Autopilot> {
        self.plan
    }

    fn observe(&mut self, key: NodeKey, answers: bool, now: Time) {
        let seen = self.seen.entry(key).or_insert((answers, now));
        if seen.0 != answers {
            *seen = (answers, now);
        }
    }

    /// Whether a node has answered, or has not, for at least `dwell`.
    pub(super) fn has_been(&self, key: NodeKey, answers: bool, dwell: Duration, now: Time) -> bool {
        let seen = self.seen.get(&key);
        seen.is_some_and(|(was, since)| *was == answers && now.since(*since) >= dwell)
    }
}

impl Steering {
    /// On the leader, records which nodes answer if a check is due. Returns whether it has checked, in which case votes
    /// may move now.
    pub(crate) fn check_nodes(&mut self, cx: &Context) -> bool {
        if !self.has_autopilot(cx) {
            return false;
        }
        if cx.role() != Some(Role::Leader) || cx.phase != Phase::Running {
            // These observations would be outdated by the time that this node leads again.
            self.autopilot.seen.clear();
            return false;
        }
        if cx.now < self.next_check(cx) {
            return false;
        }
        self.autopilot.checked_at = Some(cx.now);
        self.observe_nodes(cx);
        true
    }

    /// Whether a node did not answer this leader at the last check.
    pub(crate) fn is_silent(&self, key: NodeKey, now: Time) -> bool {
        self.autopilot.has_been(key, false, Duration::ZERO, now)
    }

    fn next_check(&self, cx: &Context) -> Time {
        let awaits_votes = |raft: &Raft| {
            let configuration = raft.configuration();
            let is_heard = |key: &NodeKey| raft.follower(*key).is_some_and(|f| f.is_heard);
            let lacks_voter = || {
                configuration
                    .voters
                    .iter()
                    .any(|(key, name)| self.is_replaceable(cx, *key, name))
            };
            configuration.learners.keys().any(is_heard)
                && (configuration.voters.len() < 3 || lacks_voter())
        };
        let is_urgent = cx.mode.is_elect() && cx.raft.as_ref().is_some_and(awaits_votes);
        let interval = if is_urgent { QUICK_INTERVAL } else { INTERVAL };
        self.autopilot
            .checked_at
            .map_or(Time(0), |at| at + interval)
    }

    fn observe_nodes(&mut self, cx: &Context) {
        let Some(raft) = &cx.raft else { return };
        let configuration = raft.configuration();
        let present = cx.presence.active().map(|node| node.key);
        let nodes: BTreeSet<NodeKey> = present.chain(configuration.all_members()).collect();
        self.autopilot.seen.retain(|key, _| nodes.contains(key));
        for key in nodes {
            let is_heard = raft.follower(key).is_some_and(|f| f.is_heard);
            let answers = is_heard || !configuration.is_member(key);
            self.autopilot.observe(key, answers, cx.now);
        }
    }

    /// The next step in replacing or adding a voter, and the reason for it.
    pub(crate) fn next_replacement(&self, cx: &Context) -> Option<(Vec<MemberChange>, String)> {
        let plan = self.autopilot.plan?;
        let raft = cx.raft.as_ref()?;
        let configuration = raft.configuration();
        let settled = raft.commit_index() >= raft.configuration_index();
        if configuration.is_joint() || !settled || !self.transfers.is_idle() {
            return None;
        }
        let state = |key, answers| self.autopilot.has_been(key, answers, plan.dwell, cx.now);
        let heard = |key: &NodeKey| raft.follower(*key).is_some_and(|f| f.is_heard);
        let answering = configuration.voters.keys().filter(|key| heard(key)).count();
        let voters = &configuration.voters;
        // A cluster that is still growing may have fewer voters than a majority of the target.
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
            let mut why = format!("promoting {} to voter", cx.display_name(key));
            if let Some(silent) = silent.filter(|_| !missing) {
                members.push(MemberChange::Remove(silent));
                why += &format!(
                    " in place of {}, silent for {} s",
                    cx.display_name(silent),
                    plan.dwell.as_secs()
                );
            }
            return Some((members, why));
        }
        if learners.any(|key| heard(&key)) {
            return None; // That learner is catching up, or has not answered for long enough.
        }
        let spares = cx.presence.active().filter(|node| {
            node.role == "learner" && !configuration.is_member(node.key) && state(node.key, true)
        });
        let spare = spares.min_by(|a, b| (a.metric, &a.name).cmp(&(b.metric, &b.name)))?;
        let (key, name) = (spare.key, spare.name.to_string());
        let why = format!("adding {name} as learner, to be promoted to voter");
        let witness = false;
        let add = MemberChange::AddLearner { key, name, witness };
        Some((vec![add], why))
    }

    fn has_autopilot(&self, cx: &Context) -> bool {
        self.autopilot.plan.is_some() || cx.grows() || cx.has_tiebreaker()
    }

    pub(super) fn autopilot_deadline(&self, cx: &Context) -> Option<Time> {
        let on = self.has_autopilot(cx) && cx.phase == Phase::Running;
        (on && cx.leads()).then(|| self.next_check(cx))
    }
}
