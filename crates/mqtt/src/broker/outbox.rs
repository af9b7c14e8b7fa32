//! What waits for one client.

use std::collections::VecDeque;

use bytes::BytesMut;
use rumqttc_v5::mqttbytes::QoS;

use super::packets::{self, Control, Message, Stored};
use super::quirks::BrokerQuirks;
use crate::codec::Protocol;

/// How much may wait for a client that does not read. What comes on top is dropped.
const MAX_BYTES: usize = 64 << 20;

pub(super) struct Outbox {
    protocol: Protocol,
    max_packet: Option<u32>,
    /// Packets, ready to be written.
    bytes: BytesMut,
    /// Zero while a persistent session has no connection.
    receive_maximum: u16,
    backlog: Backlog,
}

/// The QoS 1 messages of a session, which pass from one connection to the next.
#[derive(Clone, Default)]
pub(super) struct Backlog {
    /// Messages that were sent, with their packet ids.
    unacknowledged: VecDeque<(u16, Message)>,
    waiting: VecDeque<(u16, Stored)>,
    /// The size of the messages in both queues.
    bytes: usize,
    last_id: u16,
    /// The id of the last message that was sent, if only those get one.
    last_sent_id: Option<u16>,
}

impl Outbox {
    pub(super) fn new(protocol: Protocol, receive_maximum: u16, max_packet: Option<u32>) -> Self {
        Self {
            protocol,
            max_packet,
            bytes: BytesMut::new(),
            receive_maximum,
            backlog: Backlog::default(),
        }
    }

    pub(super) fn take(&mut self) -> BytesMut {
        self.bytes.split()
    }

    pub(super) fn tell(&mut self, control: Control<'_>) {
        packets::write(self.protocol, control, &mut self.bytes);
    }

    pub(super) fn refuse_as_too_large(&mut self, packet_id: u16) {
        packets::write_too_large(packet_id, &mut self.bytes);
    }

    /// Queues a message with the QoS at which the client is to receive it. It has matched `filters` subscriptions.
    ///
    /// Packet ids are given out as by Mosquitto, on which consumers rely: in sequence, and also to messages that are
    /// dropped. With MQTT 3.1.1 those include the copies for further subscriptions.
    pub(super) fn push(&mut self, message: Message, filters: usize, quirks: BrokerQuirks) {
        if quirks.numbers_on_sending {
            self.backlog.last_sent_id.get_or_insert(0);
        }
        let id = next_id(self.backlog.last_id);
        if message.qos != QoS::AtMostOnce {
            let copies = if self.protocol == Protocol::V311 {
                filters
            } else {
                1
            };
            self.backlog.last_id = (1..copies).fold(id, |id, _| next_id(id));
        }
        let is_full = (quirks.queue_limit).is_some_and(|it| self.backlog.waiting.len() >= it);
        if is_full || self.bytes.len().max(self.backlog.bytes) > MAX_BYTES {
            return;
        }
        if message.qos != QoS::AtMostOnce {
            self.backlog.bytes += size(&message);
            self.backlog.waiting.push_back((id, Stored::new(message)));
            self.send_waiting();
        } else if self.receive_maximum > 0 {
            self.write(&message, 0, false);
        }
    }

    pub(super) fn acknowledged(&mut self, packet_id: u16) {
        let sent = &mut self.backlog.unacknowledged;
        let position = sent.iter().position(|(id, _)| *id == packet_id);
        if let Some((_, message)) = position.and_then(|at| sent.remove(at)) {
            self.backlog.bytes -= size(&message);
            self.send_waiting();
        }
    }

    /// Holds messages back, because the connection has ended.
    pub(super) fn suspend(&mut self) {
        (self.receive_maximum, self.bytes) = (0, BytesMut::new());
    }

    /// Returns a suspended copy.
    pub(super) fn saved(&self) -> Outbox {
        let mut saved = Outbox::new(self.protocol, 0, self.max_packet);
        saved.backlog = self.backlog.clone();
        saved
    }

    pub(super) fn restart(&mut self, quirks: BrokerQuirks) {
        let backlog = &mut self.backlog;
        if quirks.restarts_packet_ids && backlog.unacknowledged.len() + backlog.waiting.len() == 0 {
            backlog.last_id = 0;
        }
        while quirks.forgets_dup_flags
            && let Some((id, message)) = backlog.unacknowledged.pop_back()
        {
            backlog.waiting.push_front((id, Stored::new(message)));
        }
    }

    pub(super) fn take_backlog(&mut self) -> Backlog {
        std::mem::take(&mut self.backlog)
    }

    /// Continues a session, and repeats what was not acknowledged in it.
    pub(super) fn resume(&mut self, backlog: Backlog) {
        for (packet_id, message) in &backlog.unacknowledged {
            self.write(message, *packet_id, true);
        }
        self.backlog = backlog;
        self.send_waiting();
    }

    fn send_waiting(&mut self) {
        while self.backlog.unacknowledged.len() < usize::from(self.receive_maximum)
            && let Some((id, stored)) = self.backlog.waiting.pop_front()
        {
            let id = self.backlog.last_sent_id.map_or(id, next_id);
            match stored.unexpired() {
                Some(message) if self.write(&message, id, false) => {
                    self.backlog.last_sent_id = self.backlog.last_sent_id.and(Some(id));
                    self.backlog.unacknowledged.push_back((id, message));
                }
                _ => self.backlog.bytes -= size(&stored.message),
            }
        }
    }

    fn write(&mut self, message: &Message, packet_id: u16, dup: bool) -> bool {
        let (protocol, max) = (self.protocol, self.max_packet);
        packets::write_message(protocol, message, (packet_id, dup), max, &mut self.bytes)
    }
}

fn next_id(id: u16) -> u16 {
    id.checked_add(1).unwrap_or(1)
}

fn size(message: &Message) -> usize {
    message.topic.len() + message.payload.len()
}
