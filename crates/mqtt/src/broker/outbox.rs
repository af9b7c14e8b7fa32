//! What waits for one client.

use std::collections::VecDeque;

use bytes::BytesMut;
use rumqttc_v5::mqttbytes::QoS;

use super::packets::{self, Control, Message, Stored};
use crate::codec::Protocol;

/// How much may wait for a client that does not read. What comes on top is dropped.
const MAX_BYTES: usize = 64 << 20;

pub(super) struct Outbox {
    protocol: Protocol,
    max_packet: Option<u32>,
    /// Packets, ready to be written.
    bytes: BytesMut,
    /// Messages at QoS 1 that wait for acknowledgements of earlier ones, and their payloads' size.
    waiting: VecDeque<Stored>,
    waiting_bytes: usize,
    unacknowledged: u16,
    receive_maximum: u16,
    last_id: u16,
}

impl Outbox {
    pub(super) fn new(protocol: Protocol, receive_maximum: u16, max_packet: Option<u32>) -> Self {
        Self {
            protocol,
            max_packet,
            bytes: BytesMut::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            unacknowledged: 0,
            receive_maximum,
            last_id: 0,
        }
    }

    pub(super) fn take(&mut self) -> BytesMut {
        self.bytes.split()
    }

    pub(super) fn tell(&mut self, control: Control<'_>) {
        packets::write(self.protocol, control, &mut self.bytes);
    }

    /// The message is to be at the quality that the client hears it with.
    pub(super) fn push(&mut self, message: Message) {
        if self.bytes.len() + self.waiting_bytes > MAX_BYTES {
            return;
        }
        if message.qos == QoS::AtMostOnce {
            packets::write_message(self.protocol, &message, 0, self.max_packet, &mut self.bytes);
        } else if self.unacknowledged < self.receive_maximum && self.waiting.is_empty() {
            self.write(&message);
        } else {
            self.waiting_bytes += message.payload.len();
            self.waiting.push_back(Stored::new(message));
        }
    }

    /// The client has acknowledged a message: others may follow.
    pub(super) fn acknowledged(&mut self) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
        while self.unacknowledged < self.receive_maximum
            && let Some(stored) = self.waiting.pop_front()
        {
            self.waiting_bytes -= stored.message.payload.len();
            if let Some(message) = stored.unexpired() {
                self.write(&message);
            }
        }
    }

    fn write(&mut self, message: &Message) {
        let id = self.last_id.checked_add(1).unwrap_or(1);
        let (protocol, max) = (self.protocol, self.max_packet);
        if packets::write_message(protocol, message, id, max, &mut self.bytes) {
            self.last_id = id;
            self.unacknowledged += 1;
        }
    }
}
