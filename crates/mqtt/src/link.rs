//! What the handles of a connection and its task share: the queues between them, and what goes through.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use crate::answer::Answer;
use crate::codec::{Properties, Publish};
use crate::encoding::Encoding;
use crate::limit::LimitSource;
use crate::options::{Options, Qos, Will};
use crate::persistent::PendingAck;
use crate::queue::{Queue, Refused, Weight};
use crate::reason::DisconnectReason;
use crate::repeats::IsCurrent;
use crate::subscriptions::Subscriptions;

/// What an event or a publish costs beside its bytes.
const ITEM_OVERHEAD: usize = 64;

pub(crate) const MQTT_MAX_STRING: usize = 65_535;

/// The number of a session: 1 for the first CONNECT of this [`crate::connect`] and one more for each
/// further CONNECT, whether it succeeded or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionEpoch(pub u64);

/// What a session needs that may differ from the one before; asked for at each CONNECT.
#[derive(Clone, Debug)]
pub struct SessionSetup {
    /// The client id, not empty. Unique per process start and session, so that the broker never
    /// takes one session over for another.
    pub client_id: String,
    /// What the broker publishes if the session ends without a DISCONNECT.
    pub will: Option<Will>,
    /// The topic filters that the session needs: it is up once all are granted. More come and go by
    /// [`crate::Publisher::subscribe`]. If the broker fails to grant them, the next session asks only for QoS 0.
    pub subscriptions: Vec<(String, Qos)>,
}

/// What happens to the sessions, in order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A new session is up and the broker has granted every subscription.
    Connected {
        /// The session.
        epoch: SessionEpoch,
    },
    /// The broker keeps no retained messages: in the session that has just come up, everything is
    /// published without the retain flag, the will too, and reaches only clients that listen at that moment.
    NothingRetained {
        /// The session.
        epoch: SessionEpoch,
    },
    /// A message has left without its properties, because the session uses MQTT 3.1.1. This comes once in a session.
    PropertiesDropped,
    /// A certificate, key or password file cannot be used as it is now: connecting goes on with what was
    /// read from the files before.
    FilesUnusable {
        /// The file, what is wrong with it and what to do.
        detail: String,
    },
    /// A message, always after the `Connected` of its session.
    Message(Incoming),
    /// A message exceeded [`crate::Persistence::max_incoming`], and its payload was discarded.
    Oversized {
        /// Its topic.
        topic: String,
        /// The size of its packet.
        size: usize,
        /// The id to acknowledge, if it came with QoS 1.
        packet_id: Option<u16>,
    },
    /// The broker keeps the persistent session only for this time, which is less than [`crate::Persistence::expiry`].
    ShorterExpiry(Duration),
    /// The inbound queue of a persistent session was full. No message follows: connect again to get the rest.
    Overflowed,
    /// The inbound queue of a persistent session had no room for messages with QoS 0.
    Dropped {
        /// How many this connection has lost so far.
        total: u64,
    },
    /// The broker granted a filter of [`crate::Publisher::subscribe`], in this session.
    Subscribed {
        /// The topic filter.
        filter: String,
    },
    /// The broker refused one; the next session asks for it again.
    SubscribeRefused {
        /// The topic filter.
        filter: String,
        /// The broker's reason, in words.
        detail: String,
    },
    /// The broker did not take a QoS 1 publish (MQTT 5 only). At QoS 0 and in 3.1.1 brokers drop
    /// what they do not allow in silence.
    PublishRefused {
        /// Where it was meant to go.
        topic: Arc<str>,
        /// The broker's reason.
        answer: Answer,
    },
    /// The largest packet that goes to the broker is now another than [`crate::Options::max_packet`], or than
    /// the last of these events in this session said.
    PacketLimit {
        /// The limit in bytes; as [`crate::Publisher::max_packet`].
        max: usize,
        /// What sets it.
        source: LimitSource,
    },
    /// There is no session (any more).
    Disconnected {
        /// The session that ended; `None` if the attempt never got as far as `Connected`.
        epoch: Option<SessionEpoch>,
        /// Why.
        reason: DisconnectReason,
        /// The pause until the next attempt.
        retry_in: Duration,
    },
}

/// A message from the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    /// Its topic.
    pub topic: String,
    /// Its payload.
    pub payload: Bytes,
    /// Whether it was retained by the broker before we subscribed. Never rely on it.
    pub retained: bool,
    /// Where an answer to it goes (MQTT 5 only).
    pub properties: Properties,
    /// Its packet identifier, if it came with QoS 1.
    pub packet_id: Option<u16>,
    /// Whether the broker may have sent it before.
    pub duplicate: bool,
    /// Whether the broker has set the DUP flag. See [`crate::Persistence::doubts_dup_flags`].
    pub has_dup_flag: bool,
    /// The identifiers of the subscriptions that it matches. See [`crate::Publisher::subscribe_identified`].
    pub subscription_ids: Vec<usize>,
    /// When it was read from the connection.
    pub arrived: Instant,
}

/// What the handles and the task share.
pub(crate) struct Link {
    pub(crate) outbound: Queue<Outgoing>,
    /// What leaves while `outbound` is empty.
    pub(crate) background: Queue<Outgoing>,
    /// Bounded by the 65,535 packet ids that the broker can have unacknowledged.
    pub(crate) acks: Queue<PendingAck>,
    /// The flag Session Present of the latest CONNACK.
    pub(crate) is_resumed: AtomicBool,
    pub(crate) sent_acks: AtomicU64,
    /// The latest PUBACK said that its message matched no subscription.
    pub(crate) was_unheard: AtomicBool,
    /// The latest session uses MQTT 5.
    pub(crate) is_v5: AtomicBool,
    pub(crate) has_subscription_ids: AtomicBool,
    /// The answer to a ping is overdue.
    pub(crate) is_silent: AtomicBool,
    /// See [`crate::Publisher::expect_load`].
    pub(crate) is_patient: AtomicBool,
    pub(crate) read_pause_ms: AtomicU64,
    pub(crate) wanted: Subscriptions,
    pub(crate) inbound: Queue<Event>,
    /// The session that is up, or 0.
    pub(crate) epoch: AtomicU64,
    pub(crate) max_outgoing: AtomicUsize,
    /// The broker of the latest session runs on this machine.
    pub(crate) is_local: AtomicBool,
    /// The addresses that the latest session was opened with.
    pub(crate) addresses: watch::Sender<Vec<std::net::SocketAddr>>,
    /// How long the broker last took to answer, in nanoseconds; 0: it was not measured.
    round_trip: AtomicU64,
    pub(crate) encoding: Encoding,
    /// [`crate::Options::adopt_encoding`].
    adopts_encoding: bool,
    /// Tells of the reconnects of other clients, if this one follows them.
    pub(crate) reconnects: Arc<Notify>,
    pub(crate) stop: watch::Sender<Stop>,
    /// True once the task has ended.
    pub(crate) done: watch::Sender<bool>,
}

impl Link {
    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }

    pub(crate) fn new(options: &Options) -> Self {
        Self {
            outbound: Queue::new(options.outbound_queue, options.outbound_bytes),
            background: Queue::new(options.outbound_queue, options.outbound_bytes),
            acks: Queue::new(usize::MAX, usize::MAX),
            is_resumed: AtomicBool::new(false),
            sent_acks: AtomicU64::new(0),
            was_unheard: AtomicBool::new(false),
            is_v5: AtomicBool::new(false),
            has_subscription_ids: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
            is_patient: AtomicBool::new(false),
            read_pause_ms: AtomicU64::new(0),
            wanted: Subscriptions::default(),
            inbound: Queue::new(options.inbound_queue, options.inbound_bytes),
            epoch: AtomicU64::new(0),
            max_outgoing: AtomicUsize::new(options.max_packet),
            is_local: AtomicBool::new(false),
            addresses: watch::Sender::default(),
            round_trip: AtomicU64::new(0),
            encoding: Encoding::new(options.encode_dots, options.prefix_map.clone()),
            adopts_encoding: options.adopt_encoding,
            reconnects: match options.follows_reconnects {
                true => Arc::clone(&options.reconnects),
                false => Arc::default(),
            },
            stop: watch::Sender::new(Stop::Run),
            done: watch::Sender::new(false),
        }
    }

    pub(crate) fn close_outbound(&self) {
        self.outbound.close();
        self.background.close();
    }

    pub(crate) fn set_round_trip(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.round_trip.store(nanos.max(1), Ordering::Relaxed);
    }

    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let nanos = self.round_trip.load(Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }

    pub(crate) fn set_max_outgoing(&self, max: usize) {
        self.max_outgoing.store(max, Ordering::Relaxed);
    }

    /// The event with its topics as the caller knows them.
    pub(crate) fn decode(&self, mut event: Event) -> Event {
        match &mut event {
            Event::Message(Incoming {
                topic, properties, ..
            }) => {
                if self.adopts_encoding {
                    self.encoding.adopt(topic);
                }
                self.encoding.decode(topic);
                if let Some(response) = &mut properties.response_topic {
                    self.encoding.decode(response);
                }
            }
            Event::Subscribed { filter } | Event::SubscribeRefused { filter, .. } => {
                self.encoding.decode(filter);
            }
            Event::PublishRefused { topic, .. } => {
                let mut decoded = topic.to_string();
                self.encoding.decode(&mut decoded);
                *topic = decoded.into();
            }
            _ => {}
        }
        event
    }

    /// Hands the event back if there is no room. Once the receiver is gone, it is dropped.
    #[allow(clippy::result_large_err, reason = "the event itself comes back")]
    pub(crate) fn offer(&self, event: Event) -> Result<(), Event> {
        match self.inbound.try_push(event) {
            Ok(()) | Err(Refused::Closed) => Ok(()),
            Err(Refused::Full(event)) => Err(event),
        }
    }
}

/// A publish and the session it was meant for.
pub(crate) struct Outgoing {
    pub(crate) epoch: SessionEpoch,
    pub(crate) publish: Publish,
    /// Takes the broker's answer. Dropped with the session if there was none.
    pub(crate) receipt: Option<Receipt>,
    /// It waits until no other is under way.
    pub(crate) after_answers: bool,
    /// If it is retained, it is sent again until the broker takes it.
    pub(crate) repeat: Option<IsCurrent>,
    /// It is dropped unless this is true when its turn comes.
    pub(crate) condition: Option<IsCurrent>,
}

/// What the broker answered to a QoS 1 publish: nothing, or why it did not take it.
pub(crate) type Receipt = oneshot::Sender<Option<Answer>>;

impl Weight for Outgoing {
    fn weight(&self) -> usize {
        let publish = &self.publish;
        publish.payload.len() + publish.topic.len() + publish.properties.size() + ITEM_OVERHEAD
    }
}

impl Weight for Event {
    fn weight(&self) -> usize {
        match self {
            Self::Message(message) => {
                let properties = message.properties.size();
                message.payload.len() + message.topic.len() + properties + ITEM_OVERHEAD
            }
            Self::Subscribed { filter } | Self::SubscribeRefused { filter, .. } => {
                filter.len() + ITEM_OVERHEAD
            }
            Self::Oversized { topic, .. } => topic.len() + ITEM_OVERHEAD,
            Self::Connected { .. }
            | Self::ShorterExpiry(_)
            | Self::Overflowed
            | Self::Dropped { .. }
            | Self::NothingRetained { .. }
            | Self::FilesUnusable { .. }
            | Self::PublishRefused { .. }
            | Self::PacketLimit { .. }
            | Self::PropertiesDropped
            | Self::Disconnected { .. } => ITEM_OVERHEAD,
        }
    }
}

/// What the handles ask of the task.
#[derive(Clone, Copy)]
pub(crate) enum Stop {
    Run,
    Disconnect { deadline: Instant },
    Abandon,
}

impl Stop {
    pub(crate) fn deadline(self) -> Option<Instant> {
        match self {
            Self::Disconnect { deadline } => Some(deadline),
            Self::Run | Self::Abandon => None,
        }
    }
}

impl SessionSetup {
    /// A session that leaves no Last Will.
    pub fn without_will(client_id: impl Into<String>, subscriptions: Vec<(String, Qos)>) -> Self {
        SessionSetup {
            client_id: client_id.into(),
            will: None,
            subscriptions,
        }
    }

    /// What the codec would refuse or mangle is refused here, with a word on what it is.
    pub(crate) fn validate(&self) -> Result<(), DisconnectReason> {
        let invalid = |detail: String| Err(DisconnectReason::InvalidSetup { detail });
        let id = &self.client_id;
        if id.is_empty() || id.len() > MQTT_MAX_STRING || id.contains('\0') {
            return invalid(format!("client id of {} bytes", id.len()));
        }
        if let Some(will) = &self.will {
            if !is_topic(&will.topic) {
                return invalid(format!("will topic {:?}", will.topic));
            }
            if will.payload.len() > MQTT_MAX_STRING {
                return invalid(format!("will of {} bytes", will.payload.len()));
            }
        }
        let bad = self
            .subscriptions
            .iter()
            .find(|(filter, _)| !is_topic_filter(filter));
        match bad {
            Some((filter, _)) => invalid(format!("topic filter {filter:?}")),
            None => Ok(()),
        }
    }
}

pub(crate) fn is_topic(topic: &str) -> bool {
    (1..=MQTT_MAX_STRING).contains(&topic.len()) && !topic.contains(['+', '#', '\0'])
}

/// Whether a topic matches a filter. A leading `$` has to be spelled out [MQTT-4.7.2-1].
pub fn topic_matches(topic: &str, filter: &str) -> bool {
    // rumqttc matches no topic that begins with `$`.
    let below = topic.strip_prefix('$').zip(filter.strip_prefix('$'));
    let (topic, filter) = below.unwrap_or((topic, filter));
    rumqttc_v5::mqttbytes::matches(topic, filter)
}

/// Whether a client can subscribe to this: `+` and `#` fill a level each, `#` the last one [MQTT-4.7.1].
pub fn is_topic_filter(filter: &str) -> bool {
    if !(1..=MQTT_MAX_STRING).contains(&filter.len()) || filter.contains('\0') {
        return false;
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let wildcard = level.contains(['+', '#']);
        if wildcard && level.len() > 1 || level == "#" && levels.peek().is_some() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_and_filters_are_told_apart() {
        let table = [
            ("a", true, true),
            ("a/b/c", true, true),
            ("/", true, true),
            ("", false, false),
            ("a\0", false, false),
            ("a/+", false, true),
            ("+/b", false, true),
            ("#", false, true),
            ("a/#", false, true),
            ("a/#/b", false, false),
            ("a+", false, false),
            ("a/b#", false, false),
            ("##", false, false),
        ];
        for (text, topic, filter) in table {
            assert_eq!(
                (is_topic(text), is_topic_filter(text)),
                (topic, filter),
                "{text:?}"
            );
        }
        assert!(!is_topic(&"a".repeat(65_536)));
    }
}
