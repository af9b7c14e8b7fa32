//! Tests how a broker treats persistent sessions, for consumers and the doctor.
//!
//! Each test uses connections of its own, one at a time. It returns `None` if the broker refuses something or does not
//! answer.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{
    Event, Events, Incoming, Options, Persistence, Properties, Publisher, Qos, SessionSetup,
    Version,
};
use tokio::time::{Instant, sleep, timeout};

use super::identity::{BrokerKind, VERSION, identify};

/// How long any one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The least time by which a queued message may arrive after a later one.
const OVERTAKING: Duration = Duration::from_secs(1);

/// The pause after a CONNECT that was refused.
const CONNECT_PAUSE: Duration = Duration::from_millis(1_100);

/// The time after which a message with an expiry of one second is gone, on a broker that counts whole seconds.
const EXPIRED: Duration = Duration::from_millis(2_200);

const PERSISTENCE: Persistence = Persistence::new(Duration::from_mins(5), 1 << 20);

/// Tests how a broker treats persistent sessions.
#[derive(Debug)]
pub struct SessionTrial {
    /// The broker and the login.
    pub options: Options,
    /// Two unused client ids.
    pub client_ids: [String; 2],
    /// A topic that this user may read and write. The node's own probes arrive there too.
    pub topic: String,
    /// The payload of the test messages.
    pub payload: Bytes,
}

impl SessionTrial {
    /// Returns whether the broker queues a message for a session that has no connection.
    pub async fn keeps_messages(&self) -> Option<bool> {
        let keeps = self.publish_while_absent().await;
        self.remove_session(&self.client_ids[0]).await;
        keeps
    }

    async fn publish_while_absent(&self) -> Option<bool> {
        let ([id, other_id], started) = (&self.client_ids, Instant::now());
        let mut absent = Client::reconnect(self.persistent(), id).await?;
        absent.subscribe(&self.topic).await?;
        absent.publisher.disconnect_within(ANSWER_TIMEOUT).await;

        let sender = Client::reconnect(self.options.clone(), other_id).await?;
        self.publish(&sender).await?;
        sender.publisher.disconnect().await;

        let mut resumed = Client::reconnect(self.persistent(), id).await?;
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
                Err(_) => self.has_further_message(&mut resumed).await?,
            };
        }
        resumed.publisher.disconnect().await;
        Some(keeps)
    }

    /// Returns whether the broker numbers a session's messages in sequence, also across its connections, and repeats an
    /// unacknowledged one with its id and the DUP flag. An id then identifies a message, and a gap is a loss.
    pub async fn keeps_ids(&self) -> Option<bool> {
        // A restart of the broker can spoil one attempt.
        for _ in 0..2 {
            let keeps = self.follow_ids().await;
            self.remove_session(&self.client_ids[1]).await;
            if keeps? {
                return Some(true);
            }
        }
        Some(false)
    }

    async fn follow_ids(&self) -> Option<bool> {
        // The node's probes get ids too if the broker upgrades their QoS.
        let is_counted = |it: &Incoming| it.packet_id.is_some() || it.payload == self.payload;
        let mut options = self.persistent();
        // A test of dots in topics would connect to the session first, and take its messages.
        options.test_topic = None;
        let mut first = Client::reconnect(options.clone(), &self.client_ids[1]).await?;
        first.subscribe(&self.topic).await?;
        let (one, two) = tokio::join!(self.publish(&first), self.publish(&first));
        one.and(two)?;
        let Some(mut last) = first.message(is_counted).await?.packet_id else {
            return Some(false);
        };
        // Most brokers would now use this id again.
        first.publisher.acknowledge(last);
        first.message(is_counted).await?;
        first.publisher.settled().await.then_some(())?;
        first.publisher.disconnect_within(ANSWER_TIMEOUT).await;

        let mut second = Client::reconnect(options, &self.client_ids[1]).await?;
        let (mut is_in_sequence, mut repeats) = (second.publisher.is_resumed(), 0);
        self.publish(&second).await?;
        while is_in_sequence {
            let message = second.message(is_counted).await?;
            last = last % u16::MAX + 1;
            is_in_sequence = message.packet_id == Some(last);
            if !message.has_dup_flag {
                break;
            }
            repeats += 1;
        }
        second.publisher.disconnect().await;
        Some(is_in_sequence && repeats > 0)
    }

    /// Returns whether a message that the broker drops leaves a gap in the packet ids. EMQX numbers only what it sends.
    ///
    /// The test lets a message expire, which a consumer whose filter matches the topic may count as a loss. Without
    /// MQTT 5, only Mosquitto passes.
    pub(crate) async fn shows_drops(&self) -> Option<bool> {
        let mut options = self.options.clone();
        options.version = Version::Auto;
        options.persistence = Some(Persistence {
            window: 1,
            is_clean: true,
            ..Persistence::new(Duration::ZERO, PERSISTENCE.max_incoming)
        });
        let mut client = Client::reconnect(options, &self.client_ids[0]).await?;
        if !client.publisher.is_v5() {
            client.publisher.disconnect().await;
            return self.is_mosquitto().await;
        }
        let shows_drops = self.let_expire(&mut client).await;
        client.publisher.disconnect().await;
        shows_drops
    }

    async fn let_expire(&self, client: &mut Client) -> Option<bool> {
        client.subscribe(&self.topic).await?;
        let expiring = Properties {
            expiry_seconds: Some(1),
            ..Properties::default()
        };
        // The first message fills the window, so the second waits at the broker.
        self.publish(client).await?;
        self.publish_with(client, expiring).await?;
        let first = client.message(|_| true).await?.packet_id?;
        sleep(EXPIRED).await;
        client.publisher.acknowledge(first);
        // Mosquitto 2.0.11 would hold a third back until a fourth comes, if it waited behind the expired one.
        client.publisher.settled().await.then_some(())?;
        self.publish(client).await?;
        let next = client.message(|_| true).await?.packet_id?;
        Some(next == first.wrapping_add(2))
    }

    /// Returns whether the broker says that it is Mosquitto.
    pub(crate) async fn is_mosquitto(&self) -> Option<bool> {
        let mut client = Client::reconnect(self.options.clone(), &self.client_ids[1]).await?;
        let mut messages = Vec::new();
        if client.subscribe(VERSION).await.is_some() {
            let version = timeout(OVERTAKING, client.message(|_| true)).await;
            messages.extend(version.ok().flatten());
        }
        let is_connected = client.publisher.epoch().is_some();
        client.publisher.disconnect().await;
        is_connected.then(|| matches!(identify(&messages)[0], BrokerKind::OneProcess(_)))
    }

    /// Returns whether a client of MQTT 3.1.1 gets a copy of a message for each filter that matches. With MQTT 5 there is
    /// no result.
    pub async fn sends_copies(&self) -> Option<bool> {
        let mut client = Client::reconnect(self.options.clone(), &self.client_ids[1]).await?;
        let mut has_copy = None;
        if !client.publisher.is_v5() {
            client.subscribe(&self.topic).await?;
            client.subscribe(&format!("{}/#", self.topic)).await?;
            self.publish(&client).await?;
            client.message(|it| it.payload == self.payload).await?;
            has_copy = self.has_further_message(&mut client).await;
        }
        client.publisher.disconnect().await;
        has_copy
    }

    /// Returns whether a test message is among all that the broker has sent so far, and ends the subscription.
    async fn has_further_message(&self, client: &mut Client) -> Option<bool> {
        let Client { publisher, events } = client;
        publisher.unsubscribe_inherited(vec![self.topic.clone()]);
        timeout(ANSWER_TIMEOUT, publisher.flushed()).await.ok()?;
        publisher.epoch()?;
        let mut events = std::iter::from_fn(|| events.try_next());
        Some(events.any(|it| matches!(it, Event::Message(it) if it.payload == self.payload)))
    }

    fn persistent(&self) -> Options {
        let mut options = self.options.clone();
        options.persistence = Some(PERSISTENCE);
        options
    }

    /// A clean session replaces the persistent one.
    async fn remove_session(&self, id: &str) {
        if let Some(cleaner) = Client::reconnect(self.options.clone(), id).await {
            cleaner.publisher.disconnect().await;
        }
    }

    async fn publish(&self, client: &Client) -> Option<()> {
        self.publish_with(client, Properties::default()).await
    }

    async fn publish_with(&self, client: &Client, properties: Properties) -> Option<()> {
        let sent = client
            .publisher
            .publish_acknowledged_with(&*self.topic, self.payload.clone(), false, properties)
            .ok()?;
        timeout(ANSWER_TIMEOUT, sent.done()).await.ok()?.ok()
    }
}

/// A single connection.
pub(crate) struct Client {
    pub(crate) publisher: Publisher,
    events: Events,
}

impl Client {
    pub(crate) async fn connect(options: Options, id: &str) -> Option<Client> {
        let setup = SessionSetup::without_will(id, Vec::new());
        let (publisher, events) = mqtt::connect(options, move |_| setup.clone()).ok()?;
        let mut client = Client { publisher, events };
        while !matches!(client.next().await?, Event::Connected { .. }) {}
        Some(client)
    }

    /// Like `connect`, for a client id that may just have been used. Some brokers take one CONNECT a second for each.
    async fn reconnect(options: Options, id: &str) -> Option<Client> {
        if let Some(client) = Client::connect(options.clone(), id).await {
            return Some(client);
        }
        sleep(CONNECT_PAUSE).await;
        Client::connect(options, id).await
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

    /// Returns the next message that `is_wanted`. In a resumed session, it acknowledges all up to that.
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
