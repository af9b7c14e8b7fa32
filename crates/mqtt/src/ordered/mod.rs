//! A client for a program's own messages, which keeps its calls in order across reconnects.
//!
//! Unlike a bare [`Publisher`], it holds calls while the broker is away, and sends a QoS 1 message again if its
//! connection broke before the acknowledgement.

mod caller;
mod outbox;
mod subscriptions;

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

pub use self::caller::Caller;
use self::outbox::Outbox;
use crate::{
    Event, Events, MAX_SUBSCRIPTIONS, MQTT_MAX_PACKET, Options, OptionsError, Properties,
    PublishError, Publisher, Qos, SessionSetup,
};

/// A request to publish, subscribe or unsubscribe.
#[derive(Clone, Debug)]
pub struct Call {
    /// The operation.
    pub kind: Kind,
    /// The topic or topic filter.
    pub topic: String,
    /// The payload of a publish.
    pub payload: Bytes,
    /// The QoS of a publish or subscription.
    pub qos: Qos,
    /// Whether the broker retains a publish.
    pub retain: bool,
    /// The properties of a publish.
    pub properties: Properties,
}

/// The operation of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Kind {
    Publish,
    Subscribe,
    Unsubscribe,
}

/// Why a [`Call`] failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The message was not published, or not acknowledged.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// The broker refused the subscription for this reason.
    #[error("{0}")]
    Refused(String),
    /// The topic filter is invalid.
    #[error(
        "{0:?} is no topic filter: `+` and `#` must each fill a level, and `#` must be the last"
    )]
    InvalidFilter(String),
    /// The client has reached [`MAX_SUBSCRIPTIONS`].
    #[error(
        "a client has at most {MAX_SUBSCRIPTIONS} subscriptions: use `+` or `#` to cover several topics"
    )]
    TooManyFilters,
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

/// Passes calls to the broker, and the broker's events to its owner. It only makes progress within [`Client::next`].
pub struct Client {
    publisher: Publisher,
    events: Events,
    outbox: Outbox,
    calls: mpsc::UnboundedReceiver<(Call, Caller)>,
}

impl Client {
    /// Begins to connect. Each connection appends its number to `client_id`.
    ///
    /// # Errors
    /// Fails like [`crate::connect`].
    pub fn start(
        mut options: Options,
        client_id: String,
        calls: mpsc::UnboundedReceiver<(Call, Caller)>,
    ) -> Result<Client, OptionsError> {
        // A program cannot split its messages as a node does, so only the broker limits them.
        options.max_packet = MQTT_MAX_PACKET;
        options.learns_packet_limit = false;
        let (publisher, events) = crate::connect(options, move |epoch| {
            SessionSetup::without_will(format!("{client_id}-{}", epoch.0), Vec::new())
        })?;
        let outbox = Outbox::new(publisher.clone());
        Ok(Client {
            publisher,
            events,
            outbox,
            calls,
        })
    }

    /// Returns the handle that [disconnects](Publisher::disconnect) this client.
    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// Refuses further calls, and completes the publishes that were made so far. Incoming messages are discarded.
    ///
    /// Gives up when an attempt to connect fails, or when no call completes for `patience`.
    pub async fn drain(&mut self, patience: Duration) {
        self.calls.close();
        while let Some((call, caller)) = self.calls.recv().await {
            self.outbox.push(call, caller);
        }
        let (mut least, mut deadline) = (usize::MAX, Instant::now());
        loop {
            self.outbox.advance();
            let Some(backlog) = self.outbox.backlog() else {
                return;
            };
            if backlog < least {
                (least, deadline) = (backlog, Instant::now() + patience);
            }
            tokio::select! {
                event = self.events.next() => match event {
                    None | Some(Event::Disconnected { epoch: None, .. }) => return,
                    Some(event) => self.outbox.on_event(&event),
                },
                () = self.outbox.progress() => {}
                () = sleep_until(deadline) => return,
            }
        }
    }

    /// Returns the next event, or `None` after a disconnect or once no call can follow. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            self.outbox.advance();
            tokio::select! {
                call = self.calls.recv() => {
                    let (call, caller) = call?;
                    self.outbox.push(call, caller);
                }
                event = self.events.next() => {
                    self.outbox.on_event(event.as_ref()?);
                    return event;
                }
                () = self.outbox.progress() => {}
            }
        }
    }
}
