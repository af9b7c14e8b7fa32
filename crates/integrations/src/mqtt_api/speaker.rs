//! Publishes answers and mirrored keys for other MQTT clients, except on topics that the broker forbids.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use mqtt::{Properties, PublishError, Publisher};
use raft_over_mqtt::__private::ForbiddenTopics;

use super::own_session::lock;

/// Publishes in the session that carries requests and the mirror.
#[derive(Clone)]
pub(super) struct Speaker {
    pub(super) publisher: Publisher,
    /// Known for the life of the process: each leadership has a session of its own.
    pub(super) forbidden: Arc<Mutex<ForbiddenTopics>>,
}

impl Speaker {
    /// Publishes at QoS 1.
    ///
    /// # Errors
    /// As [`ForbiddenTopics::publish`].
    pub(super) fn publish(
        &self,
        topic: &Arc<str>,
        payload: Bytes,
        retain: bool,
        properties: Properties,
    ) -> Result<(), PublishError> {
        lock(&self.forbidden).publish(&self.publisher, topic, payload, retain, properties)
    }
}
