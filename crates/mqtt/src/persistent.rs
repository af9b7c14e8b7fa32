//! Acknowledgements and flow control in a session that outlives its connection.
//!
//! The broker repeats every message that it has no PUBACK for, also to another process with the same client id. So a
//! PUBACK is sent only when the caller has asked for it, and the broker has accepted all that was published before.
//!
//! The broker's own PUBACKs share one stream with its messages, so a connection that stopped reading would never see
//! them. When the inbound queue is full, messages are therefore discarded unacknowledged, and left to the next connection.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::codec::Protocol;
use crate::link::{Event, Link};
use crate::queue::Weight;

/// A broker that has sent more messages than this without their PUBACKs keeps to no window.
const LARGEST_WINDOW: usize = 1 << 14;

/// The settings of a persistent session. See [`Options::persistence`](crate::Options::persistence).
#[derive(Clone, Copy, Debug)]
pub struct Persistence {
    /// How long the broker keeps the session without a connection. MQTT 3.1.1 leaves that to the broker.
    pub expiry: Duration,
    /// A larger message is reported as [`Event::Oversized`]. The broker is not told, since it would drop it silently.
    pub max_incoming: usize,
    /// How many messages the broker may send ahead of our PUBACKs. With MQTT 3.1.1 the broker decides.
    pub window: u16,
    /// Whether messages keep the RETAIN flag of their publisher (MQTT 5).
    pub retain_as_published: bool,
    /// Whether the messages that wait in a resumed session count as possible repeats, unless the first has a DUP flag.
    /// With MQTT 3.1.1 they always do. A broker can lose those flags in a restart, as Mosquitto's SQLite plugin does.
    pub doubts_dup_flags: bool,
    /// Whether the session begins empty. With an `expiry` of zero it then ends with its connection.
    pub is_clean: bool,
}

impl Persistence {
    /// Returns the settings with a window of 256 messages.
    pub const fn new(expiry: Duration, max_incoming: usize) -> Persistence {
        Persistence {
            expiry,
            max_incoming,
            window: 256,
            retain_as_published: false,
            doubts_dup_flags: false,
            is_clean: false,
        }
    }

    pub(crate) fn expiry_secs(self) -> u32 {
        u32::try_from(self.expiry.as_secs()).unwrap_or(u32::MAX)
    }
}

/// A PUBACK that the caller has asked for.
pub(crate) struct PendingAck {
    /// `None` only marks a position, for [`Publisher::settled`](crate::Publisher::settled).
    pub(crate) packet_id: Option<u16>,
    /// How many publishes the broker must have accepted first.
    pub(crate) after: u64,
}

impl Weight for PendingAck {
    fn weight(&self) -> usize {
        0
    }
}

/// The state of one connection. Its publishes are numbered from 0.
#[derive(Default)]
pub(crate) struct Persistent {
    /// The first publish that the broker refused or never answered.
    failed: Option<u64>,
    /// A session was resumed, and no SUBACK or UNSUBACK has come yet, so messages come from the broker's queue. aedes
    /// sends those without the DUP flag, and with the RETAIN flag of their publisher. A DUP flag shows another kind of
    /// broker, in whose queue RETAIN means an old message that was replayed for an earlier SUBSCRIBE.
    is_resuming: bool,
    is_v5: bool,
    /// The packet ids of the messages that the caller has got, and whose PUBACKs have not been sent.
    unacknowledged: HashSet<u16>,
    /// Their number. It can exceed that of the ids, which then come round again.
    unacknowledged_count: usize,
    has_overflowed: bool,
    /// QoS 0 messages that did not fit.
    lost: u64,
}

impl Persistent {
    pub(crate) fn new(
        settings: Persistence,
        protocol: Protocol,
        session_present: bool,
    ) -> Persistent {
        let is_v5 = protocol == Protocol::V5;
        Persistent {
            is_resuming: session_present && (!is_v5 || settings.doubts_dup_flags),
            is_v5,
            ..Persistent::default()
        }
    }

    pub(crate) fn on_unsubscribed(&mut self) {
        self.is_resuming = false;
    }

    pub(crate) fn on_failed(&mut self, publish: u64) {
        self.failed = Some(self.failed.map_or(publish, |first| first.min(publish)));
    }

    /// Whether no further message can be acknowledged, so that the connection has to end.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Returns the pause after each read while the broker floods the connection.
    ///
    /// Mosquitto 2.0.11 sends a whole backlog at once, and serves no other client until the socket is full. Reading
    /// slowly keeps it full, so that the cluster's heartbeats get through.
    pub(crate) fn read_pause(&self) -> Option<Duration> {
        (self.has_overflowed || self.is_flooded()).then_some(Duration::from_millis(1))
    }

    fn is_flooded(&self) -> bool {
        self.unacknowledged_count > LARGEST_WINDOW
    }

    /// Returns the packets to acknowledge now, given that the broker has answered the first `answered` publishes.
    /// They are in the order of their arrival [MQTT-4.6.0-2].
    pub(crate) fn due_acks(&mut self, link: &Link, answered: u64) -> Vec<u16> {
        let accepted = self.failed.map_or(answered, |first| first.min(answered));
        let mut due = Vec::new();
        while let Some(ack) = link.acks.pop_if(|ack| ack.after <= accepted) {
            if let Some(packet_id) = ack.packet_id {
                self.unacknowledged.remove(&packet_id);
                self.unacknowledged_count = self.unacknowledged_count.saturating_sub(1);
                link.sent_acks.fetch_add(1, Ordering::Relaxed);
                due.push(packet_id);
            }
        }
        due
    }

    /// Queues an event for the caller without ever waiting for room.
    pub(crate) fn deliver(&mut self, mut event: Event, link: &Link) {
        match &mut event {
            Event::Message(message) if message.duplicate => self.is_resuming = false,
            Event::Message(message) if self.is_resuming => {
                (message.duplicate, message.retained) = (true, message.retained && self.is_v5);
            }
            Event::Subscribed { .. } => self.is_resuming = false,
            _ => {}
        }
        let (packet_id, may_be_repeat) = match &event {
            Event::Message(message) => (message.packet_id, message.duplicate),
            Event::Oversized { packet_id, .. } => (*packet_id, true),
            _ => return link.inbound.push_over(event),
        };
        // NATS and EMQX send a message again on the same connection if its PUBACK takes long.
        let is_waiting = packet_id.is_some_and(|id| !self.unacknowledged.insert(id));
        if is_waiting && may_be_repeat && !self.is_flooded() {
            return;
        }
        self.unacknowledged_count += usize::from(packet_id.is_some());
        if !self.has_overflowed && link.offer(event).is_ok() {
            return;
        }
        if packet_id.is_none() {
            self.lost += 1;
            if self.lost.is_power_of_two() {
                link.inbound.push_over(Event::Dropped { total: self.lost });
            }
        } else if !self.has_overflowed {
            self.has_overflowed = true;
            link.inbound.push_over(Event::Overflowed);
        }
    }
}
