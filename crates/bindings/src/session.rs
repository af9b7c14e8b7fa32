//! A session with a broker for a program's own messages, which have nothing to do with the cluster.
//!
//! One task passes the program's calls to the [`Outbox`], and the broker's messages to the program.

use mqtt::{Event, Events, Publisher, SessionSetup};
use raft_over_mqtt::Data;
use serde::Serialize;
use tokio::sync::{Mutex, mpsc};

use crate::caller::{Caller, Done};
use crate::failure::Failure;
use crate::outbox::{Call, Outbox};

/// How many events may wait for a slow program; then the broker waits.
const MAX_EVENTS: usize = 1_024;

/// A session that reconnects and subscribes again by itself.
pub(crate) struct Session {
    publisher: Publisher,
    /// The package bounds this: it has only so many calls under way.
    calls: mpsc::UnboundedSender<(Call, Caller)>,
    events: Mutex<mpsc::Receiver<SessionEvent>>,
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

impl Session {
    /// Connects on the current runtime; the broker need not be there yet.
    pub(crate) fn start(mut options: mqtt::Options, client_id: String) -> Result<Session, Failure> {
        // A program cannot split its messages as a node does, so only the broker limits them.
        options.max_packet = mqtt::MQTT_MAX_PACKET;
        options.learns_packet_limit = false;
        let (publisher, from_broker) = mqtt::connect(options, move |epoch| {
            SessionSetup::without_will(format!("{client_id}-{}", epoch.0), Vec::new())
        })
        .map_err(raft_over_mqtt::Error::Mqtt)?;
        let (calls, from_program) = mpsc::unbounded_channel();
        let (to_program, events) = mpsc::channel(MAX_EVENTS);
        let outbox = Outbox::new(publisher.clone());
        tokio::spawn(run(outbox, from_broker, from_program, to_program));
        Ok(Session {
            publisher,
            calls,
            events: Mutex::new(events),
        })
    }

    /// Queues a call behind all earlier ones.
    pub(crate) fn call(&self, call: Call, tell: impl FnOnce(Done) + Send + 'static) {
        // If the session has ended, the caller is dropped, which tells it so.
        let _ = self.calls.send((call, Caller::new(tell)));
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

async fn run(
    mut outbox: Outbox,
    mut from_broker: Events,
    mut from_program: mpsc::UnboundedReceiver<(Call, Caller)>,
    to_program: mpsc::Sender<SessionEvent>,
) {
    loop {
        tokio::select! {
            call = from_program.recv() => match call {
                Some((call, caller)) => outbox.push(call, caller),
                None => return,
            },
            event = from_broker.next() => {
                let Some(event) = event else { return };
                outbox.on_event(&event);
                if let Some(event) = for_program(event)
                    && to_program.send(event).await.is_err()
                {
                    return;
                }
            }
            () = outbox.progress() => {}
        }
        outbox.advance();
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
