//! The parameters of the MQTT sessions of a node or an observer.

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Publish};
use protocol::channel::keys::{Incarnation, KeyRing};
use protocol::channel::link::{Link, LinkSession};
use protocol::channel::speaker::Speaker;
use protocol::name::Name;
use protocol::topic::Topics;
use raft::NodeKey;

use crate::presence::Status;

/// The client id, Last Will and subscriptions of a new session with a broker.
#[derive(Clone, Debug)]
pub struct SessionPlan {
    name: Name,
    key: NodeKey,
    incarnation: Incarnation,
    topics: Topics,
    ring: KeyRing,
    is_ephemeral: bool,
}

impl SessionPlan {
    pub(crate) fn of(endpoint: &Endpoint) -> SessionPlan {
        let Endpoint {
            name,
            key,
            incarnation,
            topics,
            ring,
            ..
        } = endpoint;
        SessionPlan {
            name: name.clone(),
            key: *key,
            incarnation: *incarnation,
            topics: topics.clone(),
            ring: ring.clone(),
            is_ephemeral: false,
        }
    }

    pub(crate) fn ephemeral(self, is_ephemeral: bool) -> SessionPlan {
        SessionPlan {
            is_ephemeral,
            ..self
        }
    }

    /// The MQTT client id: no two sessions share one, so that no broker ever takes a session
    /// over (a takeover can suppress a will).
    pub fn client_id(&self, session: LinkSession) -> String {
        let incarnation = self.incarnation.to_string();
        let LinkSession { link, epoch } = session;
        match link {
            Link::FIRST => format!("{}-{}-{epoch}", self.name, &incarnation[..8]),
            // Two brokers of the list may be one.
            link => format!("{}-{}-{link}-{epoch}", self.name, &incarnation[..8]),
        }
    }

    /// The Last Will.
    pub fn will(&self, session: LinkSession) -> Publish {
        self.status(Status::will(
            &self.ring,
            self.speaker(session),
            self.is_ephemeral,
        ))
    }

    /// The status that a node publishes instead of its will when it is stopped.
    pub(crate) fn farewell(&self, session: LinkSession) -> Publish {
        self.status(Status::farewell(
            &self.ring,
            self.speaker(session),
            self.is_ephemeral,
        ))
    }

    fn speaker(&self, session: LinkSession) -> Speaker<'_> {
        Speaker {
            root: self.topics.root(),
            name: &self.name,
            key: self.key,
            incarnation: self.incarnation,
            session,
        }
    }

    fn status(&self, payload: Bytes) -> Publish {
        Publish::retained(self.topics.status(&self.name), payload)
    }

    /// The topic on which this node speaks to itself.
    pub fn own_topic(&self) -> String {
        self.topics.unicast(&self.name, &self.name)
    }

    /// The topic filters to subscribe to.
    pub fn subscriptions(&self) -> [String; 5] {
        self.topics.subscriptions(&self.name)
    }
}
