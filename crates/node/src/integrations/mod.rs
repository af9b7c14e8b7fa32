//! Publishes the cluster's status for other MQTT software.
//!
//! This covers nodes of node-raft-over-mqtt 1.2.1, Home Assistant, and the retained topics of the leader and of
//! services. Consensus does not depend on any of them, so a failing integration does not disturb the node.

pub(crate) mod leader_topic;
pub(crate) mod mqtt_api;
pub(crate) mod service_topics;
pub(crate) mod withdraw;

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use integrations::{HomeAssistant, HomeView, Legacy, LegacyEffect, LegacyEvent, LegacyView};
use mqtt::Qos;
use raft::{Role, Time};
use replica::{ActiveNode, PresenceEvent, Publish, Replica};
use service_topics::ServicePublisher;
use status::{ClusterFacts, ServiceStatus, ServiceTopics};

use crate::brokers::links::Links;
use crate::clock;
use crate::handle::shared::Shared;
use crate::handle::status::{LegacyLed, LegacyStatus};
use crate::log::Log;

/// How often the active nodes are counted, at most: observers come and go by the thousand.
const LOOK_GAP: Duration = Duration::from_millis(500);

/// How often all nodes are polled for Home Assistant while nothing changes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// A node's services for MQTT clients outside its cluster.
pub(crate) struct Integrations {
    pub(crate) services: ServicePublisher,
    legacy: Option<Legacy>,
    home: Option<HomeAssistant>,
    /// Something happened that it has not seen yet.
    stale: bool,
    /// The active nodes have changed since it looked.
    look: bool,
    looked_at: Time,
    /// When to poll the nodes next, if this node speaks to Home Assistant.
    poll_at: Option<Time>,
    /// Home Assistant's next step waits for the end of a poll.
    awaits_poll: bool,
    told_withdrawn: bool,
}

impl Integrations {
    pub(crate) fn new(
        services: ServiceTopics,
        legacy: Option<Legacy>,
        home: Option<HomeAssistant>,
    ) -> Integrations {
        Integrations {
            services: ServicePublisher::new(services),
            legacy,
            home,
            stale: false,
            look: false,
            looked_at: Time(0),
            poll_at: None,
            awaits_poll: false,
            told_withdrawn: false,
        }
    }

    /// The filters to subscribe to, beside the node's own topics.
    pub(crate) fn subscriptions(&self) -> Vec<(String, Qos)> {
        let legacy = self.legacy.iter().flat_map(Legacy::subscriptions);
        let home = self.home.iter().flat_map(HomeAssistant::subscriptions);
        let topics = legacy.chain(home);
        topics.map(|topic| (topic, Qos::AtLeastOnce)).collect()
    }

    pub(crate) fn on_connected(&mut self) {
        self.stale = true;
        self.services.on_connected();
        if let Some(legacy) = &mut self.legacy {
            legacy.on_connected(clock::now());
        }
        if let Some(home) = &mut self.home {
            home.on_connected();
        }
    }

    pub(crate) fn on_disconnected(&mut self) {
        if let Some(legacy) = &mut self.legacy {
            legacy.on_disconnected();
        }
        if let Some(home) = &mut self.home {
            home.on_disconnected();
        }
    }

    /// Takes a message; false if it is the node's.
    pub(crate) fn on_message(&mut self, message: &mqtt::Incoming) -> bool {
        let mqtt::Incoming {
            topic,
            payload,
            retained,
            ..
        } = message;
        let now = clock::now();
        let legacy = self.legacy.as_mut();
        let home = self.home.as_mut();
        let taken = legacy.is_some_and(|l| l.on_message(topic, payload, *retained, now))
            || home.is_some_and(|h| h.on_message(topic, payload, *retained, now));
        self.stale |= taken;
        taken
    }

    /// The node is not what it was.
    pub(crate) fn on_node_changed(&mut self) {
        self.stale = true;
    }

    /// A node came, changed or went.
    pub(crate) fn on_presence(&mut self) {
        self.look = self.home.is_some();
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let services = self.services.next_deadline();
        self.own_deadline().into_iter().chain(services).min()
    }

    fn own_deadline(&self) -> Option<Time> {
        let legacy = self.legacy.as_ref().and_then(Legacy::next_deadline);
        let home = self.home.as_ref().and_then(HomeAssistant::next_deadline);
        let look = self.look.then(|| self.looked_at + LOOK_GAP);
        let home = [home, look, self.poll_at].into_iter().flatten();
        home.filter(|_| !self.awaits_poll).chain(legacy).min()
    }

    /// Does what is due. True if the legacy fleet may have changed.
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
        self.stale |= self.services.step(replica, links, is_stopping, now);
        let has_answers = self.awaits_poll && !replica.is_polling();
        let due = has_answers || self.own_deadline().is_some_and(|at| at <= now);
        if !std::mem::take(&mut self.stale) && !due {
            return false;
        }
        let publish = |topic: String, payload: Bytes, retain: bool| {
            if let Err(error) = links.publish(topic, &payload, Qos::AtLeastOnce, retain) {
                shared.count_rejection(format!("not published: {error}"));
            }
        };
        if self.home.as_ref().is_some_and(|home| !home.is_withdrawn()) {
            let speaks = match replica.role() {
                None | Some(Role::Learner) => false,
                Some(role) => role == Role::Leader || replica.leader().is_none(),
            };

            self.poll_at = speaks.then_some(now + POLL_INTERVAL);
            self.awaits_poll = speaks && !has_answers;
            inputs.extend(self.awaits_poll.then_some(replica::Input::Poll));
        } else {
            (self.poll_at, self.awaits_poll) = (None, false);
        }
        if let Some(home) = self.home.as_mut().filter(|_| !self.awaits_poll) {
            (self.look, self.looked_at) = (false, now);
            for Publish {
                topic,
                payload,
                retain,
            } in home.step(home_view(replica, links, self.services.services()), now)
            {
                publish(topic, payload, retain);
            }
            if home.is_withdrawn() && !std::mem::replace(&mut self.told_withdrawn, true) {
                log.info("the device was removed from Home Assistant: it is not announced again before this node is started anew");
            }
        }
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
                LegacyEffect::Publish { topic, payload } => publish(topic, payload, false),
                LegacyEffect::Event(event) => tell(event, log),
            }
        }
        true
    }

    /// The fleet's nodes that are there.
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

/// The cluster as Home Assistant is told of it.
fn home_view(replica: &Replica, links: &Links, services: Vec<ServiceStatus>) -> HomeView {
    let status = replica.status();
    let nodes = replica.active_nodes();
    let there = |voter: &&String| {
        nodes
            .iter()
            .any(|node| node.name.as_str() == voter.as_str())
    };
    let voters_online = status.voters.iter().filter(there).count();
    let mut facts = ClusterFacts::of_node(replica);
    facts.services = (!replica.is_witness()).then_some(services);
    let wall = clock::since_epoch();
    HomeView {
        verdict: facts.verdict(wall.unwrap_or_default().as_millis() as u64),
        votes: status.voters.contains(&status.node),
        leads: replica.role() == Some(Role::Leader),
        leader: replica.leader(),
        term: status.term,
        online: nodes.len(),
        voters_online,
        voters: status.voters,
        services: facts.services,
        encodes_dots: links
            .publishers()
            .any(|(_, publisher)| publisher.encodes_in_topics('.')),
    }
}

/// The wall clock at that time, to the second. A value already shown for about that time is kept.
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

fn tell(event: LegacyEvent, log: &Log) {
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
