//! Tests how a broker treats persistent sessions, for consumers and the doctor.
//!
//! Each test uses connections of its own, one at a time. It returns `None` if the broker refuses something or does not
//! answer.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{Event, Events, Incoming, Options, Persistence, Publisher, Qos, SessionSetup, Version};
use tokio::time::{Instant, timeout};

use super::identity::VERSION;

/// How long any one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The least time by which a queued message may arrive after a later one.
const OVERTAKING: Duration = Duration::from_secs(1);

const PERSISTENCE: Persistence = Persistence::new(Duration::from_secs(300), 1 << 20);

pub(crate) struct SessionTrial {
    pub(crate) options: Options,
    /// Two unused client ids.
    pub(crate) client_ids: [String; 2],
    /// A topic that this user may read and write. The node's own probes arrive there too.
    pub(crate) topic: String,
    pub(crate) payload: Bytes,
}

impl SessionTrial {
    /// Returns whether the broker queues a message for a session that has no connection.
    pub(crate) async fn keeps_messages(&self) -> Option<bool> {
        let keeps = self.publish_while_absent().await;
        // A clean session replaces the persistent one.
        if let Some(cleaner) = Client::connect(self.options.clone(), &self.client_ids[0]).await {
            cleaner.publisher.disconnect().await;
        }
        keeps
    }

    async fn publish_while_absent(&self) -> Option<bool> {
        let ([id, other_id], started) = (&self.client_ids, Instant::now());
        let mut persistent = self.options.clone();
        persistent.persistence = Some(PERSISTENCE);
        let mut absent = Client::connect(persistent.clone(), id).await?;
        absent.subscribe(&self.topic).await?;
        absent.publisher.disconnect_within(ANSWER_TIMEOUT).await;

        let sender = Client::connect(self.options.clone(), other_id).await?;
        self.publish(&sender).await?;
        sender.publisher.disconnect().await;

        let mut resumed = Client::connect(persistent, id).await?;
        let mut keeps = resumed.publisher.is_resumed();
        if keeps {
            // A second message tells a broker that has queued nothing from a slow one, and from a forbidden topic.
            self.publish(&resumed).await?;
            let is_ours = |it: &Incoming| it.payload == self.payload;
            // A broker without QoS 1 gives no result, since a consumer warns of that by itself.
            resumed.message(is_ours).await?.packet_id?;
            keeps = match timeout(OVERTAKING.max(started.elapsed()), resumed.message(is_ours)).await
            {
                Ok(second) => second.map(|_| true)?,
                // Unless the link has stalled.
                Err(_) => {
                    resumed
                        .publisher
                        .unsubscribe_inherited(vec![self.topic.clone()]);
                    timeout(ANSWER_TIMEOUT, resumed.publisher.flushed())
                        .await
                        .ok()?;
                    resumed.publisher.epoch()?;
                    std::iter::from_fn(|| resumed.events.try_next())
                        .any(|it| matches!(it, Event::Message(it) if is_ours(&it)))
                }
            };
        }
        resumed.publisher.disconnect().await;
        Some(keeps)
    }

    /// Returns whether the broker skips a packet id for each message that it drops, as Mosquitto does.
    ///
    /// Access lists often hide Mosquitto's version. But with MQTT 3.1.1 it drops the second copy of a message that
    /// matches two filters, which shows the same behaviour.
    pub(crate) async fn skips_ids(&self) -> Option<bool> {
        let mut options = self.options.clone();
        options.version = Version::V311;
        let mut client = Client::connect(options, &self.client_ids[1]).await?;
        let filters = [
            (self.topic.clone(), Qos::AtLeastOnce),
            (format!("{}/#", self.topic), Qos::AtLeastOnce),
            (VERSION.to_owned(), Qos::AtMostOnce),
        ];
        client.publisher.subscribe(filters).ok()?;
        timeout(ANSWER_TIMEOUT, client.publisher.flushed())
            .await
            .ok()?;
        let (mut ids, mut is_mosquitto) = (Vec::new(), false);
        while ids.len() < 3 && !is_mosquitto {
            self.publish(&client).await?;
            let message = client
                .message(|it| {
                    it.packet_id.is_some() || it.topic == VERSION || it.payload == self.payload
                })
                .await?;
            is_mosquitto = message.topic == VERSION && message.payload.starts_with(b"mosquitto");
            ids.push(message.packet_id);
        }
        client.publisher.disconnect().await;
        Some(is_mosquitto || ids == [1, 3, 5].map(Some))
    }

    async fn publish(&self, client: &Client) -> Option<()> {
        let sent = client
            .publisher
            .publish_acknowledged(&*self.topic, self.payload.clone(), false)
            .ok()?;
        timeout(ANSWER_TIMEOUT, sent.done()).await.ok()?.ok()
    }
}

/// A single connection.
struct Client {
    publisher: Publisher,
    events: Events,
}

impl Client {
    async fn connect(options: Options, id: &str) -> Option<Client> {
        let setup = SessionSetup::without_will(id, Vec::new());
        let (publisher, events) = mqtt::connect(options, move |_| setup.clone()).ok()?;
        let mut client = Client { publisher, events };
        while !matches!(client.next().await?, Event::Connected { .. }) {}
        Some(client)
    }

    async fn subscribe(&mut self, filter: &str) -> Option<()> {
        self.publisher
            .subscribe([(filter.to_owned(), Qos::AtLeastOnce)])
            .ok()?;
        loop {
            match self.next().await? {
                Event::Subscribed { .. } => return Some(()),
                Event::SubscribeRefused { .. } => return None,
                _ => {}
            }
        }
    }

    /// Returns the next message that `is_wanted`, and acknowledges all up to it.
    async fn message(&mut self, is_wanted: impl Fn(&Incoming) -> bool) -> Option<Incoming> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        while Instant::now() < deadline {
            if let Event::Message(message) = self.next().await? {
                if let Some(id) = message.packet_id.filter(|_| self.publisher.is_resumed()) {
                    self.publisher.acknowledge(id);
                }
                if is_wanted(&message) {
                    return Some(message);
                }
            }
        }
        None
    }

    async fn next(&mut self) -> Option<Event> {
        let event = timeout(ANSWER_TIMEOUT, self.events.next()).await.ok()?;
        event.filter(|it| !matches!(it, Event::Disconnected { .. }))
    }
}
