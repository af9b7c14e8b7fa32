//! Challenges nodes to prove that they are alive, and answers the challenges of others.
//!
//! An answer repeats the challenge, so it is fresh without a handshake. These frames therefore have their own topic, and
//! no state is kept about their senders. If most nodes are in doubt, one broadcast challenges them all. Its window grows
//! with their number, so that at most 1,000 answers arrive in a second.

use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Incoming};
use protocol::channel::link::Link;
use protocol::channel::refused::Refused;
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::{Body, RollCall as Call};
use raft::{Role, Time};

use crate::context::{Context, Phase};
use crate::presence::window::{MAX_WINDOW, draw_in};
use crate::presence::{Asks, Status};
use crate::roll_call::RollCall;

/// How many answers may wait to be sent.
const MAX_ANSWERS: usize = 4;

/// How long retained statuses may take to arrive after a connection.
const RETAINED_WAIT: Duration = Duration::from_secs(1);

impl RollCall {
    /// This node has a session after a time without any.
    pub(crate) fn on_connected(&mut self, cx: &mut Context) {
        self.has_retained_statuses = false;
        cx.presence.rush.on_connected(cx.now);
        self.unheard_at = Some(cx.now + RETAINED_WAIT);
    }

    /// A running node is back after a time without any session, so it challenges all nodes that it watches.
    pub(crate) fn on_reconnected(&self, cx: &mut Context) {
        let watching = self.watching(cx.raft.as_ref());
        cx.presence
            .on_reconnected(|node| watching.watches(node), cx.now);
    }

    /// This node has lost one of several brokers.
    pub(crate) fn on_link_lost(&self, cx: &mut Context, link: Link) {
        let watching = self.watching(cx.raft.as_ref());
        cx.presence
            .on_link_lost(link, |node| watching.watches(node), cx.now);
    }

    /// A broker has delivered a retained status.
    pub(crate) fn on_retained_status(&mut self) {
        self.has_retained_statuses = true;
    }

    /// Takes the voters that this node has not heard of from the list, and challenges them.
    ///
    /// Their metrics decide who campaigns first, and some brokers deliver no retained messages to a wildcard
    /// subscription.
    fn adopt_unheard_voters(&mut self, cx: &mut Context) {
        if self.unheard_deadline(cx).is_none_or(|at| cx.now < at) {
            return;
        }
        self.unheard_at = None;
        let raft = cx.raft.as_ref();
        for node in self.agreed.nodes() {
            let votes = raft.is_some_and(|raft| raft.configuration().is_voter(node.key));
            if votes && node.name != cx.endpoint.name && !cx.presence.tracks(&node.name) {
                cx.presence.adopt(node, cx.now);
                cx.outdated.rank = true;
            }
        }
    }

    fn unheard_deadline(&self, cx: &Context) -> Option<Time> {
        let known = cx.phase == Phase::Running && !self.agreed.is_empty();
        self.unheard_at.filter(|_| known)
    }

    /// Sends the challenges that are due.
    pub(crate) fn send_challenges(&mut self, cx: &mut Context) {
        self.adopt_unheard_voters(cx);
        if next_challenge_at(cx).is_some_and(|at| at <= cx.now) {
            let challenge = cx.endpoint.nonces.draw();
            let asks = cx.presence.due(challenge, cx.now);
            send_challenge(cx, challenge, asks);
        }
    }

    /// Removes the answers that are due, and returns the receiver and the challenge of each.
    pub(crate) fn take_due_answers(&mut self, now: Time) -> Vec<(Name, u64)> {
        let due = self.answers.extract_if(.., |(at, ..)| *at <= now);
        due.map(|(_, to, challenge)| (to, challenge)).collect()
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context,
        topic: &Topic,
        payload: &Bytes,
    ) -> Result<(), Refused> {
        let Some(Incoming {
            from,
            key,
            incarnation,
            body,
            ..
        }) = cx.endpoint.receive_call(topic, payload)?
        else {
            return Ok(());
        };
        match body {
            Body::RollCall(call) => self.on_challenge(cx, from, call),
            Body::RollAnswer(present) => {
                let Endpoint { topics, ring, .. } = &cx.endpoint;
                let claim = Status::parse(ring, topics.root(), &from, &present.birth)?;
                if claim.process() != (key, incarnation) {
                    return Err(Refused::Misplaced);
                }
                // A late answer is ignored.
                cx.presence.on_answer(claim, present.echo, cx.now);
                cx.outdated.rank |= cx.is_voter(key);
            }
            _ => return Err(Refused::Misplaced),
        }
        Ok(())
    }

    fn on_challenge(&mut self, cx: &mut Context, from: Name, call: Call) {
        let running = cx.phase == Phase::Running && !cx.live.is_empty();
        if !running || self.answers.len() >= MAX_ANSWERS {
            return;
        }
        let question = (from.clone(), call.challenge);
        if self.recent_challenges.contains(&question) {
            return;
        }
        if self.recent_challenges.len() == MAX_ANSWERS {
            self.recent_challenges.pop_front();
        }
        self.recent_challenges.push_back(question);
        let at = cx.now + draw_in(&mut cx.endpoint.nonces, call.window_ms);
        self.answers.push((at, from, call.challenge));
    }

    pub(crate) fn challenge_deadline(&self, cx: &Context) -> Option<Time> {
        let answers = self.answers.iter().map(|(at, ..)| *at).min();
        [answers, next_challenge_at(cx), self.unheard_deadline(cx)]
            .into_iter()
            .flatten()
            .min()
    }
}

/// Challenges wait while a large site starts, unless an election may need the answers. Most nodes prove that they
/// are alive as they join, and so does the leader.
fn next_challenge_at(cx: &Context) -> Option<Time> {
    let (due, rush) = (cx.presence.deadline()?, &cx.presence.rush);
    Some(match cx.role() {
        None if cx.lobby.stands_by(cx.now) => return None,
        None => due.max(rush.answered_at),
        Some(Role::Learner) => due.max(rush.ends_at),
        Some(Role::Leader) => due.max(rush.ends_at).max(rush.greeted_at),
        Some(_) => due,
    })
}

fn send_challenge(cx: &mut Context, challenge: u64, asks: Asks) {
    let call = |window: Duration| {
        Body::RollCall(Call {
            challenge,
            window_ms: window.as_millis() as u32,
        })
    };
    if let Some(window) = asks.everyone {
        let window = window.min(MAX_WINDOW);
        return cx.endpoint.call(None, &call(window));
    }
    for (name, asked) in asks.names {
        // Every second attempt is a status request, which also passes a broker that drops the topics of roll calls.
        if asked % 2 == 0 {
            cx.endpoint.call(Some(&name), &call(Duration::ZERO));
        }
        if asked % 2 == 1 || needs_status_request(cx, &name) {
            cx.endpoint.send_in_lobby(&name, &Body::StatusRequest);
        }
    }
}

/// Voters also get a status request, because it causes the handshake that Raft messages need.
fn needs_status_request(cx: &Context, name: &Name) -> bool {
    let node = cx.presence.get(name);
    node.is_none_or(|node| cx.is_or_claims_to_be_voter(node) || cx.is_voter(node.key))
}
