//! The handle for publishing and subscribing.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use mqtt::Qos;
use mqtt::ordered::{Call, Kind};
use tokio::sync::watch;

use super::backlog::Backlog;
use super::connection::{Closing, Connection};
use super::message::{check_characters, check_topic};
use super::will::Registered;
use super::{Endpoint, LastWill, Message, Properties, PublishOptions, Subscription, filter};
use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::mutex::lock;
use crate::tenure::{NodeAddress, Tenure};

/// An MQTT client, from [`RaftNode::messaging`](crate::RaftNode::messaging),
/// [`Client::messaging`](crate::Client::messaging) or [`Mqtt::messaging`].
///
/// It connects to the first broker when it is first used, and reconnects and subscribes again by itself. Calls wait
/// while the broker is away, so use [`tokio::time::timeout`] to limit them. Clones share the connection.
#[derive(Clone)]
pub struct Messaging(Arc<Inner>, Option<Arc<Tenure>>);

struct Inner {
    endpoint: Arc<Endpoint>,
    /// The task of each connection holds a receiver.
    closing: watch::Sender<Option<Closing>>,
    /// Dropped after `closing`, so that a will is published and not withdrawn.
    pool: Mutex<Pool>,
    backlog: Backlog,
    /// The node whose leader's work may call this client.
    node: Option<NodeAddress>,
}

/// Brokers differ in how many copies of a message they send for overlapping filters, and would repeat retained
/// messages to the older subscription. So filters that overlap never share a connection.
#[derive(Default)]
struct Pool {
    main: Option<Arc<Connection>>,
    extra: Vec<Weak<Connection>>,
    /// Dropping this withdraws the Last Will.
    will: Option<Registered>,
}

impl Mqtt {
    /// Returns an MQTT client with these settings, for a program without a node. Its warnings go to `tracing`, or to
    /// stderr if that has no subscriber.
    pub fn messaging(self) -> Messaging {
        Messaging::new(Endpoint::new(self, Log::of_client(), Some(false)))
    }
}

impl Messaging {
    pub(crate) fn new(endpoint: Endpoint) -> Messaging {
        Messaging::of_node(endpoint, None)
    }

    pub(crate) fn of_node(endpoint: Endpoint, node: Option<NodeAddress>) -> Messaging {
        let inner = Inner {
            node,
            endpoint: Arc::new(endpoint),
            pool: Mutex::default(),
            backlog: Backlog::default(),
            closing: watch::Sender::new(None),
        };
        Messaging(Arc::new(inner), None)
    }

    /// Returns a handle that publishes only during `tenure`.
    pub(crate) fn during(&self, tenure: Arc<Tenure>) -> Messaging {
        Messaging(Arc::clone(&self.0), Some(tenure))
    }

    /// Publishes a message with QoS 1, and waits until the broker has acknowledged it.
    ///
    /// Messages keep their order. One whose connection broke is sent again, so it can arrive twice. Dropping the future
    /// withdraws the message unless it is already on its way.
    ///
    /// # Errors
    /// Fails if the topic is invalid, if the broker refuses the message or the login, or if the client is closed.
    /// Fails with [`QueueFull`](crate::messaging::MessagingError::QueueFull) while 128 MiB are waiting for the broker.
    pub async fn publish(&self, topic: impl AsRef<str>, payload: impl AsRef<[u8]>) -> Result<()> {
        self.publish_with(topic, payload, PublishOptions::default())
            .await
    }

    /// Like [`publish`](Self::publish), for QoS 0 or a retained message.
    ///
    /// With QoS 0 this returns once the message is queued, so call [`close`](Self::close) before your program exits.
    ///
    /// # Errors
    /// Fails like [`publish`](Self::publish).
    pub async fn publish_with(
        &self,
        topic: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
        options: PublishOptions,
    ) -> Result<()> {
        self.publish_with_properties(topic, payload, options, Properties::default())
            .await
    }

    /// Publishes on the response topic of `request`, with its correlation data.
    ///
    /// # Errors
    /// Fails like [`publish`](Self::publish), and if the request has no response topic.
    pub async fn reply(&self, request: &Message, payload: impl AsRef<[u8]>) -> Result<()> {
        let (topic, properties) = request.reply_address()?;
        self.publish_with_properties(topic, payload, PublishOptions::default(), properties)
            .await
    }

    /// Like [`publish_with`](Self::publish_with), with the properties of MQTT 5.
    ///
    /// # Errors
    /// Fails like [`publish`](Self::publish).
    pub async fn publish_with_properties(
        &self,
        topic: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
        options: PublishOptions,
        properties: Properties,
    ) -> Result<()> {
        let (topic, payload) = (topic.as_ref(), Bytes::copy_from_slice(payload.as_ref()));
        self.publish_bytes(topic, payload, options, properties)
            .await
    }

    /// The same without a copy of the payload. For the packages in other languages.
    #[doc(hidden)]
    pub async fn publish_bytes(
        &self,
        topic: &str,
        payload: Bytes,
        options: PublishOptions,
        properties: Properties,
    ) -> Result<()> {
        properties.texts().try_for_each(check_characters)?;
        check_topic(topic)?;
        if self.0.closing.borrow().is_some() {
            return Err(Error::Closed);
        }
        let size = topic.len() + payload.len() + properties.size();
        let _room = self.0.backlog.reserve(size, &self.0.endpoint.log)?;
        if let Some(will) = &lock(&self.0.pool).will {
            will.on_publish(topic, &payload);
        }
        let call = Call {
            kind: Kind::Publish,
            topic: topic.to_owned(),
            payload,
            qos: options.qos,
            retain: options.retain,
            properties,
        };
        let Some(tenure) = &self.1.clone().or_else(|| Tenure::of_call(self.0.node)) else {
            return self.main().call(call, None).await;
        };
        tokio::select! {
            biased;
            () = tenure.ended() => Err(Error::LeadershipLost),
            done = async { self.main().call(call, Some(Arc::clone(tenure))).await } => {
                done.map_err(|error| if tenure.lasts() { error } else { Error::LeadershipLost })
            }
        }
    }

    /// Subscribes to a topic filter with QoS 1, and waits until the broker has confirmed that.
    ///
    /// A filter that overlaps with another subscription gets a connection of its own.
    ///
    /// # Errors
    /// Fails if the filter is invalid, if the broker refuses it or the login, or if the client is closed.
    pub async fn subscribe(&self, filter: impl AsRef<str>) -> Result<Subscription> {
        self.subscribe_with(filter, Qos::AtLeastOnce).await
    }

    /// Like [`subscribe`](Self::subscribe), with another maximum QoS.
    ///
    /// # Errors
    /// Fails like [`subscribe`](Self::subscribe).
    pub async fn subscribe_with(&self, filter: impl AsRef<str>, qos: Qos) -> Result<Subscription> {
        filter::check(filter.as_ref())?;
        let subscription = self.add_route(filter.as_ref());
        subscription.request(qos).await?;
        Ok(subscription)
    }

    /// Sets the message that the broker publishes if this process dies or is cut off, and waits until the broker has it.
    ///
    /// The will has a connection of its own, and is set again after each outage. It replaces an earlier one. A node that
    /// stops while its work has failed, or in a panic, publishes it too.
    ///
    /// # Errors
    /// Fails if the topic is invalid, if the broker refuses the will or the login, or if the client is closed.
    pub async fn set_will(&self, will: LastWill) -> Result<()> {
        let keeper = will
            .register(&self.0.endpoint, self.0.closing.subscribe())
            .await?;
        lock(&self.0.pool).will = Some(keeper);
        Ok(())
    }

    /// Sends what is queued, disconnects, and ends all subscriptions. A node or client does this when it stops.
    ///
    /// The queued publishes fail if the broker cannot be reached, or accepts none of them for five seconds.
    pub async fn close(&self) {
        self.0.closing.send_replace(Some(Closing::Drain));
        self.0.closing.closed().await;
    }

    /// Turns the [warnings on stderr](crate::NodeBuilder::stderr_warnings) on or off. A node's client shares its setting.
    #[doc(hidden)]
    pub fn set_stderr_warnings(&self, is_on: bool) {
        self.0.endpoint.log.stderr.set_on(is_on);
    }

    /// Reports that the program is ending with an error. Closing then publishes the Last Will, and does not withdraw it.
    #[doc(hidden)]
    pub fn report_failure(&self) {
        self.0.endpoint.has_failed.store(true, Ordering::Relaxed);
    }

    /// Closes as a crash would.
    #[cfg(feature = "testing")]
    pub(crate) fn abort(&self) {
        self.0.closing.send_replace(Some(Closing::Discard));
    }

    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        &self.0.endpoint
    }

    fn main(&self) -> Arc<Connection> {
        let main = &mut lock(&self.0.pool).main;
        // A file that was missing may be there now.
        main.take_if(|it| it.has_ended());
        Arc::clone(main.get_or_insert_with(|| self.connect()))
    }

    fn add_route(&self, filter: &str) -> Subscription {
        let main = self.main();
        let extra = &mut lock(&self.0.pool).extra;
        extra.retain(|it| it.strong_count() > 0);
        let mut open = std::iter::once(main).chain(extra.iter().filter_map(Weak::upgrade));
        let connection = open.find(|it| !it.overlaps(filter)).unwrap_or_else(|| {
            let connection = self.connect();
            extra.push(Arc::downgrade(&connection));
            connection
        });
        Subscription::new(connection, filter)
    }

    fn connect(&self) -> Arc<Connection> {
        Connection::open(Arc::clone(&self.0.endpoint), self.0.closing.subscribe())
    }
}

impl fmt::Debug for Messaging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Messaging").finish_non_exhaustive()
    }
}
