//! Reads and replaces retained messages for a consumer.
//!
//! This uses connections of its own. In the consumer's session such messages would wait behind the backlog, and a broker
//! may forbid a topic by hanging up.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Event, Events, Publisher, Qos, rt};
use tokio::time::{Instant, timeout, timeout_at};

use super::consume::Consumer;
use crate::boxed::boxed;
use crate::brokers::setup::plain_session;
use crate::error::Error;
use crate::messaging::{BUFFER_BYTES, Endpoint, Message};

/// How long the broker may take to answer, and the same in commit times.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_COMMITS: u32 = 4;

/// MQTT does not mark the last retained message, so a pause of this length counts as the end.
const END_PAUSE: Duration = Duration::from_millis(100);

pub(super) type SideConnection = (Publisher, Events);

impl Consumer {
    /// A topic that belongs to this consumer.
    pub(super) fn topic(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.topic_stem)
    }

    /// Returns the text that is retained on a topic, which is empty if there is none, and retains `new` if it is given.
    ///
    /// Returns `None` if the broker retains nothing, forbids the topic or does not answer.
    pub(super) async fn swap_retained(&self, topic: String, new: Option<String>) -> Option<String> {
        self.swap_retained_on(None, topic, new).await
    }

    /// The same, on a connection that may have been opened ahead.
    pub(super) async fn swap_retained_on(
        &self,
        side: Option<SideConnection>,
        topic: String,
        new: Option<String>,
    ) -> Option<String> {
        if self.broker_retains_nothing() {
            return None;
        }
        let (publisher, mut events) = self.side_connection(side).await?;
        publisher
            .subscribe([(topic.clone(), Qos::AtLeastOnce)])
            .ok()?;
        let (retain, payload) = (new.is_some(), new.map_or(Bytes::new(), Bytes::from));
        // Either the old message comes first, or the echo of the new one. It may even overtake the SUBACK.
        let first = timeout(2 * self.answer_timeout(), async {
            let (mut old, mut is_subscribed) = (None, false);
            while old.is_none() || !is_subscribed {
                match events.next().await? {
                    Event::Subscribed { .. } => {
                        is_subscribed = true;
                        publisher
                            .publish(&*topic, payload.clone(), Qos::AtLeastOnce, retain)
                            .ok()?;
                    }
                    Event::Message(it) if it.retained => {
                        old = Some(String::from_utf8_lossy(&it.payload).into_owned());
                    }
                    Event::Message(_) => old = old.or(Some(String::new())),
                    Event::SubscribeRefused { .. }
                    | Event::PublishRefused { .. }
                    | Event::Disconnected { .. } => return None,
                    _ => {}
                }
            }
            old
        });
        let old = first.await.ok().flatten();
        // A program may exit right after it has removed a consumer.
        match retain && payload.is_empty() {
            true => publisher.disconnect().await,
            false => close((publisher, events)),
        }
        old
    }

    /// Returns the retained messages that match the filters, or `None` if the connection fails.
    pub(super) async fn read_retained(&self, side: Option<SideConnection>) -> Option<Vec<Message>> {
        let (publisher, mut events) = self.side_connection(side).await?;
        // With QoS 1, Mosquitto would drop all that exceed its queue.
        publisher
            .subscribe(self.filters.iter().map(|it| (it.clone(), Qos::AtMostOnce)))
            .ok()?;
        let (mut messages, mut bytes, mut answers) = (Vec::new(), 0, 0);
        let mut topics = HashSet::new();
        let (mut until, mut is_unsubscribing) = (Instant::now() + END_PAUSE, false);
        while bytes <= BUFFER_BYTES {
            // The answer to an UNSUBSCRIBE follows all that is on its way, also if the link stalls.
            let event = match is_unsubscribing && publisher.is_flushed() {
                true => match events.try_next() {
                    // A broken connection also leaves nothing to flush.
                    None if publisher.epoch().is_none() => return None,
                    None => break,
                    event => Ok(event),
                },
                false => tokio::select! {
                    event = timeout_at(until, events.next()) => event,
                    () = publisher.flushed(), if is_unsubscribing => continue,
                },
            };
            match event {
                Ok(None | Some(Event::Disconnected { .. })) => return None,
                Ok(Some(Event::Subscribed { .. } | Event::SubscribeRefused { .. })) => answers += 1,
                Ok(Some(Event::Message(it))) if it.retained && !self.is_own_traffic(&it.topic) => {
                    // Each filter that matches brings a copy.
                    if topics.insert(it.topic.clone()) {
                        bytes += it.topic.len() + it.payload.len();
                        messages.push(Message::new(it));
                    }
                }
                Ok(_) => continue,
                Err(_) if answers >= self.filters.len() && !is_unsubscribing => {
                    publisher.unsubscribe(self.filters.iter().map(String::as_str));
                    is_unsubscribing = true;
                }
                Err(_) => {}
            }
            until = Instant::now() + END_PAUSE;
        }
        if bytes > BUFFER_BYTES {
            self.warn(&format!(
                "its retained messages exceed {} MiB, so the handler gets only {} of them",
                BUFFER_BYTES >> 20,
                messages.len()
            ));
        }
        close((publisher, events));
        Some(messages)
    }

    fn answer_timeout(&self) -> Duration {
        ANSWER_TIMEOUT.max(ANSWER_COMMITS * self.node.kv().commit_time())
    }

    /// Opens a connection, unless there is one.
    pub(super) async fn side_connection(
        &self,
        open: Option<SideConnection>,
    ) -> Option<SideConnection> {
        match open {
            None => connect(&self.endpoint, self.answer_timeout()).await,
            open => open,
        }
    }

    /// Retains a text without making the handler wait. The broker may forbid the topic.
    pub(super) fn retain_in_background(&self, topic: String, text: String) {
        let (endpoint, limit) = (Arc::clone(&self.endpoint), self.answer_timeout());
        rt::spawn(boxed(async move {
            if let Some((publisher, _events)) = connect(&endpoint, limit).await {
                let _ = publisher.publish(topic, text.into(), Qos::AtLeastOnce, true);
                publisher.disconnect_within(limit).await;
            }
        }));
    }
}

async fn connect(endpoint: &Endpoint, limit: Duration) -> Option<SideConnection> {
    let (mut options, id) = (endpoint.options().await.ok()?, endpoint.client_id().ok()?);
    options.max_packet = mqtt::MQTT_MAX_PACKET;
    let connecting = plain_session(options, move |_| id.clone(), &[], limit, Error::Closed);
    connecting.await.ok()
}

/// Disconnects in the background, which saves a new leader a round trip.
fn close((publisher, events): SideConnection) {
    rt::spawn(boxed(async move {
        publisher.disconnect().await;
        drop(events);
    }));
}
