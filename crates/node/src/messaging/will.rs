//! The Last Will of a [`Messaging`](super::Messaging) client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use mqtt::{Event, Events, Publisher, Qos, SessionSetup, Will, rt};
use tokio::sync::watch;

use super::connection::Closing;
use super::message::{call_error, check_topic};
use super::{Endpoint, PublishOptions};
use crate::boxed::boxed;
use crate::error::messaging::MessagingError;
use crate::error::{Error, Result};

/// The argument of [`Messaging::set_will`](super::Messaging::set_will).
#[derive(Clone, Debug)]
#[must_use]
pub struct LastWill {
    will: Will,
    birth: Option<Bytes>,
}

/// A will that is kept until this is dropped, and whether the program itself has last published its payload.
pub(crate) struct Registered(Will, watch::Sender<bool>);

impl Registered {
    pub(crate) fn on_publish(&self, topic: &str, payload: &Bytes) {
        if topic == self.0.topic {
            self.1.send_replace(*payload == self.0.payload);
        }
    }
}

impl LastWill {
    /// Creates a will. Its payload can have 65,535 bytes.
    pub fn new(
        topic: impl Into<String>,
        payload: impl AsRef<[u8]>,
        options: PublishOptions,
    ) -> LastWill {
        let (topic, payload) = (topic.into(), Bytes::copy_from_slice(payload.as_ref()));
        LastWill {
            will: Will {
                topic,
                payload,
                qos: options.qos,
                retain: options.retain,
            },
            birth: None,
        }
    }

    /// Publishes this payload on the will's topic after each connect. Closing the client then publishes the will too.
    ///
    /// The client also listens on that topic, and repeats the birth if the will of an earlier process, or of another
    /// node, arrives after it.
    pub fn birth(mut self, payload: impl AsRef<[u8]>) -> LastWill {
        self.birth = Some(Bytes::copy_from_slice(payload.as_ref()));
        self
    }

    pub(crate) fn setup(&self, client_id: String) -> SessionSetup {
        SessionSetup {
            client_id,
            will: Some(self.will.clone()),
            subscriptions: Vec::new(),
        }
    }

    pub(crate) fn publish_birth(&self, publisher: &Publisher) {
        if let Some(birth) = &self.birth {
            self.publish(publisher, birth);
        }
    }

    fn publish(&self, publisher: &Publisher, payload: &Bytes) {
        // This fails only without a connection, and then the broker publishes the will.
        let _ = publisher.publish(
            &*self.will.topic,
            payload.clone(),
            self.will.qos,
            self.will.retain,
        );
    }

    /// Connects, and keeps the will until the result is dropped or the client closes.
    pub(super) async fn register(
        self,
        endpoint: &Endpoint,
        mut closing: watch::Receiver<Option<Closing>>,
    ) -> Result<Registered> {
        check_topic(&self.will.topic)?;
        let (size, max) = (self.will.payload.len(), u16::MAX.into());
        if size > max {
            return Err(MessagingError::TooLarge { size, max }.into());
        }
        // With the same id each time, a new connection ends the last, whose will thus cannot follow the new birth.
        let setup = self.setup(endpoint.client_id()?);
        let (publisher, mut events) =
            mqtt::connect(endpoint.options().await?, move |_| setup.clone())?;
        tokio::select! {
            biased;
            _ = closing.wait_for(Option::is_some) => return Err(Error::Closed),
            connected = self.first_connect(&publisher, &mut events) => connected?,
        }
        let ((keeper, is_intended), will) = (watch::channel(false), self.will.clone());
        let has_failed = Arc::clone(&endpoint.has_failed);
        rt::spawn(boxed(self.keep(
            publisher,
            events,
            is_intended,
            closing,
            has_failed,
        )));
        Ok(Registered(will, keeper))
    }

    async fn first_connect(&self, publisher: &Publisher, events: &mut Events) -> Result<()> {
        loop {
            match events.next().await.ok_or(Error::Closed)? {
                Event::Connected { .. } => break,
                Event::Disconnected { reason, .. } if reason.is_permanent() => {
                    return Err(reason.into());
                }
                _ => {}
            }
        }
        let Some(birth) = self.birth.clone() else {
            return Ok(());
        };
        let sending = async {
            publisher
                .publish_acknowledged(&*self.will.topic, birth, self.will.retain)?
                .done()
                .await
        };
        sending
            .await
            .map_err(|error| call_error(error.into(), &self.will.topic))
    }

    async fn keep(
        self,
        publisher: Publisher,
        mut events: Events,
        mut is_intended: watch::Receiver<bool>,
        mut closing: watch::Receiver<Option<Closing>>,
        has_failed: Arc<AtomicBool>,
    ) {
        if self
            .birth
            .as_ref()
            .is_some_and(|it| *it != self.will.payload)
        {
            // A broker that hangs up on this is not asked again.
            let _ = publisher.subscribe([(self.will.topic.clone(), Qos::AtMostOnce)]);
        }
        loop {
            tokio::select! {
                biased;
                _ = closing.changed() => break,
                changed = is_intended.changed() => if changed.is_err() {
                    return publisher.disconnect().await;
                },
                Some(event) = events.next() => match event {
                    Event::Connected { .. } => self.publish_birth(&publisher),
                    Event::Message(it) if it.payload == self.will.payload && !*is_intended.borrow() => {
                        self.publish_birth(&publisher);
                    }
                    _ => {}
                },
            }
        }
        // A client that is dropped or killed just hangs up.
        if *closing.borrow() == Some(Closing::Drain) {
            if self.birth.is_some() || has_failed.load(Ordering::Relaxed) {
                self.publish(&publisher, &self.will.payload);
            }
            publisher.disconnect().await;
        }
    }
}
