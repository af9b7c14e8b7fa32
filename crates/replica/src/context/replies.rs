//! Sends answers to the clients that wait for them.

use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Answer, Body, GatherHint, Reply};
use raft::{ClientId, Refusal, RequestNumber};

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
        let reply = Reply {
            gather,
            ..Reply::new(client, number, answer)
        };
        match &requester.origin {
            Origin::Remote(name) => self.endpoint.send(name, &Body::Reply(reply)),
            Origin::Local => self.on_reply(reply),
        }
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
}
