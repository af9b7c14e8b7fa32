//! Consuming messages without async.

use std::fmt::Display;
use std::sync::Arc;

use crate::blocking::RaftNode;
use crate::blocking::driver::Runtime;
use crate::blocking::kv::Kv;
use crate::consumer::ConsumeOptions;
use crate::error::{Error, Result};
use crate::messaging::{self, Message, Properties, PublishOptions};

/// # Consumers
impl RaftNode {
    /// Calls `handler` on this thread for each message, like the async [`consume`](crate::RaftNode::consume).
    ///
    /// The handler cannot be cancelled, so it may outlast the lease. Its publishes then fail. Another node takes over after
    /// a call that has taken longer than the [`stall_timeout`](crate::NodeBuilder::stall_timeout), 8 s by default.
    pub fn consume<E: From<Error> + Display>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        handler: impl FnMut(Message, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        self.consume_with(name, filters, ConsumeOptions::default(), handler)
    }

    /// Like [`consume`](Self::consume), with [options](ConsumeOptions).
    pub fn consume_with<E: From<Error> + Display>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        options: ConsumeOptions,
        mut handler: impl FnMut(Message, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let runtime = &self.driver.runtime;
        let handler = async |message, out| handler(message, Output(out, Arc::clone(runtime)));
        self.block_on(
            self.as_async()
                .consume_with(name, filters, options, handler),
        )
    }

    /// Calls `handler` on this thread for each batch, like the async [`consume_batches`](crate::RaftNode::consume_batches).
    pub fn consume_batches<E: From<Error> + Display>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        options: ConsumeOptions,
        mut handler: impl FnMut(Vec<Message>, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let runtime = &self.driver.runtime;
        let handler = async |batch, out| handler(batch, Output(out, Arc::clone(runtime)));
        self.block_on(
            self.as_async()
                .consume_batches(name, filters, options, handler),
        )
    }

    /// Deletes a consumer's session from the broker, with all messages that it has not handled.
    #[inline]
    pub fn remove_consumer(&self, name: &str) -> Result<()> {
        self.block_on(self.as_async().remove_consumer(name))
    }
}

/// Publishes for the handler of [`RaftNode::consume`], like [`messaging::Output`].
#[derive(Clone, Debug)]
pub struct Output(messaging::Output, Arc<Runtime>);

impl Output {
    /// Queues a message with QoS 1.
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

    /// Returns the error by which the handler says that it [cannot take its messages now](messaging::Output::not_now).
    #[must_use = "return this error from the handler"]
    pub fn not_now(&self, cause: impl Display) -> Error {
        self.0.not_now(cause)
    }

    /// Returns whether the consumer still has its connection and the lead. Check it between the steps of long work.
    pub fn is_active(&self) -> bool {
        self.0.is_active()
    }

    /// Returns the cluster's keys. Writes are [refused once this leadership is over](crate::Leadership::kv).
    pub fn kv(&self) -> Kv {
        Kv(self.0.kv(), Arc::clone(&self.1))
    }

    /// Returns the leader's fencing token.
    pub fn token(&self) -> raft::LeadershipToken {
        self.0.token()
    }
}
