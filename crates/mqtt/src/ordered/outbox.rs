//! The order in which a program's calls go to the broker, across sessions.
//!
//! Calls wait in one queue, and only its head is looked at, so each costs the same however many wait. Messages without
//! an answer return to the head when their session ends: else an older value could replace a newer one. The MQTT client
//! sends messages and subscriptions independently, so a call of another kind waits until those before it are through.

use std::collections::VecDeque;

use super::subscriptions::{Ask, Subscriptions};
use super::{Call, CallError, Caller, Kind};
use crate::{Delivery, Event, PublishError, Publisher, Qos, SessionEpoch};

/// How often a message is sent again because the connection broke before the broker answered. Some brokers close the
/// connection of a client that may not publish there.
const MAX_HANG_UPS: u32 = 3;

/// A call that is not done yet.
struct Pending {
    call: Call,
    caller: Caller,
    /// How many sessions ended while it was the oldest message without an answer.
    hang_ups: u32,
}

pub(crate) struct Outbox {
    publisher: Publisher,
    /// The session, by the events that were handled so far.
    epoch: Option<SessionEpoch>,
    waiting: VecDeque<Pending>,
    /// QoS 1 messages of this session that wait for their answers, oldest first.
    sent: VecDeque<(Pending, Delivery)>,
    subscriptions: Subscriptions,
    unsubscribing: Vec<Caller>,
    /// The kind of the calls that were passed on last.
    last_kind: Kind,
    /// Nothing more is passed on until the MQTT client has flushed what it holds.
    is_flushing: bool,
}

impl Outbox {
    pub(crate) fn new(publisher: Publisher) -> Outbox {
        Outbox {
            publisher,
            epoch: None,
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            subscriptions: Subscriptions::default(),
            unsubscribing: Vec::new(),
            last_kind: Kind::Subscribe,
            is_flushing: false,
        }
    }

    pub(crate) fn push(&mut self, call: Call, caller: Caller) {
        self.waiting.push_back(Pending {
            call,
            caller,
            hang_ups: 0,
        });
    }

    /// The number of unfinished calls, or `None` if no caller is waiting for a publish.
    pub(crate) fn backlog(&self) -> Option<usize> {
        let sent = self.sent.iter().map(|(pending, _)| pending);
        sent.chain(&self.waiting)
            .any(|it| it.call.kind == Kind::Publish && !it.caller.is_cancelled())
            .then_some(self.sent.len() + self.waiting.len())
    }

    pub(crate) fn on_event(&mut self, event: &Event) {
        let ask = match event {
            Event::Connected { epoch } => {
                self.epoch = Some(*epoch);
                // The answer to a message that has waited must find its subscription.
                self.last_kind = Kind::Subscribe;
                self.subscriptions.on_connected()
            }
            Event::Disconnected { epoch: Some(_), .. } => return self.on_disconnected(),
            Event::Disconnected { .. } => {
                return self.waiting.retain(|it| !it.caller.is_cancelled());
            }
            Event::Subscribed { filter } => self.subscriptions.on_answer(filter, &Ok(())),
            Event::SubscribeRefused { filter, detail } => self
                .subscriptions
                .on_answer(filter, &Err(CallError::Refused(detail.clone()))),
            _ => return,
        };
        self.ask(ask);
    }

    /// Waits for an answer to a message or for a flush, and handles it. Safe to cancel.
    pub(crate) async fn progress(&mut self) {
        let awaits_flush = self.is_flushing || !self.unsubscribing.is_empty();
        let is_up = self.is_up();
        let oldest = self.sent.front_mut().filter(|_| is_up);
        tokio::select! {
            Some(answer) = async { Some(oldest?.1.wait().await) } => self.on_answer(answer),
            () = self.publisher.flushed(), if awaits_flush => self.on_flushed(),
            else => std::future::pending().await,
        }
    }

    /// Passes on all calls whose turn has come.
    pub(crate) fn advance(&mut self) {
        while let Some(kind) = self.waiting.front().map(|next| next.call.kind)
            && self.take_turn(kind)
            && let Some(next) = self.waiting.pop_front()
        {
            match kind {
                Kind::Publish if next.caller.is_cancelled() => {}
                Kind::Publish => self.publish(next),
                Kind::Subscribe => self.subscribe(next),
                Kind::Unsubscribe => self.unsubscribe(next),
            }
        }
    }

    fn take_turn(&mut self, kind: Kind) -> bool {
        if self.epoch.is_none() {
            return kind != Kind::Publish;
        }
        // A message that may have ended a session goes alone, which shows whether it did.
        let is_on_trial = self.sent.back().is_some_and(|(last, _)| last.hang_ups > 0);
        if self.is_flushing || is_on_trial || !self.is_up() {
            return false;
        }
        if kind != self.last_kind {
            self.is_flushing = !self.publisher.is_flushed();
            if self.is_flushing || !self.subscriptions.is_settled() {
                return false;
            }
            self.on_flushed();
            self.last_kind = kind;
        }
        true
    }

    /// False also while the event of the session's end is still to come.
    fn is_up(&self) -> bool {
        self.epoch.is_some() && self.epoch == self.publisher.epoch()
    }

    fn publish(&mut self, next: Pending) {
        let (publisher, call) = (self.publisher.only_if(next.caller.1.clone()), &next.call);
        let payload = call.payload.clone();
        let (topic, qos, retain) = (call.topic.as_str(), call.qos, call.retain);
        let sent = match qos {
            Qos::AtMostOnce => publisher
                .publish_with(topic, payload, qos, retain, call.properties.clone())
                .map(|()| None),
            Qos::AtLeastOnce => publisher
                .publish_acknowledged_with(topic, payload, retain, call.properties.clone())
                .map(Some),
        };
        match sent {
            Ok(Some(delivery)) => self.sent.push_back((next, delivery)),
            Ok(None) => next.caller.tell(Ok(())),
            Err(PublishError::Full) => {
                self.is_flushing = true;
                self.waiting.push_front(next);
            }
            Err(PublishError::Disconnected) => {
                self.epoch = None;
                self.waiting.push_front(next);
            }
            Err(error) => next.caller.tell(Err(error.into())),
        }
    }

    fn subscribe(&mut self, Pending { call, caller, .. }: Pending) {
        let ask = self.subscriptions.add(call.topic, call.qos, caller);
        self.ask(ask);
    }

    fn unsubscribe(&mut self, Pending { call, caller, .. }: Pending) {
        let ask = self.subscriptions.remove(&call.topic);
        self.publisher.unsubscribe([call.topic.as_str()]);
        self.ask(ask);
        match self.epoch {
            Some(_) => self.unsubscribing.push(caller),
            None => caller.tell(Ok(())),
        }
    }

    fn ask(&self, filters: Ask) {
        if !filters.is_empty() {
            // `Subscriptions::add` has checked the filters and their number.
            let _ = self.publisher.subscribe(filters);
        }
    }

    fn on_answer(&mut self, answer: Result<(), PublishError>) {
        let is_cut_off = answer == Err(PublishError::Unanswered) && !self.is_up();
        if !is_cut_off && let Some((oldest, _)) = self.sent.pop_front() {
            oldest.caller.tell(answer.map_err(CallError::from));
        }
    }

    fn on_flushed(&mut self) {
        self.is_flushing = false;
        for caller in self.unsubscribing.drain(..) {
            caller.tell(Ok(()));
        }
    }

    fn on_disconnected(&mut self) {
        self.epoch = None;
        let filters = self.subscriptions.on_disconnected();
        self.publisher
            .unsubscribe(filters.iter().map(String::as_str));
        self.on_flushed();
        self.take_back_unanswered();
    }

    /// Puts the oldest message without an answer, and all that followed it, back at the head of the queue.
    fn take_back_unanswered(&mut self) {
        while let Some(answer) = self.sent.front_mut().and_then(|(_, sent)| sent.answer())
            && answer != Err(PublishError::Unanswered)
        {
            self.on_answer(answer);
        }
        if let Some((oldest, _)) = self.sent.front_mut() {
            oldest.hang_ups += 1;
        }
        for (unanswered, _) in self.sent.drain(..).rev() {
            match unanswered.hang_ups > MAX_HANG_UPS {
                true => unanswered.caller.tell(Err(PublishError::Unanswered.into())),
                false => self.waiting.push_front(unanswered),
            }
        }
    }
}
