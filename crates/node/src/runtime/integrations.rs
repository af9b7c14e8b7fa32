//! Drives the parts of a node that serve other MQTT software: the topics of services, the nodes of node-raft-over-mqtt
//! 1.2.1, and the [extensions](crate::node::extension). Consensus does not depend on any of them.

use std::time::{Duration, SystemTime};

use mqtt::{DisconnectReason, Event, Qos};
use raft::{Role, Time};
use replica::{ActiveNode, Link, PresenceEvent, Publish, Replica};
use status::ServiceTopics;

use crate::brokers::links::Links;
use crate::clock;
use crate::legacy::{Legacy, LegacyEffect, LegacyEvent, LegacyView};
use crate::log::Log;
use crate::node::extension::{Extension, Step};
use crate::node::shared::Shared;
use crate::node::status::{LegacyLed, LegacyStatus};
use crate::runtime::service_topics::ServicePublisher;

pub(crate) struct Integrations {
    pub(crate) services: ServicePublisher,
    pub(crate) extensions: Vec<Box<dyn Extension>>,
    legacy: Option<Legacy>,
    /// Whether something has happened since the last step.
    has_news: bool,
}

impl Integrations {
    pub(crate) fn new(
        services: ServiceTopics,
        legacy: Option<Legacy>,
        extensions: Vec<Box<dyn Extension>>,
    ) -> Integrations {
        Integrations {
            services: ServicePublisher::new(services),
            extensions,
            legacy,
            has_news: false,
        }
    }

    /// Returns the filters to subscribe to, beside the node's own topics.
    pub(crate) fn subscriptions(&self) -> Vec<(String, Qos)> {
        let legacy = self.legacy.iter().flat_map(Legacy::subscriptions);
        let topics = legacy.chain(self.extensions.iter().flat_map(|it| it.subscriptions()));
        topics.map(|topic| (topic, Qos::AtLeastOnce)).collect()
    }

    /// Returns the event, unless it is only for an extension.
    pub(crate) fn intercept(&mut self, link: Link, event: Event) -> Option<Event> {
        let mut extensions = self.extensions.iter_mut();
        extensions.try_fold(event, |event, it| it.intercept(link, event))
    }

    /// Returns whether an extension reports this disconnect.
    pub(crate) fn explains(&self, link: Link, reason: &DisconnectReason) -> bool {
        self.extensions.iter().any(|it| it.explains(link, reason))
    }

    pub(crate) fn on_connected(&mut self) {
        self.has_news = true;
        self.services.on_connected();
        if let Some(legacy) = &mut self.legacy {
            legacy.on_connected(clock::now());
        }
        self.extensions.iter_mut().for_each(|it| it.on_connected());
    }

    pub(crate) fn on_disconnected(&mut self) {
        if let Some(legacy) = &mut self.legacy {
            legacy.on_disconnected();
        }
        self.extensions
            .iter_mut()
            .for_each(|it| it.on_disconnected());
    }

    /// Returns whether the message was for an integration.
    pub(crate) fn on_message(&mut self, message: &mqtt::Incoming) -> bool {
        let (topic, payload, now) = (&message.topic, &message.payload, clock::now());
        let legacy = self.legacy.as_mut();
        let is_taken = legacy
            .is_some_and(|it| it.on_message(topic, payload, message.retained, now))
            || self.extensions.iter_mut().any(|it| it.on_message(message));
        self.has_news |= is_taken;
        is_taken
    }

    /// The node's role, leader or trouble has changed.
    pub(crate) fn on_node_changed(&mut self) {
        self.has_news = true;
    }

    /// A node has arrived, changed or departed.
    pub(crate) fn on_presence(&mut self) {
        self.extensions.iter_mut().for_each(|it| it.on_presence());
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let services = self.services.next_deadline();
        self.step_deadline().into_iter().chain(services).min()
    }

    fn step_deadline(&self) -> Option<Time> {
        let legacy = self.legacy.as_ref().and_then(Legacy::next_deadline);
        let extensions = self.extensions.iter().filter_map(|it| it.next_deadline());
        extensions.chain(legacy).min()
    }

    /// Does what is due, and returns whether the nodes of 1.2.1 may have changed.
    pub(crate) fn step(
        &mut self,
        replica: &Replica,
        inputs: &mut Vec<replica::Input>,
        links: &Links,
        shared: &Shared,
        log: &Log,
        is_stopping: bool,
    ) -> bool {
        let now = clock::now();
        self.has_news |= self.services.step(replica, links, is_stopping, now);
        let is_due = self.extensions.iter().any(|it| it.has_polled(replica))
            || self.step_deadline().is_some_and(|at| at <= now);
        if !std::mem::take(&mut self.has_news) && !is_due {
            return false;
        }
        let services = &self.services.topics;
        let mut node = Step {
            replica,
            log,
            now,
            services,
            inputs,
            links,
            shared,
        };
        self.extensions.iter_mut().for_each(|it| it.step(&mut node));
        let Some(legacy) = &mut self.legacy else {
            return false;
        };
        let view = LegacyView {
            formed: replica.role().is_some(),
            leader: replica.leader(),
            leads: replica.role() == Some(Role::Leader),
        };
        for effect in legacy.step(view, now) {
            match effect {
                LegacyEffect::Publish { topic, payload } => node.publish(Publish {
                    topic,
                    payload,
                    retain: false,
                }),
                LegacyEffect::Event(event) => log_event(event, log),
            }
        }
        true
    }

    /// Returns the nodes of 1.2.1 that are online.
    pub(crate) fn active_nodes(&self) -> impl Iterator<Item = ActiveNode> {
        self.legacy.iter().flat_map(Legacy::active_nodes)
    }

    pub(crate) fn legacy_status(&self, shown: Option<&LegacyStatus>) -> Option<LegacyStatus> {
        let legacy = self.legacy.as_ref()?;
        let leader = legacy.leader().map(|led| LegacyLed {
            node: led.node.clone(),
            heard_at: wall_clock(led.heard_at, shown),
        });
        Some(LegacyStatus {
            nodes: legacy.nodes().len(),
            follows: !legacy.is_unruly(),
            leader,
        })
    }
}

/// Converts a time to the wall clock, in whole seconds. It keeps the value in `shown` if that is within a second.
fn wall_clock(at: Time, shown: Option<&LegacyStatus>) -> SystemTime {
    let ago = clock::now().since(at);
    let then = clock::wall()
        .checked_sub(ago)
        .unwrap_or(SystemTime::UNIX_EPOCH);
    let since = then
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let then = SystemTime::UNIX_EPOCH + Duration::from_secs(since.as_secs());
    let near = |shown: &SystemTime| {
        let apart = then
            .duration_since(*shown)
            .or_else(|_| shown.duration_since(then));
        apart.is_ok_and(|apart| apart <= Duration::from_secs(1))
    };
    let shown = shown.and_then(|status| status.leader.as_ref());
    shown.map(|led| led.heard_at).filter(near).unwrap_or(then)
}

fn log_event(event: LegacyEvent, log: &Log) {
    match event {
        LegacyEvent::Presence(change) => {
            match &change {
                PresenceEvent::Arrived(node) => tracing::debug!("legacy node {} is there", node.name),
                PresenceEvent::Departed(node) => tracing::debug!("legacy node {} is gone", node.name),
                PresenceEvent::Changed(_) => {}
            }
        }
        LegacyEvent::Led(node) => log.warn(&format!(
            "the legacy node {node:?} leads its fleet: it did not hear this cluster for 8 s; it is told to follow"
        )),
        LegacyEvent::Stood(node) => log.info(&format!(
            "the legacy node {node:?} asks its fleet for votes; it is told to follow"
        )),
        LegacyEvent::Follows => log.info("the legacy fleet follows"),
        LegacyEvent::AbsurdTerm => log.warn(
            "a legacy node announced an impossible term; the fleet is kept without terms from now on",
        ),
        LegacyEvent::Rival(cluster) => log.warn(&format!(
            "the cluster {cluster} keeps the same legacy fleet: give the legacy prefix to one cluster only"
        )),
    }
}
