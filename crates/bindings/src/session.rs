//! A session with a broker for a program's own messages, which have nothing to do with the cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Delivery, Event, Events, PublishError, Publisher, Qos, SessionSetup};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::failure::Failure;
use crate::lock;
use crate::outbox::{Outbox, Place};
use crate::subscriptions::Subscriptions;

/// How many messages may wait for a slow program; then the broker waits.
const MESSAGES: usize = 1_024;

/// How long a message waits for a session, and for the broker's answer.
const PATIENCE: Duration = Duration::from_secs(20);

/// How many messages wait for a session however long it takes; further ones wait no longer than [`PATIENCE`].
const MAX_WAITING: usize = 10_000;

/// How often a message is sent again because the connection broke before the broker answered.
const MAX_UNANSWERED: u32 = 3;

/// A session that reconnects and subscribes again by itself.
pub(crate) struct Session {
    publisher: Publisher,
    up: watch::Receiver<bool>,
    subscriptions: Arc<Mutex<Subscriptions>>,
    outbox: Outbox,
    pub(crate) messages: tokio::sync::Mutex<mpsc::Receiver<(String, Bytes)>>,
}

impl Session {
    /// Connects on the current runtime; the broker need not be there yet.
    pub(crate) fn start(options: mqtt::Options, client_id: String) -> Result<Session, Failure> {
        let (publisher, events) = mqtt::connect(options, move |epoch| {
            SessionSetup::without_will(format!("{client_id}-{}", epoch.0), Vec::new())
        })
        .map_err(raft_over_mqtt::Error::Mqtt)?;
        let (is_up, up) = watch::channel(false);
        let (arrived, messages) = mpsc::channel(MESSAGES);
        let subscriptions = Arc::<Mutex<Subscriptions>>::default();
        let run = Run {
            events,
            publisher: publisher.clone(),
            subscriptions: Arc::clone(&subscriptions),
            is_up,
            arrived,
        };
        tokio::spawn(run.until_closed());
        Ok(Session {
            publisher,
            up,
            subscriptions,
            outbox: Outbox::default(),
            messages: tokio::sync::Mutex::new(messages),
        })
    }

    /// Subscribes, and waits until the broker has granted it.
    pub(crate) async fn subscribe(&self, topic: String, qos: Qos) -> Result<(), Failure> {
        if !mqtt::is_topic_filter(&topic) {
            return Err(Failure::option(&format!("{topic:?} is no topic filter")));
        }
        let granted = {
            let mut subscriptions = lock(&self.subscriptions);
            let (ask, granted) = subscriptions.add(topic, qos);
            subscribe(&self.publisher, ask)?;
            granted
        };
        let mut up = self.up.clone();
        let closed = up.wait_for(|_| false);
        tokio::select! {
            Ok(granted) = granted => granted.map_err(|why| Failure::refused(&why)),
            _ = closed => Err(Failure::closed("the session")),
        }
    }

    pub(crate) fn unsubscribe(&self, topic: &str) {
        let mut subscriptions = lock(&self.subscriptions);
        let ask = subscriptions.remove(topic);
        self.publisher.unsubscribe([topic]);
        // Its filters were taken before.
        let _ = subscribe(&self.publisher, ask);
    }

    /// Sends a message as soon as there is a session, with QoS 1 until a broker has acknowledged it.
    pub(crate) async fn publish(
        &self,
        topic: &str,
        message: Bytes,
        qos: Qos,
        retain: bool,
    ) -> Result<(), Failure> {
        let place = self.outbox.enter();
        // An outage may last; what is published meanwhile waits, unless it is too much.
        let is_patient = self.outbox.len() <= MAX_WAITING;
        let mut unanswered = 0;
        loop {
            let sent = self.send_in_turn(&place, topic, &message, qos, retain);
            let sent = match is_patient {
                true => Ok(sent.await),
                false => timeout(PATIENCE, sent).await,
            };
            let Ok(sent) = sent else {
                return Err(match unanswered {
                    0 => raft_over_mqtt::Error::TimedOut(PATIENCE).into(),
                    _ => raft_over_mqtt::Error::Unknown(PATIENCE).into(),
                });
            };
            let Some(delivery) = sent? else {
                return Ok(());
            };
            match timeout(PATIENCE, delivery.done()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(PublishError::Refused { detail })) => return Err(Failure::refused(&detail)),
                // Some brokers close the connection of a client that may not publish there.
                Ok(Err(_)) if unanswered < MAX_UNANSWERED => unanswered += 1,
                Ok(Err(_)) | Err(_) => return Err(raft_over_mqtt::Error::Unknown(PATIENCE).into()),
            }
        }
    }

    /// Sends a message once there is a session, after all that were published before it. What is returned waits for the
    /// broker's answer, if there is to be one.
    async fn send_in_turn(
        &self,
        place: &Place<'_>,
        topic: &str,
        message: &Bytes,
        qos: Qos,
        retain: bool,
    ) -> Result<Option<Delivery>, Failure> {
        let mut up = self.up.clone();
        loop {
            if up.wait_for(|up| *up).await.is_err() {
                return Err(Failure::closed("the session"));
            }
            let send = || {
                let (publisher, message) = (&self.publisher, message.clone());
                let sent = match qos {
                    Qos::AtMostOnce => publisher
                        .publish(topic, message, qos, retain)
                        .map(|()| None),
                    Qos::AtLeastOnce => {
                        let delivery = publisher.publish_acknowledged(topic, message, retain);
                        delivery.map(Some)
                    }
                };
                match sent {
                    Ok(sent) => Some(Ok(sent)),
                    // Room comes, and so does a session.
                    Err(PublishError::Full | PublishError::Disconnected) => None,
                    Err(error) => Some(Err(Failure::option(&error.to_string()))),
                }
            };
            let epoch = self.publisher.epoch();
            if let Some(sent) = epoch.and_then(|epoch| place.send(epoch, send)) {
                return sent;
            }
            // A turn that is missed is looked for again soon.
            let _ = timeout(Duration::from_millis(10), place.others()).await;
        }
    }

    pub(crate) async fn end(&self) {
        self.publisher.disconnect().await;
    }
}

/// What a session does by itself.
struct Run {
    events: Events,
    publisher: Publisher,
    subscriptions: Arc<Mutex<Subscriptions>>,
    is_up: watch::Sender<bool>,
    arrived: mpsc::Sender<(String, Bytes)>,
}

impl Run {
    async fn until_closed(mut self) {
        while let Some(event) = self.events.next().await {
            match event {
                Event::Connected { .. } => {
                    self.is_up.send_replace(true);
                    self.ask(Subscriptions::on_connected);
                }
                Event::Disconnected { epoch, .. } => {
                    self.is_up.send_replace(false);
                    if epoch.is_some() {
                        let mut subscriptions = lock(&self.subscriptions);
                        let filters = subscriptions.on_disconnected();
                        let filters = filters.iter().map(String::as_str);
                        self.publisher.unsubscribe(filters);
                    }
                }
                Event::Subscribed { filter } => {
                    self.ask(|subscriptions| subscriptions.on_answer(&filter, &Ok(())));
                }
                Event::SubscribeRefused { filter, detail } => {
                    self.ask(|subscriptions| subscriptions.on_answer(&filter, &Err(detail)));
                }
                Event::Message(message) => {
                    let sent = self.arrived.send((message.topic, message.payload)).await;
                    if sent.is_err() {
                        return;
                    }
                }
                _ => {}
            }
        }
    }

    fn ask(&self, next: impl FnOnce(&mut Subscriptions) -> Vec<(String, Qos)>) {
        let mut subscriptions = lock(&self.subscriptions);
        let ask = next(&mut subscriptions);
        // Its filters were taken before.
        let _ = subscribe(&self.publisher, ask);
    }
}

fn subscribe(publisher: &Publisher, filters: Vec<(String, Qos)>) -> Result<(), Failure> {
    let wanted = publisher.subscribe(filters);
    wanted.map_err(|error| Failure::option(&error.to_string()))
}
