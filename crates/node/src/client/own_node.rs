//! A client's sessions: with its brokers, with nodes whose addresses it was given, and with a node on its own machine that
//! has direct paths. The last needs no setting, and keeps the client working while the broker is away.

use std::time::Duration;

use mqtt::direct::{BROKER_WAIT, is_listening};
use mqtt::{Qos, SessionSetup};
use replica::{ClientPlan, KeyRing, Link, LinkSession};

use crate::brokers::client_id::ClientId;
use crate::brokers::connection::Mqtt;
use crate::brokers::links::Links;
use crate::brokers::setup::subscriptions;
use crate::direct::pass::{SharedKeys, local_names};
use crate::error::Result;

/// A client's way to the node on its machine.
pub(super) struct OwnNode {
    keys: SharedKeys,
    plan: ClientPlan,
    names: Vec<String>,
    /// The options for the session, until it is started.
    unused: Option<mqtt::Options>,
}

impl OwnNode {
    /// Starts all sessions of a client.
    pub(super) fn connect(
        mqtt: Mqtt,
        plan: ClientPlan,
        root: &str,
        ring: KeyRing,
    ) -> Result<(Links, OwnNode)> {
        let (keys, names) = (SharedKeys::new(ring), local_names(&mqtt, root));
        let unused = Some(mqtt.first().to_node(keys.pass(root), names.clone()));
        let mut all = mqtt.clone().heard_on(&plan.own_topic()).without_nodes();
        // Each node passes a client's messages on, so a few of many are enough.
        let nodes = mqtt
            .nodes()
            .take(Link::MAX.saturating_sub(all.brokers.len()));
        all.brokers
            .extend(nodes.map(|node| node.to_node(keys.pass(root), Vec::new())));
        let mut links = Links::connect(all, setup(plan.clone(), mqtt.client_id.clone()))?;
        let mut own = OwnNode {
            keys,
            plan,
            names,
            unused,
        };
        own.look(&mut links);
        Ok((links, own))
    }

    /// Starts the session if a node is there by now. A client of a cluster without direct paths never has one.
    pub(super) fn look(&mut self, links: &mut Links) {
        let is_there = |_: &mut _| self.names.iter().any(|name| is_listening(name));
        if let Some(options) = self.unused.take_if(is_there)
            && let Err(error) = links.add(Link::DIRECT, options, setup(self.plan.clone(), None))
        {
            tracing::debug!("no session with this machine's node: {error}");
        }
    }

    pub(super) fn is_found(&self) -> bool {
        self.unused.is_none()
    }

    pub(super) fn set_keys(&self, ring: KeyRing) {
        self.keys.set(ring);
    }
}

/// How long the broker is worth waiting for, if this message of a node says so.
pub(super) fn broker_wait(message: &mqtt::Incoming) -> Option<Duration> {
    let millis = u32::from_be_bytes(*message.payload.first_chunk()?);
    (message.topic == BROKER_WAIT).then(|| Duration::from_millis(millis.into()))
}

fn setup(
    plan: ClientPlan,
    id: Option<ClientId>,
) -> impl Fn(LinkSession) -> SessionSetup + Clone + Send {
    move |session| {
        let id = match &id {
            Some(id) => id.of(session.link),
            None => plan.client_id(session),
        };
        SessionSetup::without_will(
            id,
            subscriptions(&[plan.subscription(), plan.leader_topic()], Qos::AtMostOnce),
        )
    }
}
