//! Attaches JSON requests and the mirror to a node: one [`MqttApi`] task for each broker.

use std::sync::{Arc, Mutex};

use integration_rules::{Copies, WriteAccess};
use mqtt::{DisconnectReason, Event};
use raft_over_mqtt::__private::{Boxed, Broker, Extension, ExtensionSettings, NodeContext, boxed};
use raft_over_mqtt::Result;
use replica::{Link, Topics};

use super::MqttApi;
use super::own_session::OwnSession;

#[derive(Clone, Default)]
pub(crate) struct ApiSettings {
    /// The rights of requests, or `None` if requests are off.
    pub(crate) access: Option<WriteAccess>,
    /// The prefixes of the mirrored keys.
    pub(crate) prefixes: Vec<String>,
    /// Whether to test for a second session even without requests and a mirror.
    pub(crate) opens_sessions: bool,
}

impl ExtensionSettings for ApiSettings {
    fn needs_broker(&self) -> Option<&'static str> {
        let requests = self.access.is_some().then_some("--requests");
        requests.or((!self.prefixes.is_empty()).then_some("--mirror"))
    }

    fn create(&self, _: &Topics, _: u64) -> Result<Box<dyn Extension>> {
        Ok(Box::new(ApiExtension {
            settings: self.clone(),
            sessions: Vec::new(),
        }))
    }
}

struct ApiExtension {
    settings: ApiSettings,
    /// The node's session with each broker, which carries requests and the mirror if the broker allows no other.
    sessions: Vec<Arc<OwnSession>>,
}

impl Extension for ApiExtension {
    fn start(&mut self, node: &NodeContext, brokers: &[Broker<'_>]) -> Vec<Boxed<'static, ()>> {
        if self.settings.needs_broker().is_none() && !self.settings.opens_sessions {
            return Vec::new();
        }
        node.try_sessions(brokers.len());
        let copies = (brokers.len() > 1).then(Arc::<Mutex<Copies>>::default);
        let start = |broker: &Broker<'_>| {
            let own = OwnSession::new(
                broker.publisher,
                &node.root,
                node.one_session,
                node.log.clone(),
            );
            let own = Arc::new(own);
            self.sessions.push(Arc::clone(&own));
            let api = MqttApi {
                access: self.settings.access.clone(),
                prefixes: self.settings.prefixes.clone(),
                options: broker.options.clone(),
                link: broker.link,
                copies: copies.clone(),
                own,
                forbidden: Arc::default(),
                drawn_id: broker.random_id.clone(),
                node: node.clone(),
            };
            boxed(api.run())
        };
        brokers.iter().map(start).collect()
    }

    fn intercept(&mut self, link: Link, event: Event) -> Option<Event> {
        match self.sessions.get(link.place()) {
            Some(session) => session.take(event),
            None => Some(event),
        }
    }

    fn explains(&self, link: Link, reason: &DisconnectReason) -> bool {
        let session = self.sessions.get(link.place());
        session.is_some_and(|session| session.is_excused(reason))
    }
}
