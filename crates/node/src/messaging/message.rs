//! Messages, their options and their errors.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use mqtt::ordered::CallError;
use mqtt::{Incoming, Properties, PublishError, Qos};

use crate::error::Error;
use crate::error::messaging::MessagingError;

/// A message from the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The topic on which it was published.
    pub topic: String,
    /// The payload.
    pub payload: Bytes,
    /// The QoS with which it arrived.
    pub qos: Qos,
    /// Whether the broker had retained it from before the subscription, or with
    /// [`retain_as_published`](crate::messaging::ConsumeOptions::retain_as_published) whether the publisher has set the flag.
    pub retained: bool,
    /// Whether this or another node may already have handled this delivery, as before a failover or a retry. It is
    /// also set for messages that were only waiting, so it is no reason to skip one.
    ///
    /// **If it is false, the message can still be a repeat,** because the broker knows only its own deliveries:
    ///
    /// - The publisher missed the broker's acknowledgement and sent the message again, as
    ///   [`Messaging::publish`](super::Messaging::publish) does.
    /// - The publisher is another consumer's handler, which ran twice.
    /// - The broker crashed, and restored a file from before it had delivered the message.
    /// - The option [`retained`](crate::messaging::ConsumeOptions::retained) passed it to the handler too.
    ///
    /// Only an id in the message itself reveals all of these.
    pub redelivered: bool,
    /// The properties of MQTT 5. In a consumer, `expiry_seconds` is the time that was left when the call began.
    pub properties: Properties,
    /// How long the message had waited in this consumer when the call began, including earlier calls that failed.
    ///
    /// The message can be much older, because MQTT does not tell how long the broker has kept it, as in a failover.
    /// To rule out a late command, publish it with an expiry. In a [`Subscription`](super::Subscription) this is zero.
    pub waited: Duration,
}

impl Message {
    /// Returns the payload as text, with invalid UTF-8 replaced by `U+FFFD`.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.payload)
    }

    /// Returns the topic and the properties of a reply.
    pub(crate) fn reply_address(&self) -> Result<(&str, Properties), MessagingError> {
        let Some(topic) = &self.properties.response_topic else {
            return Err(MessagingError::Invalid(format!(
                "the message on {:?} has no response topic, which needs MQTT 5 at both ends",
                self.topic
            )));
        };
        let correlation_data = self.properties.correlation_data.clone();
        Ok((
            topic,
            Properties {
                correlation_data,
                ..Properties::default()
            },
        ))
    }

    pub(crate) fn checksum(&self) -> u32 {
        checksum(&self.topic, &self.payload)
    }

    pub(crate) fn new(incoming: Incoming) -> Message {
        Message {
            topic: incoming.topic,
            payload: incoming.payload,
            qos: incoming
                .packet_id
                .map_or(Qos::AtMostOnce, |_| Qos::AtLeastOnce),
            retained: incoming.retained,
            redelivered: incoming.duplicate,
            properties: incoming.properties,
            waited: Duration::ZERO,
        }
    }
}

pub(crate) fn checksum(topic: &str, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(topic.as_bytes());
    hasher.update(&[0]);
    hasher.update(payload);
    hasher.finalize()
}

/// The warning for [`mqtt::Event::PropertiesDropped`].
pub(crate) const PROPERTIES_DROPPED: &str = "a message was published without its properties, because the connection uses MQTT 3.1.1; \
     they need MQTT 5 here and at the broker";

/// How to publish a message. The default is QoS 1, not retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishOptions {
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
}

impl Default for PublishOptions {
    fn default() -> PublishOptions {
        PublishOptions {
            qos: Qos::AtLeastOnce,
            retain: false,
        }
    }
}

impl PublishOptions {
    /// Sets the QoS. The broker does not acknowledge QoS 0, so such a message can be lost without an error.
    #[must_use]
    pub fn qos(self, qos: Qos) -> PublishOptions {
        PublishOptions { qos, ..self }
    }

    /// Makes the broker keep the message for later subscribers. An empty payload removes the one that it has kept.
    #[must_use]
    pub fn retain(self, retain: bool) -> PublishOptions {
        PublishOptions { retain, ..self }
    }
}

const MAX_TEXT: usize = u16::MAX as usize;

/// Checks the length of a text, and that it has no control character, such as the line end of a topic from a file.
/// Brokers may disconnect for one [MQTT 5, 1.5.4].
pub(crate) fn check_characters(topic: &str) -> Result<(), MessagingError> {
    if topic.len() > MAX_TEXT {
        let (start, size) = (String::from_iter(topic.chars().take(20)), topic.len());
        return Err(MessagingError::Invalid(format!(
            "the topic or property {start:?}… has {size} bytes, and MQTT allows {MAX_TEXT}"
        )));
    }
    match topic.contains(char::is_control) {
        true => Err(MessagingError::Invalid(format!(
            "the topic or property {topic:?} contains a control character"
        ))),
        false => Ok(()),
    }
}

pub(crate) fn check_topic(topic: &str) -> Result<(), MessagingError> {
    check_characters(topic)?;
    match mqtt::is_topic_filter(topic) && !topic.contains(['+', '#']) {
        true => Ok(()),
        false => Err(MessagingError::Invalid(
            PublishError::InvalidTopic {
                topic: topic.into(),
            }
            .to_string(),
        )),
    }
}

/// Converts the error of a call on this topic or filter.
pub(crate) fn call_error(error: CallError, topic: &str) -> Error {
    let topic = topic.to_owned();
    Error::Messaging(match error {
        CallError::Closed => return Error::Closed,
        CallError::Refused(reason)
        | CallError::Publish(PublishError::Refused { detail: reason }) => {
            MessagingError::Refused { topic, reason }
        }
        CallError::Publish(PublishError::Unanswered) => MessagingError::Unacknowledged(topic),
        CallError::Publish(PublishError::TooLarge { size, max }) => {
            MessagingError::TooLarge { size, max }
        }
        error => MessagingError::Invalid(error.to_string()),
    })
}
