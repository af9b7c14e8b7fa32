//! A blocking MQTT client that knows nothing of a cluster, as a panel or a PLC would be.

use std::collections::VecDeque;
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::PATIENCE;
use crate::packet::{Fields, encode, kind, read_packet, string, with_length};

/// Only one packet waits for its answer at a time.
const PACKET_ID: &[u8] = &[0, 1];

const PAYLOAD_FORMAT: u8 = 0x01;
const MESSAGE_EXPIRY: u8 = 0x02;
const RESPONSE_TOPIC: u8 = 0x08;

/// A message that a [`PlainClient`] has received.
#[derive(Debug)]
#[allow(missing_docs, reason = "the specification's names")]
pub struct Message {
    pub topic: String,
    pub payload: String,
    pub retain: bool,
    pub expiry_secs: Option<u32>,
}

/// One session. Every method panics if the broker ends it, or does not answer within [`PATIENCE`].
pub struct PlainClient {
    stream: TcpStream,
    version: u8,
    received: VecDeque<Message>,
}

impl PlainClient {
    /// Connects to `mqtt://host:port` by MQTT 5.
    pub fn connect(url: &str) -> Self {
        Self::open(url, 5, None)
    }

    /// Connects by MQTT 3.1.1.
    pub fn connect_v311(url: &str) -> Self {
        Self::open(url, 4, None)
    }

    /// Connects by MQTT 5, as this user.
    pub fn log_in(url: &str, user: &str, password: &str) -> Self {
        Self::open(url, 5, Some([user, password]))
    }

    fn open(url: &str, version: u8, login: Option<[&str; 2]>) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let address = url.strip_prefix("mqtt://").expect("mqtt://host:port");
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream.set_nodelay(true).expect("a TCP socket");
        let mut client = Self {
            stream,
            version,
            received: VecDeque::new(),
        };
        let id = format!("plain{}", COUNT.fetch_add(1, Ordering::Relaxed));
        // A clean start, and no keep alive.
        let head = [version, if login.is_some() { 0xC2 } else { 0x02 }, 0, 0];
        let login: Vec<u8> = login.into_iter().flatten().flat_map(string).collect();
        let properties = client.properties(&[]);
        client.send(
            kind::CONNECT,
            0,
            &[&string("MQTT"), &head, &properties, &string(&id), &login],
        );
        let code = client.await_packet(kind::CONNACK)[3];
        assert_eq!(code, 0, "the broker refuses the session");
        client
    }

    /// Subscribes at QoS 0, and waits until the broker has the subscription.
    pub fn subscribe(&mut self, filter: &str) {
        let properties = self.properties(&[]);
        self.send(
            kind::SUBSCRIBE,
            2,
            &[PACKET_ID, &properties, &string(filter), &[0]],
        );
        let code = self.await_packet(kind::SUBACK).pop();
        assert_eq!(code, Some(0), "the broker refuses {filter}");
    }

    /// Publishes at QoS 0.
    pub fn publish(&mut self, topic: &str, payload: impl AsRef<[u8]>) {
        let properties = self.properties(&[]);
        self.send(
            kind::PUBLISH,
            0,
            &[&string(topic), &properties, payload.as_ref()],
        );
    }

    /// Publishes at QoS 0, with a response topic. Needs MQTT 5.
    pub fn publish_request(&mut self, topic: &str, response_topic: &str, payload: &str) {
        let properties = self.properties(&[&[RESPONSE_TOPIC], &string(response_topic)]);
        self.send(
            kind::PUBLISH,
            0,
            &[&string(topic), &properties, payload.as_bytes()],
        );
    }

    /// Publishes a retained message, and waits until the broker has it.
    pub fn retain(&mut self, topic: &str, payload: impl AsRef<[u8]>) {
        let properties = self.properties(&[]);
        self.send(
            kind::PUBLISH,
            3,
            &[&string(topic), PACKET_ID, &properties, payload.as_ref()],
        );
        self.await_packet(kind::PUBACK);
    }

    /// The next message, or `None` if none comes in time.
    pub fn receive(&mut self, timeout: Duration) -> Option<Message> {
        while self.received.is_empty() {
            self.read(timeout)?;
        }
        self.received.pop_front()
    }

    /// The messages that the broker has sent so far, and that [`PlainClient::receive`] has not returned.
    pub fn messages(&mut self) -> &[Message] {
        self.send(kind::PINGREQ, 0, &[]);
        self.await_packet(kind::PINGRESP);
        self.received.make_contiguous()
    }

    /// The retained messages that match a filter, sorted by topic.
    pub fn retained(mut self, filter: &str) -> Vec<Message> {
        self.subscribe(filter);
        self.messages();
        let mut retained = Vec::from(self.received);
        retained.retain(|message| message.retain);
        retained.sort_by(|one, other| one.topic.cmp(&other.topic));
        retained
    }

    /// The payload of the first of [`PlainClient::retained`], or an empty string.
    pub fn retained_payload(self, filter: &str) -> String {
        let first = self.retained(filter).into_iter().next();
        first.map(|message| message.payload).unwrap_or_default()
    }

    /// Sends one request, and returns the answer on `TOPIC/1`: an empty string if none comes in time.
    pub fn request(mut self, topic: &str, payload: &str, timeout: Duration) -> String {
        let response_topic = format!("{topic}/1");
        self.subscribe(&response_topic);
        self.publish_request(topic, &response_topic, payload);
        let answer = self.receive(timeout);
        answer.map(|answer| answer.payload).unwrap_or_default()
    }

    fn properties(&self, fields: &[&[u8]]) -> Vec<u8> {
        match self.version {
            5 => with_length(&fields.concat()),
            _ => Vec::new(),
        }
    }

    fn send(&mut self, kind: u8, flags: u8, fields: &[&[u8]]) {
        let sent = self.stream.write_all(&encode(kind, flags, fields));
        sent.expect("the session lasts");
    }

    fn await_packet(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let packet = self.read(PATIENCE).expect("the broker answers");
            if packet[0] >> 4 == kind {
                return packet;
            }
        }
    }

    /// Reads a packet that begins to arrive in time, and keeps it if it is a message.
    fn read(&mut self, timeout: Duration) -> Option<Vec<u8>> {
        let stream = &mut self.stream;
        stream.set_read_timeout(Some(timeout)).expect("a timeout");
        let peeked = stream.peek(&mut [0]);
        if peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            return None;
        }
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let packet = read_packet(stream).expect("the session lasts");
        if packet[0] >> 4 == kind::PUBLISH {
            let message = decode_message(&packet, self.version);
            self.received.push_back(message.expect("a valid PUBLISH"));
        }
        Some(packet)
    }
}

fn decode_message(packet: &[u8], version: u8) -> Option<Message> {
    let mut fields = Fields::of(packet)?;
    Some(Message {
        topic: fields.string()?,
        expiry_secs: expiry_secs(Fields(fields.properties(version)?)),
        payload: String::from_utf8_lossy(fields.0).into_owned(),
        retain: packet[0] & 1 == 1,
    })
}

/// The other properties of the product's messages are strings.
fn expiry_secs(mut properties: Fields<'_>) -> Option<u32> {
    loop {
        match properties.byte()? {
            MESSAGE_EXPIRY => return Some(u32::from_be_bytes(*properties.0.first_chunk()?)),
            PAYLOAD_FORMAT => _ = properties.byte()?,
            _ => _ = properties.string()?,
        }
    }
}
