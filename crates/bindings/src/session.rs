//! The MQTT client of programs for node-raft-over-mqtt 1.2.1, which get all messages as one stream of events.

use integrations::Data;
use mqtt::ordered::{self, CallError, Caller, Client, Kind};
use mqtt::{Event, PublishError, Publisher, Qos};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc};

use crate::failure::Failure;

/// How many events may wait for a slow program; then the broker waits.
const MAX_EVENTS: usize = 1_024;

/// A session that reconnects and subscribes again by itself.
pub(crate) struct ClassicClient {
    publisher: Publisher,
    /// The package bounds this: it has only so many calls under way.
    calls: mpsc::UnboundedSender<(ordered::Call, Caller)>,
    events: Mutex<mpsc::Receiver<SessionEvent>>,
}

/// A program's call to publish, subscribe or unsubscribe.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Call {
    #[serde(with = "KindName")]
    kind: Kind,
    topic: String,
    payload: Option<Data>,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
}

#[derive(Deserialize)]
#[serde(remote = "Kind", rename_all = "camelCase")]
enum KindName {
    Publish,
    Subscribe,
    Unsubscribe,
}

/// An event of the MQTT session, for its program.
#[derive(Clone, Debug, Serialize)]
#[serde(
    tag = "event",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
#[allow(missing_docs)] // As in `mqtt::Event`.
pub enum SessionEvent {
    Connected,
    Disconnected {
        reason: String,
    },
    Message {
        topic: String,
        payload: Data,
        retained: bool,
        packet_id: Option<u16>,
    },
}

impl ClassicClient {
    /// Connects on the current runtime; the broker need not be there yet.
    pub(crate) fn start(
        options: mqtt::Options,
        client_id: String,
    ) -> Result<ClassicClient, Failure> {
        let (calls, from_program) = mpsc::unbounded_channel();
        let (to_program, events) = mpsc::channel(MAX_EVENTS);
        let client =
            Client::start(options, client_id, from_program).map_err(raft_over_mqtt::Error::Mqtt)?;
        let publisher = client.publisher().clone();
        tokio::spawn(run(client, to_program));
        Ok(ClassicClient {
            publisher,
            calls,
            events: Mutex::new(events),
        })
    }

    /// Queues a call behind all earlier ones.
    pub(crate) fn call(&self, call: Call, tell: impl FnOnce(Result<(), Failure>) + Send + 'static) {
        let call = ordered::Call {
            properties: mqtt::Properties::default(),
            kind: call.kind,
            topic: call.topic,
            payload: call.payload.map(|data| data.0).unwrap_or_default(),
            // QoS 2 is not supported, and becomes QoS 1.
            qos: if call.qos == 0 {
                Qos::AtMostOnce
            } else {
                Qos::AtLeastOnce
            },
            retain: call.retain,
        };
        // If the session has ended, the caller is dropped, which tells it so.
        let _ = self
            .calls
            .send((call, Caller::new(|done| tell(done.map_err(failure)))));
    }

    /// All events that have come, at least one.
    pub(crate) async fn next_events(&self) -> Result<Vec<SessionEvent>, Failure> {
        let mut next = Vec::new();
        let mut events = self.events.lock().await;
        match events.recv_many(&mut next, MAX_EVENTS).await {
            0 => Err(Failure::closed("the session")),
            _ => Ok(next),
        }
    }

    pub(crate) async fn end(&self) {
        self.publisher.disconnect().await;
    }
}

async fn run(mut client: Client, to_program: mpsc::Sender<SessionEvent>) {
    while let Some(event) = client.next().await {
        if let Some(event) = for_program(event)
            && to_program.send(event).await.is_err()
        {
            return;
        }
    }
}

fn failure(error: CallError) -> Failure {
    match error {
        CallError::Closed => Failure::closed("the session"),
        CallError::Refused(detail) | CallError::Publish(PublishError::Refused { detail }) => {
            Failure::refused(&detail)
        }
        CallError::Publish(PublishError::Unanswered) => Failure::new(
            "UNKNOWN",
            format!("{error}, and may or may not have it: check its access list and its limits"),
        ),
        error => Failure::option(&error.to_string()),
    }
}

fn for_program(event: Event) -> Option<SessionEvent> {
    match event {
        Event::Connected { .. } => Some(SessionEvent::Connected),
        Event::Disconnected { reason, .. } => Some(SessionEvent::Disconnected {
            reason: reason.to_string(),
        }),
        Event::Message(message) => Some(SessionEvent::Message {
            topic: message.topic,
            payload: Data(message.payload),
            retained: message.retained,
            packet_id: message.packet_id,
        }),
        _ => None,
    }
}
