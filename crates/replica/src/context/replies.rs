//! Sends requests to the leader, and answers to the clients that wait for them.

use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Answer, Body, GatherHint, Reply, Request};
use raft::{ClientId, Refusal, RequestNumber};

use crate::client::requests::older_leader;
use crate::context::Context;
use crate::interface::Effect;

/// Where an answer goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Local,
    Remote(Name),
}

/// Identifies a request that waits for its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Requester {
    pub(crate) origin: Origin,
    pub(crate) client: ClientId,
    pub(crate) number: RequestNumber,
}

impl Context {
    /// Turns Raft's refusal into an answer for a client.
    pub(crate) fn refusal(&self, refusal: Refusal) -> Answer {
        match refusal {
            Refusal::Busy => Answer::Busy,
            Refusal::TooLarge { limit } => Answer::TooLarge(limit as u64),
            Refusal::NotLeader { leader } => {
                let name = leader.and_then(|key| self.name_of(key));
                Answer::NotLeader(name.map(|name| name.to_string()))
            }
        }
    }

    pub(crate) fn reply(&mut self, requester: &Requester, answer: Answer) {
        self.reply_with(requester, answer, None);
    }

    /// Sends an answer, and tells the client when to send its next keep-alive.
    pub(crate) fn reply_with(
        &mut self,
        requester: &Requester,
        answer: Answer,
        gather: Option<GatherHint>,
    ) {
        let (client, number) = (requester.client, requester.number);
        let reply = |answer| Reply {
            gather,
            ..Reply::new(client, number, answer)
        };
        let Origin::Remote(name) = &requester.origin else {
            return self.on_reply(reply(answer));
        };
        let speaks = || self.endpoint.peers.speaks_as(name);
        let answer = match answer {
            Answer::SessionForgotten(_) if speaks().is_some_and(|version| version < 2) => {
                Answer::SessionExpired
            }
            answer => answer,
        };
        let mut body = Body::Reply(reply(answer));
        if let Err(too_large) = self.endpoint.reaches(name, &body) {
            body = Body::Reply(reply(Answer::TooLarge(too_large.max as u64)));
        }
        self.endpoint.send(name, &body);
    }

    /// Passes an answer to the local caller that waits for it.
    pub(crate) fn on_reply(&mut self, reply: Reply) {
        if let Some((token, result)) = self.requests.on_reply(reply, self.now) {
            if let Ok(Answer::Granted(granted)) = &result {
                let until = self.now + Duration::from_millis(granted.ttl_ms);
                self.leased_until = self.leased_until.max(until);
            }
            self.effects.push(Effect::Done { token, result });
        }
    }

    /// Forwards a local caller's request to a leader on another node.
    pub(crate) fn ask_leader(&mut self, leader: &Name, request: Request) {
        let (client, number) = (request.client, request.number);
        let request = Body::Request(request);
        if let Err(too_large) = self.endpoint.reaches(leader, &request) {
            if let Some((token, error)) = self.requests.refuse(number, &too_large) {
                let result = Err(error);
                self.effects.push(Effect::Done { token, result });
            }
            return;
        }
        if !self.endpoint.is_too_old(leader, &request) {
            return self.endpoint.send(leader, &request);
        }
        let why = self.older_build();
        let answer = Answer::NotYet(why.unwrap_or_else(|| older_leader(leader)));
        self.on_reply(Reply::new(client, number, answer));
    }
}
