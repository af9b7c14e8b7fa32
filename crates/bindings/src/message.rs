//! Messages, and the options for publishing and consuming them, as another language has them.

use integrations::Data;
use raft_over_mqtt::Leadership;
use raft_over_mqtt::messaging::{ConsumeOptions, Message, Properties, PublishOptions, Qos};
use serde::{Deserialize, Deserializer, Serialize};

use crate::data::Millis;
use crate::failure::Failure;
use crate::handles::Handles;
use crate::request::Fence;

const DEFAULT_ATTEMPTS: u32 = 3;

/// A message from the broker.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs)] // As in `Message`.
pub struct MessageInfo {
    pub topic: String,
    pub payload: Data,
    pub qos: u8,
    pub retained: bool,
    pub redelivered: bool,
    /// In milliseconds.
    pub waited: f64,
    #[serde(flatten)]
    properties: PropertiesInfo,
}

impl From<Message> for MessageInfo {
    fn from(message: Message) -> MessageInfo {
        MessageInfo {
            topic: message.topic,
            payload: Data(message.payload),
            qos: u8::from(message.qos == Qos::AtLeastOnce),
            retained: message.retained,
            redelivered: message.redelivered,
            waited: message.waited.as_millis() as f64,
            properties: message.properties.into(),
        }
    }
}

pub(crate) fn checked_qos(qos: Option<u8>) -> Result<Qos, Failure> {
    match qos {
        Some(0) => Ok(Qos::AtMostOnce),
        Some(1) | None => Ok(Qos::AtLeastOnce),
        Some(_) => Err(Failure::option("`qos` must be 0 or 1")),
    }
}

pub(crate) fn publish_options(
    qos: Option<u8>,
    retain: Option<bool>,
) -> Result<PublishOptions, Failure> {
    Ok(PublishOptions::default()
        .qos(checked_qos(qos)?)
        .retain(retain == Some(true)))
}

/// The arguments of a publish.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Publish {
    topic: String,
    payload: Data,
    qos: Option<u8>,
    retain: Option<bool>,
    delivery: Option<u64>,
    #[serde(flatten)]
    properties: PropertiesInfo,
}

impl Publish {
    /// Publishes through the node, client or consumer `on`, and with a `fence` as that leader.
    pub(crate) async fn send(
        self,
        handles: &Handles,
        on: u64,
        fence: Option<Fence>,
    ) -> Result<(), Failure> {
        let (topic, Data(payload)) = (self.topic, self.payload);
        let (options, properties) = (
            publish_options(self.qos, self.retain)?,
            self.properties.into(),
        );
        if let Some(delivery) = self.delivery {
            let out = handles.consumer(on)?.output(delivery)?;
            return Ok(out
                .publish_with_properties(topic, payload, options, properties)
                .await?);
        }
        let messaging = match fence {
            Some(fence) => handles.of_leadership(fence.on, Leadership::messaging)?,
            None => handles.access(on)?.messaging(),
        };
        Ok(messaging
            .publish_bytes(&topic, payload, options, properties)
            .await?)
    }
}

/// The properties of MQTT 5. Those that a message lacks are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PropertiesInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<Data>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "read_expiry")]
    expiry: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_properties: Option<Vec<(String, String)>>,
}

fn read_expiry<'de, D: Deserializer<'de>>(given: D) -> Result<Option<u32>, D::Error> {
    let is_valid = |it: f64| it.fract() == 0.0 && (0.0..=u32::MAX.into()).contains(&it);
    match Option::<f64>::deserialize(given) {
        Ok(seconds) if seconds.is_none_or(is_valid) => Ok(seconds.map(|it| it as u32)),
        _ => Err(serde::de::Error::custom(
            "`expiry` must be a whole number of seconds, from 0 to 4294967295",
        )),
    }
}

impl From<Properties> for PropertiesInfo {
    fn from(it: Properties) -> PropertiesInfo {
        PropertiesInfo {
            response_topic: it.response_topic,
            correlation_data: it.correlation_data.map(Data),
            content_type: it.content_type,
            expiry: it.expiry_seconds,
            user_properties: Some(it.user_properties).filter(|it| !it.is_empty()),
        }
    }
}

impl From<PropertiesInfo> for Properties {
    fn from(it: PropertiesInfo) -> Properties {
        Properties {
            response_topic: it.response_topic,
            correlation_data: it.correlation_data.map(|it| it.0),
            content_type: it.content_type,
            expiry_seconds: it.expiry,
            user_properties: it.user_properties.unwrap_or_default(),
        }
    }
}

/// The options of a consumer.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumerOptions {
    batch: Option<usize>,
    batch_wait: Option<Millis>,
    exactly_once: Option<bool>,
    pub(crate) timeout: Option<Millis>,
    dead_letter: Option<String>,
    attempts: Option<u32>,
    retained: Option<bool>,
    retain_as_published: Option<bool>,
    availability: Option<String>,
    standbys_listen: Option<bool>,
}

impl ConsumerOptions {
    pub(crate) fn for_library(self) -> Result<ConsumeOptions, Failure> {
        if self.timeout.is_some_and(|it| it.0.is_zero()) {
            return Err(Failure::option("`timeout` must be longer than zero"));
        }
        let mut options = ConsumeOptions::default()
            .exactly_once(self.exactly_once == Some(true))
            .standbys_listen(self.standbys_listen != Some(false))
            .retained(self.retained == Some(true))
            .retain_as_published(self.retain_as_published == Some(true));
        if let Some(limit) = self.batch {
            options = options.batch(limit);
        }
        if let Some(time) = self.batch_wait {
            options = options.batch_wait(time.0);
        }
        if let Some(limit) = self.timeout {
            options = options.timeout(limit.0);
        }
        if let Some(topic) = self.availability {
            options = options.availability(topic);
        }
        match (self.dead_letter, self.attempts) {
            (Some(topic), attempts) => {
                Ok(options.dead_letter(topic, attempts.unwrap_or(DEFAULT_ATTEMPTS)))
            }
            (None, Some(_)) => Err(Failure::option(
                "`attempts` needs a dead-letter topic, for the messages that use them up",
            )),
            (None, None) => Ok(options),
        }
    }
}
