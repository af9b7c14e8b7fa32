//! The handle through which a consumer's handler publishes and writes keys.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use mqtt::{Properties, PublishError, Publisher};
use replica::{Done, Operation};
use tokio::sync::Mutex;

use super::call_watch::{CallWatch, Pause};
use super::staged::Staged;
use crate::boxed::Boxed;
use crate::error::messaging::{MessagingError, NotNow};
use crate::error::{Error, Result};
use crate::kv::{Interceptor, Kv};
use crate::messaging::message::{Message, PublishOptions, call_error, check_characters};
use crate::node::leadership::Leadership;

/// Publishes for the handler of [`RaftNode::consume`](crate::RaftNode::consume).
///
/// It uses the consumer's connection, which the broker closes when the next leader connects. A former leader's message
/// therefore never follows one of its successor.
#[derive(Clone, Debug)]
pub struct Output {
    connection: Arc<Inner>,
    /// The parts that belong to one call of the handler.
    watch: Option<Arc<CallWatch>>,
    pub(super) staged: Option<Arc<Staged>>,
}

#[derive(Debug)]
struct Inner {
    publisher: Publisher,
    /// Weak, so that an `Output` which the program keeps does not delay a hand-over.
    leadership: Weak<Leadership>,
    token: raft::LeadershipToken,
    kv: Kv,
    /// Stays set even if the lease is renewed, because a handler may have ignored the error of a publish.
    is_interrupted: AtomicBool,
    /// Keeps concurrent publishes in order while they wait for room.
    turn: Mutex<()>,
}

impl Output {
    /// Publishes a message with QoS 1.
    ///
    /// This returns once the message is queued. The message that is being handled is acknowledged only when the broker
    /// has accepted this one. If the broker refuses it, `consume` fails.
    ///
    /// # Errors
    /// Fails if the topic is invalid or the message is too large, and with [`MessagingError::Interrupted`] once the
    /// connection or the lead is lost. Do not retry: return the error, and the handler gets the message again.
    /// If you publish in a spawned task, await that task in the handler, since the acknowledgement does not wait for it.
    pub async fn publish(&self, topic: impl AsRef<str>, payload: impl AsRef<[u8]>) -> Result<()> {
        self.publish_with(topic, payload, PublishOptions::default())
            .await
    }

    /// Like [`publish`](Self::publish), for QoS 0 or a retained message.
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
        properties.texts().try_for_each(check_characters)?;
        let (topic, payload) = (topic.as_ref(), Bytes::copy_from_slice(payload.as_ref()));
        check_characters(topic)?;
        let (publisher, _turn) = (self.publisher(), self.connection.turn.lock().await);
        while self.is_active() {
            match publisher.publish_with(
                topic,
                payload.clone(),
                options.qos,
                options.retain,
                properties.clone(),
            ) {
                Err(PublishError::Full) => {
                    let _pause = self.pause_timeout();
                    publisher.room().await;
                }
                Err(PublishError::Disconnected) => break,
                done => return done.map_err(|error| self.noted(call_error(error.into(), topic))),
            }
        }
        Err(MessagingError::Interrupted.into())
    }

    /// Returns the error by which a handler says that it cannot take its messages now, as while its database is down.
    ///
    /// The messages then come again, in order, after pauses that double from 250 ms to 4 s. That uses up no
    /// [attempt](crate::messaging::ConsumeOptions::dead_letter), `consume` does not end, and the node keeps the lead. The consumer's
    /// state is `waiting`, and after ten seconds the verdict is not ok.
    ///
    /// ```no_run
    /// # async fn insert(_: &[u8]) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// node.consume("writer", ["sensors/#"], async |message, out| {
    ///     insert(&message.payload).await.map_err(|error| out.not_now(error))
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// This marks the running call, so the handler may convert the error into any type. If it succeeds after all, the
    /// mark has no effect.
    #[must_use = "return this error from the handler"]
    pub fn not_now(&self, cause: impl Display) -> Error {
        self.noted(MessagingError::NotNow(NotNow(format!("{cause:#}"))).into())
    }

    fn noted(&self, error: Error) -> Error {
        self.watch.iter().for_each(|it| it.note(&error));
        error
    }

    pub(crate) fn pause_timeout(&self) -> Option<Pause> {
        self.watch.as_ref().map(CallWatch::pause)
    }

    pub(crate) fn leadership(&self) -> Option<Arc<Leadership>> {
        self.connection.leadership.upgrade()
    }

    /// Returns the handle for one call of the handler.
    pub(super) fn for_call(&self, watch: &Arc<CallWatch>) -> Output {
        Output {
            watch: Some(Arc::clone(watch)),
            ..self.clone()
        }
    }

    /// Returns the leader's [fencing token](Leadership::token), for a database or device that the handler changes.
    pub fn token(&self) -> raft::LeadershipToken {
        self.connection.token
    }

    /// Returns the cluster's keys. Writes are [refused once this leadership is over](Leadership::kv).
    ///
    /// With [`exactly_once`](crate::messaging::ConsumeOptions::exactly_once) they take effect together, after the handler has returned.
    pub fn kv(&self) -> Kv {
        let mut kv = self.connection.kv.clone();
        kv.interceptor = Some(Arc::new(HandlerRequests {
            staged: self.staged.clone(),
            watch: self.watch.clone(),
        }));
        kv
    }

    /// Gives up the connection. The next one delivers the unacknowledged messages again.
    pub(super) fn interrupt(&self) {
        self.connection
            .is_interrupted
            .store(true, Ordering::Relaxed);
    }

    pub(super) fn new(publisher: Publisher, leadership: &Arc<Leadership>) -> Output {
        Output {
            connection: Arc::new(Inner {
                publisher,
                leadership: Arc::downgrade(leadership),
                token: leadership.token(),
                kv: leadership.kv(),
                is_interrupted: AtomicBool::new(false),
                turn: Mutex::new(()),
            }),
            watch: None,
            staged: None,
        }
    }

    pub(super) fn publisher(&self) -> &Publisher {
        &self.connection.publisher
    }

    /// Returns whether the consumer still has its connection and the lead. If not, the message will be delivered again.
    pub fn is_active(&self) -> bool {
        // A node that was frozen may take the session back from its successor. But this runs after the CONNACK: if the
        // lease still holds, any successor connects later, and thereby closes this connection.
        let leads = self.leadership().is_some_and(|it| it.is_held());
        let is_usable = leads && self.publisher().epoch().is_some();
        !self
            .connection
            .is_interrupted
            .fetch_or(!is_usable, Ordering::Relaxed)
            && is_usable
    }
}

/// The requests that one call of a handler makes through [`Output::kv`].
#[derive(Debug)]
struct HandlerRequests {
    /// Collects the writes instead of sending them.
    staged: Option<Arc<Staged>>,
    /// Stops the handler's timeout during a request, and notes its error.
    watch: Option<Arc<CallWatch>>,
}

impl Interceptor for HandlerRequests {
    fn request<'a>(&'a self, kv: &'a Kv, operation: Operation) -> Boxed<'a, Result<Done>> {
        Box::pin(async move {
            let _pause = self.watch.as_ref().map(CallWatch::pause);
            let result = match &self.staged {
                Some(staged) => staged.request(kv, operation).await,
                None => kv.send(operation).await,
            };
            result.inspect_err(|error| self.watch.iter().for_each(|it| it.note(error)))
        })
    }
}
