//! A message between its arrival and its acknowledgement, and how it ages meanwhile.

use std::time::Duration;

use mqtt::Incoming;
use replica::consumer::Done;
use tokio::time::Instant;

use crate::messaging::Message;

pub(super) struct Waiting {
    pub(super) message: Message,
    pub(super) packet_id: Option<u16>,
    /// The ids of the skipped messages that came next. MQTT requires acknowledgements in order.
    pub(super) skipped: Vec<u16>,
    /// The marks that came next.
    pub(super) marks: Vec<u64>,
    /// A listener's start that came before it at the broker, and has yet to come through the session.
    pub(super) ahead_of: Option<u64>,
    pub(super) arrived: Instant,
}

impl Waiting {
    pub(super) fn new(incoming: Incoming) -> Waiting {
        let (packet_id, arrived) = (incoming.packet_id, incoming.arrived);
        Waiting::of(Message::new(incoming), packet_id, arrived)
    }

    pub(super) fn of(message: Message, packet_id: Option<u16>, arrived: Instant) -> Waiting {
        Waiting {
            message,
            packet_id,
            skipped: Vec::new(),
            marks: Vec::new(),
            ahead_of: None,
            arrived,
        }
    }

    /// Returns the entries of a report that says that this message is done.
    pub(super) fn done(&self) -> impl Iterator<Item = Done> {
        let marks = self.marks.iter().map(|&mark| Done::Mark { mark });
        let done = match (self.ahead_of, self.message.checksum()) {
            (Some(start), checksum) => Done::Ahead(start, checksum),
            (None, checksum) => Done::Message(checksum),
        };
        std::iter::once(done).chain(marks)
    }

    /// The time that the message had left on arrival. Brokers count whole seconds, so zero stands for less than one.
    fn lifetime(&self) -> Option<Duration> {
        let seconds = self.message.properties.expiry_seconds?;
        Some(Duration::from_secs(seconds.max(1).into()))
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.lifetime().is_some_and(|it| now - self.arrived >= it)
    }

    /// How much longer this message may wait for its batch to fill. A redelivered one has waited before.
    pub(super) fn patience(&self, batch_wait: Duration, now: Instant) -> Duration {
        if self.message.redelivered {
            return Duration::ZERO;
        }
        let limit = self
            .lifetime()
            .map_or(batch_wait, |it| batch_wait.min(it / 2));
        limit.saturating_sub(now - self.arrived)
    }

    /// Returns the message for a call unless it has expired, and marks it as redelivered for any later one.
    pub(super) fn deliver(&mut self, now: Instant) -> Option<Message> {
        if self.has_expired(now) {
            return None;
        }
        let mut message = self.message.clone();
        message.waited = now - self.arrived;
        if let Some(seconds) = &mut message.properties.expiry_seconds {
            *seconds -= message.waited.as_secs() as u32;
        }
        self.message.redelivered = true;
        Some(message)
    }
}
