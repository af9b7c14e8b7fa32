//! The retained topic `leader`, which tells other MQTT clients who leads.

use std::sync::Arc;

use bytes::Bytes;
use mqtt::{DisconnectReason, Properties, PublishError};
use replica::Link;

use crate::brokers::forbidden_topics::ForbiddenTopics;
use crate::brokers::links::Links;

#[derive(Default)]
pub(crate) struct LeaderTopic([ForbiddenTopics; Link::MAX]);

impl LeaderTopic {
    /// Publishes to every connected broker that does not forbid the topic.
    ///
    /// # Errors
    /// Returns the first error of a connected session.
    pub(crate) fn publish(
        &mut self,
        links: &Links,
        topic: &str,
        payload: &Bytes,
    ) -> Result<(), PublishError> {
        let topic = Arc::<str>::from(topic);
        let mut outcome = Ok(());
        for (link, publisher) in links.publishers() {
            let (payload, properties) = (payload.clone(), Properties::default());
            let forbidden = &mut self.0[link.place()];
            match forbidden.publish(publisher, &topic, payload, true, properties) {
                Ok(()) | Err(PublishError::Disconnected | PublishError::Refused { .. }) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }

    /// Handles a disconnect, and returns the topic if the broker has turned out to forbid it.
    pub(crate) fn on_disconnected(
        &mut self,
        link: Link,
        reason: &DisconnectReason,
    ) -> Option<Arc<str>> {
        self.0[link.place()].on_disconnected(reason)
    }
}
