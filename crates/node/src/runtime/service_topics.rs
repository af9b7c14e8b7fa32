//! Gives [`ServiceTopics`] the node's state, and publishes its messages at the brokers that allow them.
//!
//! An access list may be older than these topics, and some brokers end the session for a forbidden message. So each
//! voter tries its right once, as soon as there is a service: otherwise each new leader would lose its session in turn.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Answer, Delivery, DisconnectReason, Properties, PublishError, Publisher};
use raft::{Role, Time};
use replica::{Link, Replica};
use status::{Knowledge, ServiceKeys, ServiceMessage, ServiceTopics};

use crate::brokers::forbidden_topics::{ForbiddenTopics, may_be_for_a_message};
use crate::brokers::links::Links;
use crate::clock;

/// How often the services are read from a state that keeps changing, at most.
const READ_GAP: Duration = Duration::from_millis(250);

/// How long after a refusal the right is tried again, and how soon after one the end of the session belongs to it.
const RETRY: Duration = Duration::from_secs(20);

pub(crate) struct ServicePublisher {
    pub(super) topics: ServiceTopics,
    brokers: [Broker; Link::MAX],
    /// The revision at which the services were read.
    revision: u64,
    read_at: Time,
    /// The state has changed since.
    is_behind: bool,
}

#[derive(Default)]
struct Broker {
    right: Right,
    /// For an access list that allows some services only.
    forbidden: ForbiddenTopics,
}

/// The node's right to publish below `services/`.
#[derive(Default)]
enum Right {
    #[default]
    Untried,
    Asked(Delivery),
    Granted,
    /// The broker said so at this time, and kept the session. Its access list may be mended.
    Refused(Time),
    /// The broker ends the session.
    Denied,
}

impl ServicePublisher {
    pub(crate) fn new(topics: ServiceTopics) -> ServicePublisher {
        ServicePublisher {
            topics,
            brokers: Default::default(),
            revision: 0,
            read_at: Time(0),
            is_behind: false,
        }
    }

    pub(super) fn on_connected(&mut self) {
        self.topics.on_connected();
    }

    /// Handles a disconnect, and returns the topic that the broker has turned out to forbid, if any.
    pub(crate) fn on_disconnected(
        &mut self,
        link: Link,
        reason: &DisconnectReason,
    ) -> Option<Arc<str>> {
        let broker = &mut self.brokers[link.place()];
        let forbidden = broker.forbidden.on_disconnected(reason);
        broker.take_answer();
        if matches!(broker.right, Right::Refused(at) if clock::now() < at + RETRY)
            && may_be_for_a_message(reason)
        {
            broker.right = Right::Denied;
        }
        if !matches!(broker.right, Right::Asked(_)) {
            return forbidden;
        }
        if !may_be_for_a_message(reason) {
            broker.right = Right::Untried;
            return None;
        }
        broker.right = Right::Denied;
        Some(self.topics.filter().into())
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        let read = self.is_behind.then_some(self.read_at);
        read.into_iter().chain(self.topics.next_deadline()).min()
    }

    /// Does what is due. Returns whether the services have changed.
    pub(super) fn step(
        &mut self,
        replica: &Replica,
        links: &Links,
        is_stopping: bool,
        now: Time,
    ) -> bool {
        let votes = replica.role() != Some(Role::Learner);
        let revision = replica.store().revision();
        self.is_behind = votes && revision != self.revision;
        let mut has_changed = false;
        if self.is_behind && self.read_at <= now {
            (self.revision, self.read_at, self.is_behind) = (revision, now + READ_GAP, false);
            has_changed = self
                .topics
                .set_services(ServiceKeys::of(replica.store()).statuses());
        }
        if self.topics.is_idle() {
            return has_changed;
        }
        let is_only_leader = replica
            .lease()
            .is_some_and(|lease| lease.from <= now && now < lease.until);
        let has_other_leader = replica
            .leader()
            .is_some_and(|leader| leader != *replica.name());
        let knowledge = match (is_stopping, is_only_leader) {
            _ if !votes || has_other_leader => Knowledge::Deferred,
            (true, _) => Knowledge::Ending,
            (false, true) => Knowledge::Certain,
            (false, false) => Knowledge::Lost,
        };
        let wall = crate::clock::since_epoch().unwrap_or_default();
        let messages = self
            .topics
            .step(knowledge, replica.campaign_timeout(), now, wall);
        for (link, publisher) in links.publishers() {
            let broker = &mut self.brokers[link.place()];
            if matches!(broker.right, Right::Refused(at) if at + RETRY <= now) {
                broker.right = Right::Untried;
            }
            if matches!(broker.right, Right::Untried) && publisher.epoch().is_some() {
                let probe =
                    publisher.publish_acknowledged(self.topics.probe_topic(), Bytes::new(), false);
                broker.right = probe.map_or(Right::Untried, Right::Asked);
            }
            broker.take_answer();
            for message in &messages {
                broker.publish(publisher, message);
            }
        }
        has_changed
    }
}

impl Broker {
    fn take_answer(&mut self) {
        let Right::Asked(delivery) = &mut self.right else {
            return;
        };
        match delivery.answer() {
            Some(Ok(())) => self.right = Right::Granted,
            Some(Err(PublishError::Refused { .. })) => {
                // A quota costs single messages, which are sent again.
                self.right = match delivery.refusal().is_some_and(Answer::is_forbidden) {
                    true => Right::Refused(clock::now()),
                    false => Right::Granted,
                };
            }
            // The reason of the session's end decides.
            Some(Err(_)) | None => {}
        }
    }

    /// The session sends a leader's message again that the broker refuses. Any other that is lost is made up for by the
    /// next renewal, or the next session.
    fn publish(&mut self, publisher: &Publisher, message: &ServiceMessage) {
        if matches!(
            self.right,
            Right::Untried | Right::Refused(_) | Right::Denied
        ) {
            return;
        }
        let properties = Properties {
            expiry_seconds: u32::try_from(message.expiry.as_secs()).ok(),
            ..Properties::default()
        };
        let (topic, payload) = (message.topic.as_str().into(), message.payload.clone());
        let _ = self
            .forbidden
            .publish(publisher, &topic, payload, true, properties);
    }
}
