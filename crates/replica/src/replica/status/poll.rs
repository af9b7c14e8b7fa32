//! A node's poll of all nodes' statuses, so that its metrics, dashboard and Home Assistant device have the same facts as
//! `mqraft status`. A node polls only when one of them asks it to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Body, ConsumerStatus, NodeFacts, Paths, Problem};
use raft::Time;

use crate::context::Phase;
use crate::replica::Replica;

/// How long the answers of a poll are used without asking again.
const FRESH: Duration = Duration::from_secs(1);

/// How many answers are kept, besides those of members.
const MAX_ANSWERS: usize = 128;

/// The present poll, and the answers so far.
#[derive(Default)]
pub(crate) struct Poll {
    /// When the present poll began, and when it asks next.
    running: Option<(Time, Time)>,
    ended_at: Option<Time>,
    answers: BTreeMap<Name, (Time, NodeFacts)>,
    /// This node's own paths at the end of the last poll.
    own_paths: Option<Paths>,
    /// The last node that has answered as the leader, and its consumers.
    consumers: Option<(Name, Vec<ConsumerStatus>)>,
}

impl Replica {
    /// Starts a poll, unless one is running or has just ended.
    pub(crate) fn poll_nodes(&mut self) {
        let now = self.cx.now;
        if self.poll.ended_at.is_none_or(|at| now.since(at) >= FRESH) {
            self.poll.running.get_or_insert((now, now));
        }
    }

    /// Whether [`Replica::polled_nodes`] is about to change. A poll takes about two seconds at most on a fast link.
    pub fn is_polling(&self) -> bool {
        self.poll.running.is_some()
    }

    /// This node's present facts, and those of the others that answered the last poll and are still online.
    pub fn polled_nodes(&self) -> Vec<NodeFacts> {
        let mut own = self.facts();
        if let Some(report) = &mut own.report {
            report.paths.clone_from(&self.poll.own_paths);
        }
        let online = self.online_names();
        let answers = self.poll.answers.iter();
        let answers = answers.filter(|(node, _)| online.contains(*node));
        let mut nodes: Vec<NodeFacts> = answers.map(|(_, (_, facts))| facts.clone()).collect();
        nodes.push(own);
        nodes.sort_by(|a, b| a.status.node.cmp(&b.status.node));
        nodes
    }

    /// The consumers, as the leader has last reported them.
    pub fn polled_consumers(&self) -> Vec<ConsumerStatus> {
        match &self.poll.consumers {
            Some((from, consumers)) if self.cx.leader().as_ref() == Some(from) => consumers.clone(),
            _ => self.consumers(),
        }
    }

    /// Why this node can ask no other node, if that is so.
    pub fn cut_off(&self) -> Option<Problem> {
        let refusal = self.site.refusals.iter().flatten().next();
        let remedy = refusal.map_or("check that it runs", String::as_str);
        (!self.can_work()).then(|| Problem::new("no broker is reachable from here", remedy))
    }

    fn online_names(&self) -> BTreeSet<Name> {
        self.roll_call
            .other_nodes(&self.cx)
            .into_iter()
            .map(|it| it.name)
            .collect()
    }

    pub(crate) fn on_polled(
        &mut self,
        from: Name,
        facts: NodeFacts,
        consumers: Vec<ConsumerStatus>,
    ) {
        // Roll calls bring statuses too.
        let is_wanted = self.poll.running.is_some() || self.poll.ended_at.is_some();
        let has_room = self.poll.answers.len() < MAX_ANSWERS || self.cx.is_member(facts.status.key);
        let is_other = facts.status.node == from.as_str() && from != self.cx.endpoint.name;
        if is_wanted && has_room && is_other {
            if facts.status.leader.as_deref() == Some(from.as_str()) {
                self.poll.consumers = Some((from.clone(), consumers));
            }
            self.poll.answers.insert(from, (self.cx.now, facts));
        }
    }

    pub(crate) fn poll_deadline(&self) -> Option<Time> {
        self.poll.running.map(|(_, ask_at)| ask_at)
    }

    /// Asks again until all members that are online have finished their tests of the paths.
    pub(crate) fn keep_polling(&mut self) {
        let Some((began, ask_at)) = self.poll.running else {
            return;
        };
        let is_done = |member: &str| {
            let mut answers = self.poll.answers.values();
            answers.any(|(at, NodeFacts { status, report, .. })| {
                let is_tested = report.as_ref().is_none_or(|it| it.paths.is_some());
                status.node == member && *at >= began && is_tested
            })
        };
        let has_asked = ask_at > began;
        let is_complete = has_asked
            && self.paths().is_some()
            && self
                .cx
                .other_members()
                .all(|(key, member)| is_done(member) || !self.cx.reaches(key, member));
        let can_ask = self.cx.phase == Phase::Running && !self.cx.live.is_empty();
        if is_complete || !can_ask || self.cx.now.since(began) >= 2 * self.test_time() {
            return self.end_poll(began);
        }
        if self.cx.now >= ask_at {
            self.poll.running = Some((began, self.cx.now + self.test_time() / 8));
            self.cx.endpoint.broadcast_in_lobby(&Body::StatusRequest);
            self.test_paths();
        }
    }

    fn end_poll(&mut self, began: Time) {
        let online = self.online_names();
        let mut answers = std::mem::take(&mut self.poll.answers);
        // A poll does not wait for nodes that are no members, so their answers may be one poll old.
        answers.retain(|node, (at, facts)| {
            online.contains(node) && (*at >= began || !self.cx.is_member(facts.status.key))
        });
        self.poll = Poll {
            running: None,
            ended_at: Some(self.cx.now),
            answers,
            own_paths: self.paths(),
            consumers: self.poll.consumers.take(),
        };
    }
}
