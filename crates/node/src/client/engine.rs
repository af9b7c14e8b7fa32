//! The sessions with the brokers, and the pure client of the `replica` crate in them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqtt::{DisconnectReason, Qos};
use replica::{
    ClientEffect, ClientEvent, ClientInput, ClusterId, Done, KeyRing, Link, Name, Publish, Topics,
};
use tokio::sync::watch;

use super::own_node::{self, OwnNode};
use crate::brokers::connection::Mqtt;
use crate::brokers::links::{Links, Reached};
use crate::brokers::setup::random;
use crate::clock;
use crate::error::{Error, Result};
use crate::kv::commit_time::CommitTime;
use crate::kv::renewals::Renewals;
use crate::timeout::{Timeout, deadline_in};

/// How long the farewell may take after the time is up: a broker that answers needs a part of it.
const GOODBYE: Duration = Duration::from_millis(100);

/// How many messages that have arrived are taken in one step.
const MESSAGES: usize = 64;

/// The client's view of its brokers and its cluster, for every handle to read.
#[derive(Clone, Debug, Default)]
pub(super) struct Contact {
    /// Whether there is a session with any broker.
    pub(super) connected: bool,
    /// The client goes through a node that has no session.
    pub(super) is_node_cut_off: bool,
    /// Why the last session with a broker ended.
    pub(super) last_disconnect: Option<DisconnectReason>,
    pub(super) leader: Option<Name>,
    pub(super) cluster_id: Option<ClusterId>,
    /// A frame of some node has come, perhaps only its challenge.
    pub(super) has_heard_a_node: bool,
    /// The voters that nodes wait for, by node, while the cluster is not formed.
    pub(super) not_formed: BTreeMap<String, Vec<String>>,
    /// The last answer of each node to a status request.
    pub(super) nodes: BTreeMap<String, replica::NodeFacts>,
    /// The prospects in those answers.
    pub(super) prospects: BTreeMap<String, replica::Prospects>,
    /// The consumers in those answers.
    pub(super) consumers: BTreeMap<String, Vec<replica::ConsumerStatus>>,
}

/// The values that a client's task keeps current for its handles. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Observed {
    pub(super) contact: watch::Sender<Contact>,
    pub(super) commit_time: CommitTime,
    pub(super) renewals: Renewals,
    /// How often the client has moved to another cluster or history.
    pub(super) clusters_left: Arc<AtomicU64>,
}

/// The brokers and the cluster of a client.
pub(super) struct Target {
    pub(super) mqtt: Mqtt,
    pub(super) prefix: String,
    pub(super) cluster: Name,
    pub(super) ring: KeyRing,
    pub(super) timeout: Timeout,
}

pub(super) struct Engine {
    client: replica::Client,
    links: Links,
    own_node: OwnNode,
    reached: Reached,
    pub(super) timeout: Timeout,
    commit_time: CommitTime,
    renewals: Renewals,
    pub(super) clusters_left: Arc<AtomicU64>,
    /// The round trip between voters, as the cluster's lease last told it.
    agreed_round_trip: Duration,
    /// The limit on packets that the client knows of.
    told_limit: Option<usize>,
    contact: watch::Sender<Contact>,
}

impl Engine {
    /// Connects, and waits for the first session.
    ///
    /// # Errors
    /// When something was given that cannot work, or no session came up in time.
    pub(super) async fn connect(target: Target, observed: Observed) -> Result<Engine> {
        let timeout = target.timeout;
        let mut engine = Engine::start(target, observed)?;
        engine.await_session().await?;
        engine.timeout = timeout.fitted_to(engine.links.round_trip().unwrap_or_default());
        Ok(engine)
    }

    /// Begins to connect.
    pub(super) fn start(target: Target, observed: Observed) -> Result<Engine> {
        let Target {
            mqtt,
            prefix,
            cluster,
            ring,
            timeout,
        } = target;
        let topics = Topics::new(&prefix, &cluster)?;
        let client =
            replica::Client::new(&prefix, &cluster, ring.clone(), random()?, clock::now())?;
        let mqtt = mqtt.with_patience(timeout);
        let (links, own_node) = OwnNode::connect(mqtt, client.plan(), topics.root(), ring)?;
        Ok(Engine {
            client,
            links,
            own_node,
            reached: Reached::default(),
            timeout,
            commit_time: observed.commit_time,
            renewals: observed.renewals,
            clusters_left: observed.clusters_left,
            agreed_round_trip: Duration::ZERO,
            told_limit: None,
            contact: observed.contact,
        })
    }

    /// Waits for a session with a broker. One with this machine's node is enough once the brokers have failed, or have
    /// taken longer than that node expects.
    async fn await_session(&mut self) -> Result<()> {
        let brokers = self
            .links
            .publishers()
            .filter(|(link, _)| !link.is_direct())
            .count();
        let mut deadline = deadline_in(self.timeout.left());
        let mut awaits_own_node = self.own_node.is_found();
        let mut last = None;
        loop {
            match tokio::time::timeout_at(deadline, self.links.next()).await {
                Ok(Some((link, mqtt::Event::Connected { .. }))) => {
                    self.reached.connected(link);
                    if !link.is_direct() {
                        break;
                    }
                }
                Ok(Some((Link::DIRECT, mqtt::Event::Message(message)))) => {
                    if let Some(wait) = own_node::broker_wait(&message) {
                        deadline = deadline.min(deadline_in(wait.min(self.timeout.left() / 2)));
                    }
                }
                Ok(Some((Link::DIRECT, mqtt::Event::Disconnected { .. }))) => {
                    self.reached.disconnected(Link::DIRECT, false);
                    awaits_own_node = false;
                }
                Ok(Some((link, mqtt::Event::Disconnected { reason, .. }))) => {
                    self.reached.disconnected(link, reason.is_permanent());
                    self.own_node.look(&mut self.links);
                    last = Some(reason);
                }
                Ok(Some(_)) => {}
                Ok(None) => return Err(Error::Closed),
                Err(_) if !self.reached.is_empty() => break,
                Err(_) => return Err(last.unwrap_or_else(|| self.timeout.no_session()).into()),
            }
            if last.is_some() && !self.reached.is_empty() {
                break;
            }
            if let Some(reason) =
                last.take_if(|_| !awaits_own_node && self.reached.is_hopeless(brokers))
            {
                return Err(reason.into());
            }
        }
        self.contact.send_modify(|contact| contact.connected = true);
        let limit = self.new_limit();
        self.step(limit.into_iter().chain([ClientInput::Connected]));
        Ok(())
    }

    /// Sets the keys with which the client logs in to this machine's node.
    pub(super) fn set_login_keys(&mut self, ring: KeyRing) {
        self.own_node.set_keys(ring);
    }

    pub(super) fn expect_cluster(&mut self, id: ClusterId) {
        self.client.expect_cluster(id);
    }

    /// Waits for something to happen, and returns the inputs for the next step. Safe to cancel.
    ///
    /// # Errors
    /// When a session was given up.
    pub(super) async fn next_inputs(&mut self) -> Result<Vec<ClientInput>> {
        let wake_at = self.client.next_deadline();
        let timer = clock::wait_until(wake_at);
        let input = tokio::select! {
            event = self.links.next() => match event {
                None => return Err(Error::Closed),
                Some((link, event)) => self.input(link, event),
            },
            () = timer => ClientInput::Tick,
        };
        let mut inputs = vec![input];
        while inputs.len() < MESSAGES
            && let Some((link, event)) = self.links.try_next()
        {
            inputs.push(self.input(link, event));
        }
        let limit = self.new_limit();
        Ok(limit.into_iter().chain(inputs).collect())
    }

    /// Steps the client, publishes what it says, and returns what else is to be done.
    pub(super) fn step(
        &mut self,
        inputs: impl IntoIterator<Item = ClientInput>,
    ) -> Vec<ClientEffect> {
        let mut effects = self.client.step(inputs, clock::now());
        self.measure(&effects);
        effects.retain(|effect| match effect {
            ClientEffect::Publish(publish) => {
                self.publish(publish);
                false
            }
            ClientEffect::Event(event) => !self.note(event),
            ClientEffect::Done { .. } | ClientEffect::Watched { .. } => true,
        });
        if self.contact.borrow().leader.as_ref() != self.client.leader()
            || self.contact.borrow().cluster_id != self.client.cluster_id()
        {
            let known = (self.client.leader().cloned(), self.client.cluster_id());
            self.contact
                .send_modify(|contact| (contact.leader, contact.cluster_id) = known);
        }
        effects
    }

    /// The nodes may be much farther from the broker than this client, which only their answers show.
    fn measure(&mut self, effects: &[ClientEffect]) {
        for effect in effects {
            if let ClientEffect::Done {
                result: Ok(Done::Members(members, source)),
                ..
            } = effect
            {
                let agreed = raft::AgreedSettings::new(members.settings, *source);
                self.agreed_round_trip = agreed.round_trip();
            }
        }
        let broker = self.links.round_trip().unwrap_or_default();
        self.renewals.schedule().gatherings = self.client.gatherings();
        self.commit_time.set(self.agreed_round_trip.max(2 * broker));
        if !self.contact.borrow().has_heard_a_node && self.client.has_heard_a_node() {
            self.contact
                .send_modify(|contact| contact.has_heard_a_node = true);
        }
    }

    fn publish(&self, publish: &Publish) {
        let Publish {
            topic,
            payload,
            retain,
        } = publish;
        // What is lost is asked for again.
        let _ = self
            .links
            .publish(topic.as_str(), payload, Qos::AtMostOnce, *retain);
    }

    /// Takes an event that answers no question; false for the others.
    fn note(&self, event: &ClientEvent) -> bool {
        match event {
            ClientEvent::NotFormed { node, missing } => {
                let (node, missing) = (node.to_string(), missing.clone());
                self.contact
                    .send_modify(|contact| drop(contact.not_formed.insert(node, missing)));
                true
            }
            ClientEvent::Facts(facts, consumers, prospects) => {
                // Nothing waits for these: the status that follows wakes the caller.
                self.contact.send_if_modified(|contact| {
                    contact
                        .nodes
                        .insert(facts.status.node.clone(), (**facts).clone());
                    contact
                        .consumers
                        .insert(facts.status.node.clone(), consumers.clone());
                    contact
                        .prospects
                        .insert(facts.status.node.clone(), (**prospects).clone());
                    false
                });
                true
            }
            ClientEvent::NewHistory => {
                self.clusters_left.fetch_add(1, Ordering::Relaxed);
                true
            }
            ClientEvent::Refused { topic, reason } => {
                tracing::debug!("ignored a message on {topic}: {reason}");
                true
            }
            ClientEvent::Status(_)
            | ClientEvent::Stale { .. }
            | ClientEvent::Save { .. }
            | ClientEvent::Chunk { .. } => false,
        }
    }

    /// A leader has answered: the cluster is formed.
    pub(super) fn is_formed(&self) {
        self.contact.send_if_modified(|contact| {
            let was_not = !contact.not_formed.is_empty();
            contact.not_formed.clear();
            was_not
        });
    }

    /// The brokers' packet limit, if the client has not been given it yet.
    fn new_limit(&mut self) -> Option<ClientInput> {
        let limit = self.links.max_packet();
        let is_new = limit != self.told_limit;
        self.told_limit = limit;
        limit.filter(|_| is_new).map(ClientInput::PacketLimit)
    }

    /// Turns an event into the client's input: the client is connected while any session is up.
    fn input(&mut self, link: Link, event: mqtt::Event) -> ClientInput {
        match event {
            mqtt::Event::Connected { .. } => {
                self.contact.send_modify(|contact| contact.connected = true);
                match self.reached.connected(link) {
                    true => ClientInput::Connected,
                    // Nodes that only this session reaches have missed any status request so far.
                    false => ClientInput::AskStatus,
                }
            }
            mqtt::Event::Message(message) if own_node::broker_wait(&message).is_some() => {
                ClientInput::Tick
            }
            mqtt::Event::Message(message) => ClientInput::Received {
                topic: message.topic,
                payload: message.payload,
            },
            mqtt::Event::Disconnected { reason, .. } => {
                let ended = self.reached.disconnected(link, reason.is_permanent());
                let connected = !self.reached.is_empty();
                self.own_node.look(&mut self.links);
                self.contact.send_modify(|contact| {
                    contact.connected = connected;
                    // The user has named the broker, and is to hear of that.
                    if !link.is_direct() {
                        contact.last_disconnect = Some(reason);
                    }
                });
                match ended && !connected {
                    true => ClientInput::Disconnected,
                    false => ClientInput::Tick,
                }
            }
            _ => ClientInput::Tick,
        }
    }

    /// Ends the sessions.
    pub(super) async fn close(mut self) {
        if !self.reached.is_empty() {
            self.step([ClientInput::Leave]);
        }
        let goodbye = self.links.disconnect();
        match self.timeout.is_overall() {
            true => {
                let left = self.timeout.left().max(GOODBYE);
                let _ = tokio::time::timeout(left, goodbye).await;
            }
            false => goodbye.await,
        }
    }
}
