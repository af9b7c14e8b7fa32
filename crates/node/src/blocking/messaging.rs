//! Publishing and subscribing without async.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use crate::blocking::RaftNode;
use crate::blocking::changes::received;
use crate::blocking::driver::Runtime;
use crate::brokers::connection::Mqtt;
use crate::error::Result;
use crate::messaging::{self, LastWill, Message, Properties, PublishOptions, Qos};

/// # Messages and health
impl RaftNode {
    /// Returns an MQTT client for your own messages, with this node's broker settings.
    pub fn messaging(&self) -> Messaging {
        Messaging(
            self.as_async().messaging(),
            Arc::clone(&self.driver.runtime),
        )
    }

    /// Judges the cluster and its consumers, like the async [`health`](crate::RaftNode::health).
    #[inline]
    pub fn health(&self) -> Result<crate::admin::Health> {
        self.block_on(self.as_async().health())
    }
}

/// An MQTT client whose methods block. It otherwise works and fails like [`messaging::Messaging`].
#[derive(Clone, Debug)]
pub struct Messaging(pub(super) messaging::Messaging, pub(super) Arc<Runtime>);

impl Messaging {
    /// Creates a client without a node, on a thread of its own.
    pub fn new(mqtt: Mqtt) -> Result<Messaging> {
        Ok(Messaging(mqtt.messaging(), Runtime::start()?))
    }

    /// Publishes a message with QoS 1, and waits until the broker has acknowledged it.
    pub fn publish(&self, topic: impl AsRef<str>, payload: impl AsRef<[u8]>) -> Result<()> {
        self.1.block_on(self.0.publish(topic, payload))
    }

    /// Like [`publish`](Self::publish), for QoS 0 or a retained message.
    pub fn publish_with(
        &self,
        topic: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
        options: PublishOptions,
    ) -> Result<()> {
        self.1
            .block_on(self.0.publish_with(topic, payload, options))
    }

    /// Like [`publish_with`](Self::publish_with), with the properties of MQTT 5.
    pub fn publish_with_properties(
        &self,
        topic: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
        options: PublishOptions,
        properties: Properties,
    ) -> Result<()> {
        self.1.block_on(
            self.0
                .publish_with_properties(topic, payload, options, properties),
        )
    }

    /// Publishes on the response topic of `request`, with its correlation data.
    pub fn reply(&self, request: &Message, payload: impl AsRef<[u8]>) -> Result<()> {
        self.1.block_on(self.0.reply(request, payload))
    }

    /// Subscribes to a topic filter with QoS 1, and waits until the broker has confirmed that.
    pub fn subscribe(&self, filter: impl AsRef<str>) -> Result<Subscription> {
        self.subscribe_with(filter, Qos::AtLeastOnce)
    }

    /// Like [`subscribe`](Self::subscribe), with another maximum QoS.
    pub fn subscribe_with(&self, filter: impl AsRef<str>, qos: Qos) -> Result<Subscription> {
        let subscription = self.1.block_on(self.0.subscribe_with(filter, qos))?;
        Ok(Subscription(subscription, Arc::clone(&self.1)))
    }

    /// Sets the message that the broker publishes if this process dies or is cut off.
    #[inline]
    pub fn set_will(&self, will: LastWill) -> Result<()> {
        self.1.block_on(self.0.set_will(will))
    }

    /// Sends what is queued, disconnects, and ends all subscriptions.
    #[inline]
    pub fn close(&self) {
        self.1.block_on(self.0.close());
    }
}

/// An iterator over the messages of a [subscription](messaging::Subscription). Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription(messaging::Subscription, Arc<Runtime>);

impl Subscription {
    /// Waits up to `timeout` for the next message.
    ///
    /// # Errors
    /// `Timeout` if there was no message, and `Disconnected` once the client is closed.
    #[inline]
    pub fn next_timeout(
        &mut self,
        timeout: Duration,
    ) -> std::result::Result<Message, RecvTimeoutError> {
        received(
            self.1
                .block_for(timeout, poll_fn(|cx| self.0.poll_message(cx))),
        )
    }
}

impl Iterator for Subscription {
    type Item = Message;

    #[inline]
    fn next(&mut self) -> Option<Message> {
        self.1.block_until(poll_fn(|cx| self.0.poll_message(cx)))
    }
}
