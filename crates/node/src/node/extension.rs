//! The interface through which the crate `integrations` adds JSON requests, the mirror and Home Assistant to a node.
//!
//! An extension sees the events of the node's broker sessions, and is stepped after each step of the replica. It may read
//! the [`Replica`] and ask for a poll, but never steps it. It may also run tasks beside the node.

use std::any::Any;
use std::sync::Arc;

use mqtt::{DisconnectReason, Event, Incoming, Publisher};
use raft::Time;
use replica::{Input, Link, Name, Publish, Replica, Topics};
use status::ServiceStatus;
use tokio::sync::watch;

use crate::boxed::Boxed;
use crate::brokers::client_id::ClientId;
use crate::brokers::links::Links;
use crate::error::Result;
use crate::kv::Kv;
use crate::log::Log;
use crate::node::shared::Shared;
use crate::node::status::Status;

/// The settings of an extension, which a [`NodeBuilder`](crate::NodeBuilder) holds.
pub trait ExtensionSettings: Any + Send + Sync {
    /// Returns the flag of a setting that needs a broker, if one is set.
    fn needs_broker(&self) -> Option<&'static str>;

    /// Checks the settings, and creates the extension. A node does that again when it joins another cluster.
    fn create(&self, topics: &Topics, seed: u64) -> Result<Box<dyn Extension>>;
}

/// A part of a node that consensus does not depend on. Each method does nothing by default.
pub trait Extension: Send + Sync {
    /// Returns the topic filters that the node's sessions are to subscribe to.
    fn subscriptions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the tasks that are to run until the node ends.
    fn start(&mut self, _node: &NodeContext, _brokers: &[Broker<'_>]) -> Vec<Boxed<'static, ()>> {
        Vec::new()
    }

    /// Sees each event of a session before the node does, and returns it unless it is only for the extension.
    fn intercept(&mut self, _link: Link, event: Event) -> Option<Event> {
        Some(event)
    }

    /// Returns whether the extension may have caused this disconnect, and reports it itself.
    fn explains(&self, _link: Link, _reason: &DisconnectReason) -> bool {
        false
    }

    /// A session has come up.
    fn on_connected(&mut self) {}

    /// The last session has ended.
    fn on_disconnected(&mut self) {}

    /// Returns whether a message is for the extension, which is then stepped.
    fn on_message(&mut self, _message: &Incoming) -> bool {
        false
    }

    /// A node has arrived, changed or departed.
    fn on_presence(&mut self) {}

    /// Returns when the extension is to be stepped next.
    fn next_deadline(&self) -> Option<Time> {
        None
    }

    /// Returns whether the poll that the extension has asked for has ended.
    fn has_polled(&self, _replica: &Replica) -> bool {
        false
    }

    /// Acts on a deadline, a message, the end of a poll, or a change of the node or its services.
    fn step(&mut self, _node: &mut Step<'_>) {}
}

/// A node as the tasks of its extensions see it. It does not keep the node running.
#[derive(Clone, Debug)]
pub struct NodeContext {
    /// The node's name.
    pub name: Name,
    /// `<prefix>/<cluster>`.
    pub root: String,
    /// The replicated state.
    pub kv: Kv,
    /// The node's log.
    pub log: Log,
    /// The client id that the user has set.
    pub client_id: Option<ClientId>,
    /// Whether the user has limited the node to one session at each broker.
    pub one_session: bool,
    pub(crate) shared: Arc<Shared>,
}

impl NodeContext {
    /// Watches the node's status, which does not make the node compete for the lead.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    /// Counts a rejected message in the node's metrics.
    pub fn count_rejection(&self, kind: String) {
        self.shared.count_rejection(kind);
    }

    /// Announces the number of brokers that are being tested for whether they allow a second session.
    pub fn try_sessions(&self, brokers: usize) {
        self.shared.try_sessions(brokers);
    }

    /// Reports the result of one such test.
    pub fn tried_session(&self, is_refused: bool) {
        self.shared.tried_session(is_refused);
    }
}

/// A node's session with one broker.
#[derive(Debug)]
pub struct Broker<'a> {
    /// The broker's number among the node's.
    pub link: Link,
    /// Publishes and subscribes in the session.
    pub publisher: &'a Publisher,
    /// The options for a further session with this broker.
    pub options: &'a mqtt::Options,
    /// A random prefix for the client id of a further session.
    pub random_id: String,
}

/// A node during one [`Extension::step`].
#[expect(missing_debug_implementations, reason = "it only borrows the node")]
pub struct Step<'a> {
    /// The node's state.
    pub replica: &'a Replica,
    /// The node's log.
    pub log: &'a Log,
    /// The time of this step.
    pub now: Time,
    pub(crate) services: &'a status::ServiceTopics,
    pub(crate) inputs: &'a mut Vec<Input>,
    pub(crate) links: &'a Links,
    pub(crate) shared: &'a Shared,
}

impl Step<'_> {
    /// Returns the services in a voter's copy of the state.
    pub fn services(&self) -> Vec<ServiceStatus> {
        self.services.services().cloned().collect()
    }

    /// Asks all nodes for their status.
    pub fn poll(&mut self) {
        self.inputs.push(Input::Poll);
    }

    /// Returns whether any broker needs the dots in topics to be encoded.
    pub fn encodes_dots(&self) -> bool {
        let mut publishers = self.links.publishers();
        publishers.any(|(_, publisher)| publisher.encodes_in_topics('.'))
    }

    /// Publishes at QoS 1 to all brokers. A failure is only counted.
    pub fn publish(&self, message: Publish) {
        let Publish {
            topic,
            payload,
            retain,
        } = message;
        if let Err(error) = self
            .links
            .publish(topic, &payload, mqtt::Qos::AtLeastOnce, retain)
        {
            self.shared
                .count_rejection(format!("not published: {error}"));
        }
    }
}
