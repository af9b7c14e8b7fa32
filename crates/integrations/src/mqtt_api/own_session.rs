//! The node's own session with a broker, as the driver shares it with requests and the mirror.
//!
//! Requests and the mirror normally have a second session. If the broker allows only one for each user or client id, they
//! use the node's own, and the driver forwards their messages.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mqtt::{DisconnectReason, Event, Publisher};
use raft::Time;
use raft_over_mqtt::__private::{Log, clock};
use tokio::sync::{mpsc, watch};

/// How many bytes of messages may wait to be taken; what comes beyond is dropped.
const MAX_WAITING: usize = 4 << 20;

/// The overhead that each message adds to its bytes.
const MESSAGE_OVERHEAD: usize = 256;

/// How long after a second session has connected it may still cause the first to end.
pub(super) const AFTERMATH: Duration = Duration::from_secs(1);

pub(crate) struct OwnSession {
    /// In the background, since consensus speaks in it too.
    pub(super) publisher: Publisher,
    /// The prefixes of the topics of requests and of the mirror.
    roots: [String; 2],
    pub(super) log: Log,
    /// Whether the broker allows no second session.
    is_only: AtomicBool,
    up: watch::Sender<bool>,
    last_end: watch::Sender<Option<SessionEnd>>,
    /// Until this time the node does not log a disconnect, because a new second session may have caused it.
    excused_until: AtomicU64,
    listener: Mutex<Option<Listener>>,
    /// How often it ended while the broker owed an answer to a subscription of its listener.
    pub(super) hang_ups: AtomicU32,
}

/// A disconnect that another client may have caused.
#[derive(Clone, Copy, Debug)]
pub(super) struct SessionEnd {
    pub(super) at: Time,
    /// The pause before it is opened again.
    pub(super) retry_in: Duration,
    /// Whether the next attempt brought the session back; `None` until that attempt is over.
    returned: Option<bool>,
}

/// The sender of the events for requests and the mirror.
struct Listener {
    events: mpsc::UnboundedSender<Event>,
    waiting: Arc<AtomicUsize>,
}

/// The receiver of those events.
pub(super) struct ListenerEvents {
    events: mpsc::UnboundedReceiver<Event>,
    waiting: Arc<AtomicUsize>,
}

impl OwnSession {
    pub(crate) fn new(publisher: &Publisher, root: &str, is_only: bool, log: Log) -> OwnSession {
        OwnSession {
            publisher: publisher.in_background(),
            roots: ["req", "kv"].map(|branch| format!("{root}/{branch}/")),
            log,
            is_only: AtomicBool::new(is_only),
            up: watch::Sender::new(false),
            last_end: watch::Sender::new(None),
            excused_until: AtomicU64::new(0),
            listener: Mutex::new(None),
            hang_ups: AtomicU32::new(0),
        }
    }

    // What the driver uses.

    /// Observes an event, and returns it unless it is only for requests and the mirror.
    pub(crate) fn take(&self, event: Event) -> Option<Event> {
        match &event {
            Event::Message(message) if !self.is_for_listener(&message.topic) => return Some(event),
            Event::Message(_) | Event::Subscribed { .. } | Event::SubscribeRefused { .. } => {
                self.pass_on(event);
                return None;
            }
            Event::Connected { .. } => {
                self.on_attempt(true);
                self.up.send_replace(true);
            }
            Event::Disconnected {
                epoch,
                reason,
                retry_in,
            } => {
                if epoch.is_some() && may_be_a_takeover(reason) {
                    self.last_end.send_replace(Some(SessionEnd {
                        at: clock::now(),
                        retry_in: *retry_in,
                        returned: None,
                    }));
                } else {
                    self.on_attempt(false);
                }
                self.up.send_replace(false);
            }
            _ => return Some(event),
        }
        self.pass_on(event.clone());
        Some(event)
    }

    fn on_attempt(&self, returned: bool) {
        self.last_end.send_modify(|last_end| {
            if let Some(last_end) = last_end {
                last_end.returned.get_or_insert(returned);
            }
        });
    }

    /// Whether the second session will report an end for this reason.
    pub(crate) fn is_excused(&self, reason: &DisconnectReason) -> bool {
        let until = Time(self.excused_until.load(Ordering::Relaxed));
        may_be_a_takeover(reason) && clock::now() <= until
    }

    fn is_for_listener(&self, topic: &str) -> bool {
        self.is_only() && self.roots.iter().any(|root| topic.starts_with(root))
    }

    fn pass_on(&self, event: Event) {
        let listener = lock(&self.listener);
        let Some(Listener { events, waiting }) = listener.as_ref() else {
            return;
        };
        let weight = weight(&event);
        let would_wait = waiting.fetch_add(weight, Ordering::Relaxed) + weight;
        if weight > 0 && would_wait > MAX_WAITING {
            waiting.fetch_sub(weight, Ordering::Relaxed);
            return;
        }
        let _ = events.send(event);
    }

    // What requests and the mirror use.

    pub(super) fn is_only(&self) -> bool {
        self.is_only.load(Ordering::Relaxed)
    }

    /// From now on there is no second session, for the life of the process.
    pub(super) fn become_only(&self, why: &str) {
        if !self.is_only.swap(true, Ordering::Relaxed) {
            self.log.warn(&format!(
                "{why}: requests and the mirror use the node's own from now on, and the dashboard opens no session of its own (--one-session has it so from the start)"
            ));
        }
    }

    pub(super) fn encodes_dots(&self) -> bool {
        self.publisher.encodes_in_topics('.')
    }

    pub(super) fn is_up(&self) -> bool {
        *self.up.borrow()
    }

    pub(super) async fn come_up(&self) {
        // The sender is ours, so that there is no end to wait for.
        let _ = self.up.subscribe().wait_for(|up| *up).await;
    }

    pub(super) fn last_end(&self) -> Option<SessionEnd> {
        *self.last_end.borrow()
    }

    /// Waits for the first attempt after the last end, and tells whether it brought the session back.
    pub(super) async fn returns_at_once(&self) -> bool {
        let returned = |last_end: &Option<SessionEnd>| last_end.and_then(|end| end.returned);
        let mut ends = self.last_end.subscribe();
        let last_end = ends.wait_for(|last_end| returned(last_end).is_some()).await;
        last_end.is_ok_and(|last_end| returned(&last_end) == Some(true))
    }

    pub(super) fn excuse(&self, now: Time) {
        let until = now + AFTERMATH;
        self.excused_until.store(until.0, Ordering::Relaxed);
    }

    /// Events for requests and the mirror from now on. Replaces any earlier listener.
    pub(super) fn listen(&self) -> ListenerEvents {
        let (sender, events) = mpsc::unbounded_channel();
        let waiting = Arc::<AtomicUsize>::default();
        *lock(&self.listener) = Some(Listener {
            events: sender,
            waiting: Arc::clone(&waiting),
        });
        ListenerEvents { events, waiting }
    }

    pub(super) fn end_listening(&self) {
        *lock(&self.listener) = None;
    }
}

impl ListenerEvents {
    /// The next event; `None` once another listener has begun. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Event> {
        let event = self.events.recv().await?;
        self.waiting.fetch_sub(weight(&event), Ordering::Relaxed);
        Some(event)
    }
}

/// Whether another session may have replaced this one. MQTT 3.1.1 has no reason code for that, so a broker just hangs up.
pub(super) fn may_be_a_takeover(reason: &DisconnectReason) -> bool {
    matches!(
        reason,
        DisconnectReason::TakenOver
            | DisconnectReason::Contested
            | DisconnectReason::HangsUp
            | DisconnectReason::ClosedByBroker { .. }
            | DisconnectReason::Broken { .. }
    )
}

/// The bytes that an event counts against the bound. Events about the session are few, and never dropped.
fn weight(event: &Event) -> usize {
    match event {
        Event::Message(message) => message.topic.len() + message.payload.len() + MESSAGE_OVERHEAD,
        _ => 0,
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
