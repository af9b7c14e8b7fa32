//! Polls the statuses of all nodes, on request.
//!
//! That gives a node's metrics, dashboard and Home Assistant device the same facts as `mqraft status`.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use protocol::name::Name;
use protocol::wire::{Body, ConsumerStatus, NodeFacts, Paths, Prospects};
use raft::Time;

use crate::announcer::Announcer;
use crate::announcer::paths::test_time;
use crate::context::{Context, Phase};
use crate::roll_call::RollCall;
use crate::work::WorkSummary;

/// How long the answers of a poll are used without asking again.
const FRESH: Duration = Duration::from_secs(1);

/// How many answers are kept, besides those of members.
const MAX_ANSWERS: usize = 128;

/// The present poll, and the answers so far.
#[derive(Default)]
pub(super) struct Poll {
    /// When the present poll began, and when it asks next.
    running: Option<(Time, Time)>,
    ended_at: Option<Time>,
    answers: LiteMap<Name, (Time, NodeFacts, Prospects)>,
    /// This node's own paths at the end of the last poll.
    own_paths: Option<Paths>,
    /// The last node that has answered as the leader, and its consumers.
    consumers: Option<(Name, Vec<ConsumerStatus>)>,
}

impl Announcer {
    /// Starts a poll, unless one is running or has just ended.
    pub(crate) fn start_poll(&mut self, cx: &Context) {
        let now = cx.now;
        if self.poll.ended_at.is_none_or(|at| now.since(at) >= FRESH) {
            self.poll.running.get_or_insert((now, now));
        }
    }

    /// Whether [`Announcer::polled_nodes`] is about to change. A poll takes about two seconds at most on a fast link.
    pub(crate) fn is_polling(&self) -> bool {
        self.poll.running.is_some()
    }

    /// This node's present facts, and those of the others that answered the last poll and are still online.
    pub(crate) fn polled_nodes(
        &self,
        cx: &Context,
        roll_call: &RollCall,
        mut own: NodeFacts,
    ) -> Vec<NodeFacts> {
        if let Some(report) = &mut own.report {
            report.paths.clone_from(&self.poll.own_paths);
        }
        let online = online_names(cx, roll_call);
        let answers = self.poll.answers.iter();
        let answers = answers.filter(|(node, _)| online.contains(*node));
        let mut nodes: Vec<NodeFacts> = answers.map(|(_, (_, facts, _))| facts.clone()).collect();
        nodes.push(own);
        nodes.sort_by(|a, b| a.status.node.cmp(&b.status.node));
        nodes
    }

    pub(crate) fn polled_prospects(&self) -> impl Iterator<Item = (String, Prospects)> {
        let answers = self.poll.answers.iter();
        answers.map(|(node, (.., prospects))| (node.to_string(), prospects.clone()))
    }

    /// The consumers, as the leader has last reported them.
    pub(crate) fn polled_consumers(&self, cx: &Context, work: &WorkSummary) -> Vec<ConsumerStatus> {
        match &self.poll.consumers {
            Some((from, consumers)) if cx.leader().as_ref() == Some(from) => consumers.clone(),
            _ => self.consumers(cx, work),
        }
    }

    pub(crate) fn on_polled(
        &mut self,
        cx: &Context,
        from: Name,
        facts: NodeFacts,
        consumers: Vec<ConsumerStatus>,
        prospects: Prospects,
    ) {
        // Roll calls bring statuses too.
        let is_wanted = self.poll.running.is_some() || self.poll.ended_at.is_some();
        let has_room = self.poll.answers.len() < MAX_ANSWERS || cx.is_member(facts.status.key);
        let is_other = facts.status.node == from.as_str() && from != cx.endpoint.name;
        if is_wanted && has_room && is_other {
            if facts.status.leader.as_deref() == Some(from.as_str()) {
                self.poll.consumers = Some((from.clone(), consumers));
            }
            self.poll.answers.insert(from, (cx.now, facts, prospects));
        }
    }

    pub(crate) fn poll_deadline(&self) -> Option<Time> {
        self.poll.running.map(|(_, ask_at)| ask_at)
    }

    /// Asks again until all online members have finished their tests of the paths. Returns whether it has asked.
    pub(crate) fn keep_polling(&mut self, cx: &mut Context, roll_call: &RollCall) -> bool {
        let Some((began, ask_at)) = self.poll.running else {
            return false;
        };
        let is_done = |member: &str| {
            let mut answers = self.poll.answers.values();
            answers.any(|(at, NodeFacts { status, report, .. }, _)| {
                let is_tested = report.as_ref().is_none_or(|it| it.paths.is_some());
                status.node == member && *at >= began && is_tested
            })
        };
        let has_asked = ask_at > began;
        let is_complete = has_asked
            && self.paths(cx).is_some()
            && cx
                .other_members()
                .all(|(key, member)| is_done(member) || !cx.reaches(key, member));
        let can_ask = cx.phase == Phase::Running && !cx.live.is_empty();
        if is_complete || !can_ask || cx.now.since(began) >= 2 * test_time(cx) {
            self.end_poll(cx, roll_call, began);
            return false;
        }
        let asks = cx.now >= ask_at;
        if asks {
            self.poll.running = Some((began, cx.now + test_time(cx) / 8));
            cx.endpoint.broadcast_in_lobby(&Body::StatusRequest);
        }
        asks
    }

    fn end_poll(&mut self, cx: &Context, roll_call: &RollCall, began: Time) {
        let online = online_names(cx, roll_call);
        let mut answers = std::mem::take(&mut self.poll.answers);
        // A poll does not wait for nodes that are no members, so their answers may be one poll old.
        answers.retain(|node, (at, facts, _)| {
            online.contains(node) && (*at >= began || !cx.is_member(facts.status.key))
        });
        self.poll = Poll {
            running: None,
            ended_at: Some(cx.now),
            answers,
            own_paths: self.paths(cx),
            consumers: self.poll.consumers.take(),
        };
    }
}

fn online_names(cx: &Context, roll_call: &RollCall) -> BTreeSet<Name> {
    let nodes = roll_call.other_nodes(cx);
    nodes.into_iter().map(|it| it.name).collect()
}
