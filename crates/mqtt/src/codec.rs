//! Both versions of MQTT behind one set of packets: those that a client at QoS 0 and 1 exchanges.
//!
//! The library's codecs do the bytes, but for reason codes (`acks`) and a PUBLISH of MQTT 5 (`publish`). What remains here is
//! the union of the two versions. Nothing from outside may panic here: the test below feeds
//! mutated packets.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rumqttc_v4::mqttbytes as m4;
use rumqttc_v5::mqttbytes as m5;

use crate::acks::{self, Ack};
use crate::answer::Answer;
use crate::options::{Qos, Will};
use crate::persistent::Persistence;
use crate::publish;
use crate::reason::DisconnectReason;
use crate::url::Credentials;

use m4::v4 as v311;
use m5::v5;

/// How many QoS 1 publishes the broker may have outstanding towards us (MQTT 5).
const RECEIVE_MAXIMUM: u16 = 256;

/// Some brokers hang up at a larger Maximum Packet Size. Without the property, MQTT's own limit applies.
const MAX_ANNOUNCED_PACKET: u32 = 268_435_455;

/// The protocol version of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    V5,
    V311,
}

impl Protocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V5 => "5",
            Self::V311 => "3.1.1",
        }
    }
}

pub(crate) struct Codec {
    pub(crate) protocol: Protocol,
    /// The largest packet accepted.
    pub(crate) max_incoming: usize,
    /// `None` for a clean session.
    pub(crate) persistence: Option<Persistence>,
}

/// What CONNECT says.
pub(crate) struct Connect<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) will: Option<&'a Will>,
    pub(crate) credentials: Option<&'a Credentials>,
    pub(crate) keep_alive_secs: u16,
}

/// A publish on its way out.
#[derive(Clone, Debug)]
pub(crate) struct Publish {
    pub(crate) topic: Arc<str>,
    pub(crate) payload: Bytes,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    pub(crate) properties: Properties,
}

/// The MQTT 5 properties of a message. With MQTT 3.1.1 they are neither sent nor received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// The topic on which the sender expects a reply.
    pub response_topic: Option<String>,
    /// The bytes by which the sender of a request recognises its reply.
    pub correlation_data: Option<Bytes>,
    /// The seconds after which the broker drops the message, also a retained one.
    pub expiry_seconds: Option<u32>,
    /// The payload's type, such as `application/json`.
    pub content_type: Option<String>,
    /// Names and values, in their order. A name can occur more than once.
    pub user_properties: Vec<(String, String)>,
}

impl Properties {
    /// Returns all strings in the properties.
    #[doc(hidden)]
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let pairs = self
            .user_properties
            .iter()
            .flat_map(|(name, value)| [name, value]);
        self.response_topic
            .iter()
            .chain(&self.content_type)
            .chain(pairs)
            .map(String::as_str)
    }

    /// What they add to a packet at most, with a byte of kind and two of length each.
    pub fn size(&self) -> usize {
        let texts: usize = self.texts().map(|it| it.len() + 3).sum();
        let data = self
            .correlation_data
            .as_ref()
            .map_or(0, |data| data.len() + 3);
        texts + data + self.expiry_seconds.map_or(0, |_| 5)
    }

    fn to_v5(&self) -> Option<v5::PublishProperties> {
        if *self == Properties::default() {
            return None;
        }
        Some(v5::PublishProperties {
            response_topic: self.response_topic.clone(),
            correlation_data: self.correlation_data.clone(),
            message_expiry_interval: self.expiry_seconds,
            content_type: self.content_type.clone(),
            user_properties: self.user_properties.clone(),
            ..v5::PublishProperties::default()
        })
    }
}

/// A packet from the broker.
#[derive(Debug)]
pub(crate) enum Received {
    ConnAck(Accepted),
    /// A CONNACK that refuses.
    Refused(Answer),
    Publish {
        topic: String,
        payload: Bytes,
        retain: bool,
        properties: Properties,
        /// At QoS 1: the id to acknowledge.
        packet_id: Option<u16>,
        duplicate: bool,
        subscription_ids: Vec<usize>,
        /// No subscription asks for that, but aedes does not always downgrade. It needs a PUBREC instead of a PUBACK.
        is_qos_2: bool,
    },
    PubAck {
        /// The message matched no subscription.
        is_unheard: bool,
        packet_id: u16,
        /// Why, if the broker did not take the message.
        refused: Option<Answer>,
    },
    SubAck {
        packet_id: u16,
        /// For each filter, why it was refused, if it was.
        refused: Vec<Option<Answer>>,
    },
    UnsubAck {
        packet_id: u16,
    },
    PubRel(u16),
    PingResp,
    Disconnect(Answer),
}

/// What the broker allows us, from its CONNACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    /// QoS 1 publishes that may be unacknowledged.
    pub(crate) receive_maximum: u16,
    pub(crate) max_packet: Option<usize>,
    pub(crate) max_qos: Qos,
    /// Whether the broker keeps retained messages, as far as it says (MQTT 5 only).
    pub(crate) retains: bool,
    pub(crate) has_subscription_ids: bool,
    pub(crate) session_present: bool,
    /// Overrides our session expiry.
    pub(crate) session_expiry_secs: Option<u32>,
    /// Overrides our keep alive.
    pub(crate) keep_alive_secs: Option<u16>,
}

impl Codec {
    /// Takes the next whole packet from the front of `buffer`, if it is all there.
    pub(crate) fn decode(
        &self,
        buffer: &mut BytesMut,
    ) -> Result<Option<Received>, DisconnectReason> {
        if let Some(ack) = acks::take(buffer, self.protocol == Protocol::V5, self.max_incoming) {
            return received_ack(ack).map(Some);
        }
        if self.protocol == Protocol::V5
            && let Some((head, length)) = publish::lengths(buffer, self.max_incoming)
        {
            let packet = buffer.split_to(head + length).freeze();
            let read = publish::read(packet[0], packet.slice(head..));
            return read
                .map(Some)
                .ok_or_else(|| protocol_error("a malformed publish"));
        }
        // The library says `InsufficientBytes` of a packet that has not all arrived, which stays in
        // the buffer, and of a whole packet too short for its fields, which is taken out.
        let before = buffer.len();
        match self.protocol {
            Protocol::V5 => {
                let max = u32::try_from(self.max_incoming).unwrap_or(u32::MAX);
                match v5::Packet::read(buffer, Some(max)) {
                    Ok(packet) => received_v5(packet).map(Some),
                    Err(m5::Error::InsufficientBytes(_)) if buffer.len() == before => Ok(None),
                    Err(m5::Error::PayloadSizeLimitExceeded { pkt_size, max }) => {
                        Err(DisconnectReason::PacketTooLarge {
                            size: pkt_size,
                            max: max as usize,
                        })
                    }
                    Err(error) => Err(protocol_error(error)),
                }
            }
            Protocol::V311 => match v311::Packet::read(buffer, self.max_incoming) {
                Ok(packet) => received_v311(packet).map(Some),
                Err(m4::Error::InsufficientBytes(_)) if buffer.len() == before => Ok(None),
                Err(m4::Error::PayloadSizeLimitExceeded(size)) => {
                    Err(DisconnectReason::PacketTooLarge {
                        size,
                        max: self.max_incoming,
                    })
                }
                Err(error) => Err(protocol_error(error)),
            },
        }
    }

    pub(crate) fn connect(
        &self,
        connect: &Connect<'_>,
        out: &mut BytesMut,
    ) -> Result<(), DisconnectReason> {
        match self.protocol {
            Protocol::V5 => encode_v5(&connect_v5(connect, self), out),
            Protocol::V311 => encode_v311(&connect_v311(connect, self), out),
        }
    }

    pub(crate) fn subscribe(
        &self,
        packet_id: u16,
        filters: &[(String, Qos)],
        no_local: &[String],
        id: Option<usize>,
        out: &mut BytesMut,
    ) -> Result<(), DisconnectReason> {
        match self.protocol {
            Protocol::V5 => {
                let filters = filters.iter().map(|(filter, qos)| {
                    let mut subscription = v5::SubscribeFilter::new(filter, wire_qos(*qos));
                    subscription.nolocal = no_local.contains(filter);
                    if let Some(persistence) = self.persistence {
                        subscription.preserve_retain = persistence.retain_as_published;
                        subscription.retain_forward_rule = v5::RetainForwardRule::Never;
                    }
                    subscription
                });
                let properties = id.map(|id| v5::SubscribeProperties {
                    id: Some(id),
                    user_properties: Vec::new(),
                });
                let mut subscribe = v5::Subscribe::new_many(filters, properties);
                subscribe.pkid = packet_id;
                encode_v5(&v5::Packet::Subscribe(subscribe), out)
            }
            Protocol::V311 => {
                let filters = filters.iter().map(|(filter, qos)| {
                    v311::SubscribeFilter::new(filter.clone(), wire_qos(*qos))
                });
                let mut subscribe = v311::Subscribe::new_many(filters);
                subscribe.pkid = packet_id;
                encode_v311(&v311::Packet::Subscribe(subscribe), out)
            }
        }
    }

    pub(crate) fn unsubscribe(
        &self,
        packet_id: u16,
        filters: Vec<String>,
        out: &mut BytesMut,
    ) -> Result<(), DisconnectReason> {
        match self.protocol {
            Protocol::V5 => {
                let packet = v5::Unsubscribe {
                    pkid: packet_id,
                    filters,
                    properties: None,
                };
                encode_v5(&v5::Packet::Unsubscribe(packet), out)
            }
            Protocol::V311 => {
                let packet = v311::Unsubscribe {
                    pkid: packet_id,
                    topics: filters,
                };
                encode_v311(&v311::Packet::Unsubscribe(packet), out)
            }
        }
    }

    /// `packet_id` is not 0 at QoS 1 and ignored at QoS 0.
    pub(crate) fn publish(
        &self,
        publish: &Publish,
        packet_id: u16,
        out: &mut BytesMut,
    ) -> Result<(), DisconnectReason> {
        let packet = v5::Publish {
            dup: false,
            qos: wire_qos(publish.qos),
            retain: publish.retain,
            topic: Bytes::copy_from_slice(publish.topic.as_bytes()),
            pkid: packet_id,
            payload: publish.payload.clone(),
            properties: publish.properties.to_v5(),
        };
        encode_publish(self.protocol, packet, None, out)
    }

    pub(crate) fn puback(
        &self,
        packet_id: u16,
        out: &mut BytesMut,
    ) -> Result<(), DisconnectReason> {
        match self.protocol {
            Protocol::V5 => encode_v5(&v5::Packet::PubAck(v5::PubAck::new(packet_id, None)), out),
            Protocol::V311 => encode_v311(&v311::Packet::PubAck(v311::PubAck::new(packet_id)), out),
        }
    }

    pub(crate) fn pubrec(&self, packet_id: u16, out: &mut BytesMut) {
        out.extend([[0x50, 2], packet_id.to_be_bytes()].as_flattened());
    }

    pub(crate) fn pubcomp(&self, packet_id: u16, out: &mut BytesMut) {
        out.extend([[0x70, 2], packet_id.to_be_bytes()].as_flattened());
    }

    pub(crate) fn pingreq(&self, out: &mut BytesMut) {
        out.extend_from_slice(&[0xC0, 0]);
    }

    /// Normal disconnection: the broker drops the will. The same two bytes in both versions.
    pub(crate) fn disconnect(&self, out: &mut BytesMut) {
        out.extend_from_slice(&[0xE0, 0]);
    }
}

/// Writes a PUBLISH in either version; MQTT 3.1.1 has neither properties nor a limit that the receiver has announced.
pub(crate) fn encode_publish(
    protocol: Protocol,
    publish: v5::Publish,
    max_packet: Option<u32>,
    out: &mut BytesMut,
) -> Result<(), DisconnectReason> {
    if protocol == Protocol::V5 {
        return write_whole(out, |out| {
            v5::Packet::Publish(publish).write(out, max_packet)
        });
    }
    let packet = v311::Publish {
        dup: publish.dup,
        qos: publish.qos,
        retain: publish.retain,
        topic: publish.topic,
        pkid: publish.pkid,
        payload: publish.payload,
    };
    encode_v311(&v311::Packet::Publish(packet), out)
}

pub(crate) fn encode_v5(packet: &v5::Packet, out: &mut BytesMut) -> Result<(), DisconnectReason> {
    write_whole(out, |out| packet.write(out, None))
}

pub(crate) fn encode_v311(
    packet: &v311::Packet,
    out: &mut BytesMut,
) -> Result<(), DisconnectReason> {
    write_whole(out, |out| packet.write(out, usize::MAX))
}

/// The library writes a packet's head before it checks the rest, so a refused packet is cut
/// off again: half a packet would garble all that follow.
fn write_whole<E: std::fmt::Display>(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<usize, E>,
) -> Result<(), DisconnectReason> {
    let before = out.len();
    write(out).map(drop).map_err(|error| {
        out.truncate(before);
        let detail = error.to_string().to_lowercase();
        DisconnectReason::InvalidSetup { detail }
    })
}

/// A DISCONNECT may end after its reason code, and means the same as with an empty list of properties
/// [MQTT-3.14.2.2.1], which the library does not expect.
#[cfg(feature = "broker")]
pub(crate) fn complete_disconnect(buffer: &mut BytesMut) {
    if matches!(buffer[..], [0xE0, 0x01, _, ..]) {
        let rest = buffer.split_off(3);
        buffer[1] = 0x02;
        buffer.extend_from_slice(&[0]);
        buffer.unsplit(rest);
    }
}

fn connect_v5(connect: &Connect<'_>, codec: &Codec) -> v5::Packet {
    let will = connect.will.map(|will| v5::LastWill {
        topic: Bytes::copy_from_slice(will.topic.as_bytes()),
        message: will.payload.clone(),
        qos: wire_qos(will.qos),
        retain: will.retain,
        properties: None,
    });
    let auth = match connect.credentials {
        Some(credentials) => v5::ConnectAuth::UsernamePassword {
            username: credentials.username().to_owned(),
            password: Bytes::copy_from_slice(credentials.password().as_bytes()),
        },
        None => v5::ConnectAuth::None,
    };
    let mut properties = v5::ConnectProperties::new();
    let clean_start = codec.persistence.is_none_or(|it| it.is_clean);
    properties.max_packet_size = u32::try_from(codec.max_incoming)
        .ok()
        .filter(|max| codec.persistence.is_none() && *max <= MAX_ANNOUNCED_PACKET);
    properties.receive_maximum = Some(codec.persistence.map_or(RECEIVE_MAXIMUM, |it| it.window));
    properties.session_expiry_interval = codec.persistence.map(Persistence::expiry_secs);
    let packet = v5::Connect {
        keep_alive: connect.keep_alive_secs,
        client_id: connect.client_id.to_owned(),
        clean_start,
        properties: Some(properties),
    };
    v5::Packet::Connect(packet, will, auth)
}

fn connect_v311(connect: &Connect<'_>, codec: &Codec) -> v311::Packet {
    let mut packet = v311::Connect::new(connect.client_id);
    packet.keep_alive = connect.keep_alive_secs;
    packet.clean_session = codec.persistence.is_none_or(|it| it.is_clean);
    packet.last_will = connect.will.map(|will| v311::LastWill {
        topic: will.topic.clone(),
        message: will.payload.clone(),
        qos: wire_qos(will.qos),
        retain: will.retain,
    });
    if let Some(credentials) = connect.credentials {
        let password = Bytes::copy_from_slice(credentials.password().as_bytes());
        packet.set_credentials(credentials.username(), password);
    }
    v311::Packet::Connect(packet)
}

fn received_ack(ack: Ack) -> Result<Received, DisconnectReason> {
    Ok(match ack {
        Ack::NotConnected(answer) => Received::Refused(answer),
        Ack::Published(packet_id, refused) => Received::PubAck {
            packet_id,
            refused,
            is_unheard: false,
        },
        Ack::Unheard(packet_id) => Received::PubAck {
            packet_id,
            refused: None,
            is_unheard: true,
        },
        Ack::Subscribed(packet_id, refused) => Received::SubAck { packet_id, refused },
        Ack::Unsubscribed(packet_id) => Received::UnsubAck { packet_id },
        Ack::Disconnect(answer) => Received::Disconnect(answer),
        Ack::Malformed => return Err(protocol_error("an answer that is too short")),
    })
}

fn received_v5(packet: v5::Packet) -> Result<Received, DisconnectReason> {
    Ok(match packet {
        v5::Packet::ConnAck(connack) => Received::ConnAck(accepted(
            connack.session_present,
            connack.properties.as_ref(),
        )),
        v5::Packet::PubRel(release) => Received::PubRel(release.pkid),
        v5::Packet::PingResp => Received::PingResp,
        other => return Err(unexpected(&other.packet_type())),
    })
}

fn accepted(session_present: bool, properties: Option<&v5::ConnAckProperties>) -> Accepted {
    Accepted {
        session_present,
        session_expiry_secs: properties.and_then(|properties| properties.session_expiry_interval),
        // Zero is a protocol error; one at a time is the careful reading of it.
        receive_maximum: properties
            .and_then(|properties| properties.receive_max)
            .unwrap_or(u16::MAX)
            .max(1),
        max_packet: properties
            .and_then(|properties| properties.max_packet_size)
            .map(|size| size as usize),
        max_qos: match properties.and_then(|properties| properties.max_qos) {
            Some(0) => Qos::AtMostOnce,
            _ => Qos::AtLeastOnce,
        },
        retains: properties.and_then(|properties| properties.retain_available) != Some(0),
        has_subscription_ids: properties.and_then(|it| it.subscription_identifiers_available)
            != Some(0),
        keep_alive_secs: properties.and_then(|properties| properties.server_keep_alive),
    }
}

fn received_v311(packet: v311::Packet) -> Result<Received, DisconnectReason> {
    Ok(match packet {
        v311::Packet::ConnAck(connack) => {
            Received::ConnAck(accepted(connack.session_present, None))
        }
        v311::Packet::Publish(publish) => Received::Publish {
            subscription_ids: Vec::new(),
            packet_id: (publish.qos != m5::QoS::AtMostOnce).then_some(publish.pkid),
            is_qos_2: publish.qos == m5::QoS::ExactlyOnce,
            topic: topic(&publish.topic)?,
            duplicate: publish.dup,
            payload: publish.payload,
            retain: publish.retain,
            properties: Properties::default(),
        },
        v311::Packet::PubRel(release) => Received::PubRel(release.pkid),
        v311::Packet::PingResp => Received::PingResp,
        other => return Err(unexpected(&other.packet_type())),
    })
}

fn topic(bytes: &[u8]) -> Result<String, DisconnectReason> {
    match std::str::from_utf8(bytes) {
        Ok(topic) if !topic.is_empty() => Ok(topic.to_owned()),
        // We offer no topic aliases, so an empty topic stands for nothing.
        _ => Err(DisconnectReason::Protocol {
            detail: "a publish without a readable topic".to_owned(),
        }),
    }
}

fn wire_qos(qos: Qos) -> m5::QoS {
    match qos {
        Qos::AtMostOnce => m5::QoS::AtMostOnce,
        Qos::AtLeastOnce => m5::QoS::AtLeastOnce,
    }
}

/// `packet` is the library's packet type, named as in the specification but for the case.
fn unexpected(packet: &impl std::fmt::Debug) -> DisconnectReason {
    let name = format!("{packet:?}").to_uppercase();
    DisconnectReason::Protocol {
        detail: format!("an unexpected {name}"),
    }
}

fn protocol_error(error: impl std::fmt::Display) -> DisconnectReason {
    DisconnectReason::Protocol {
        detail: error.to_string().to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn a_packet_limit_that_some_brokers_reject_is_not_announced() {
        let connect = Connect {
            client_id: "a",
            will: None,
            credentials: None,
            keep_alive_secs: 5,
        };
        for (max_incoming, announced) in [(4_096, Some(4_096)), (crate::MQTT_MAX_PACKET, None)] {
            let codec = Codec {
                max_incoming,
                ..codec(Protocol::V5)
            };
            let v5::Packet::Connect(packet, ..) = connect_v5(&connect, &codec) else {
                panic!("no CONNECT");
            };
            assert_eq!(packet.properties.unwrap().max_packet_size, announced);
        }
    }

    fn codec(protocol: Protocol) -> Codec {
        Codec {
            persistence: None,
            protocol,
            max_incoming: 4096,
        }
    }

    /// Valid packets that a broker sends, per version.
    fn seeds(protocol: Protocol) -> Vec<Vec<u8>> {
        let both: &[&[u8]] = &[
            &[0x40, 2, 0, 1],
            &[0xD0, 0],
            &[0x50, 2, 0, 1],
            &[0x62, 2, 0, 1],
        ];
        let v311: &[&[u8]] = &[
            &[0x20, 2, 0, 0],
            &[0x30, 5, 0, 1, b'a', 1, 2],
            &[0x32, 7, 0, 1, b'a', 0, 7, 1, 2],
            &[0x90, 3, 0, 1, 1],
        ];
        let v5: &[&[u8]] = &[
            &[0x20, 3, 0, 0, 0],
            &[0x20, 11, 0, 0, 8, 0x21, 0, 20, 0x22, 0, 10, 0x24, 1],
            &[0x20, 8, 0, 0, 5, 0x27, 0, 1, 0, 0],
            &[0x30, 6, 0, 1, b'a', 0, 1, 2],
            &[0x32, 8, 0, 1, b'a', 0, 7, 0, 1, 2],
            &[0x30, 13, 0, 1, b'a', 7, 0x26, 0, 1, b'k', 0, 1, b'v', 1, 2],
            &[0x40, 4, 0, 1, 0x87, 0],
            &[0x90, 4, 0, 1, 0, 1],
            &[0xE0, 2, 0x8E, 0],
            &[0xE0, 1, 0x8B],
            &[0xF0, 2, 0x18, 0],
        ];
        let own = if protocol == Protocol::V5 { v5 } else { v311 };
        both.iter().chain(own).map(|seed| seed.to_vec()).collect()
    }

    #[test]
    fn no_bytes_from_a_broker_panic_the_codec() {
        for protocol in [Protocol::V5, Protocol::V311] {
            let (codec, seeds) = (codec(protocol), seeds(protocol));
            let mut random = fastrand::Rng::with_seed(7);
            let mut decoded = 0;
            for _ in 0..60_000 {
                let mut bytes = BytesMut::new();
                for _ in 0..random.usize(1..4) {
                    let mut packet = seeds[random.usize(..seeds.len())].clone();
                    for _ in 0..random.usize(..4) {
                        match random.u8(..4) {
                            0 => {
                                let at = random.usize(..packet.len());
                                packet[at] = random.u8(..);
                            }
                            1 => {
                                let at = random.usize(..packet.len());
                                packet[at] ^= 1 << random.u8(..8);
                            }
                            2 => {
                                packet.push(random.u8(..));
                                packet[1] = packet[1].wrapping_add(1);
                            }
                            _ => {
                                packet.truncate(packet.len().max(3) - 1);
                                packet[1] = packet[1].wrapping_sub(1);
                            }
                        }
                    }
                    bytes.extend_from_slice(&packet);
                }
                while let Ok(Some(_)) = codec.decode(&mut bytes) {
                    decoded += 1;
                }
            }
            assert!(
                decoded > 10_000,
                "the mutations left too little to decode: {decoded}"
            );
        }
    }

    #[test]
    fn a_refused_packet_leaves_no_bytes_behind() {
        for protocol in [Protocol::V5, Protocol::V311] {
            let mut out = BytesMut::from(&b"before"[..]);
            let publish = Publish {
                topic: "a/#".into(),
                payload: Bytes::new(),
                qos: Qos::AtMostOnce,
                retain: false,
                properties: Properties::default(),
            };
            assert!(codec(protocol).publish(&publish, 0, &mut out).is_err());
            assert_eq!(&out[..], b"before");
        }
    }

    #[test]
    fn where_an_answer_goes_and_to_what_comes_as_it_was_said() {
        let publish = Publish {
            topic: "req/panel".into(),
            payload: "x".into(),
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties {
                response_topic: Some("req/panel/answer".to_owned()),
                correlation_data: Some(Bytes::from_static(&[0, 0xFF])),
                expiry_seconds: Some(90),
                content_type: Some("text/plain".to_owned()),
                user_properties: vec![("unit".to_owned(), "kWh".to_owned())],
            },
        };
        for (protocol, expected) in [
            (Protocol::V5, publish.properties.clone()),
            (Protocol::V311, Properties::default()),
        ] {
            let codec = codec(protocol);
            let mut out = BytesMut::new();
            codec.publish(&publish, 0, &mut out).unwrap();
            assert!(out.len() <= "req/panel".len() + 1 + 16 + publish.properties.size());
            match codec.decode(&mut out).unwrap() {
                Some(Received::Publish { properties, .. }) => assert_eq!(properties, expected),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_311_broker_refusing_version_5_is_understood() {
        let mut bytes = BytesMut::from(&[0x20, 2, 0, 1][..]);
        let packet = codec(Protocol::V5).decode(&mut bytes).unwrap();
        assert_matches!(packet, Some(Received::Refused(answer)) if answer.code() == 1);
    }

    /// Mosquitto 2.0 says goodbye like this, and was told not to speak MQTT as it should.
    #[test]
    fn a_goodbye_of_a_reason_and_no_properties_is_understood() {
        let mut bytes = BytesMut::from(&[0xE0, 1, 0x8E, 0xD0, 0][..]);
        let codec = codec(Protocol::V5);
        let goodbye = codec.decode(&mut bytes).unwrap();
        assert_matches!(goodbye, Some(Received::Disconnect(answer)) if answer.code() == 0x8E);
        let next = codec.decode(&mut bytes).unwrap();
        assert_matches!(next, Some(Received::PingResp));
        let mut half = BytesMut::from(&[0xE0, 1][..]);
        assert!(codec.decode(&mut half).unwrap().is_none());
    }

    #[test]
    fn a_whole_packet_too_short_for_its_fields_is_an_error_and_no_wait() {
        for protocol in [Protocol::V5, Protocol::V311] {
            let mut bytes = BytesMut::from(&[0x32, 4, 0, 1, b'a', 0][..]);
            assert!(codec(protocol).decode(&mut bytes).is_err());
            let mut bytes = BytesMut::from(&[0x32, 4, 0, 1][..]);
            assert!(codec(protocol).decode(&mut bytes).unwrap().is_none());
        }
    }

    #[test]
    fn an_oversize_packet_is_refused_by_its_head() {
        for protocol in [Protocol::V5, Protocol::V311] {
            let mut bytes = BytesMut::from(&[0x30, 0xFF, 0xFF, 0x7F][..]);
            let error = codec(protocol).decode(&mut bytes).unwrap_err();
            assert_matches!(error, DisconnectReason::PacketTooLarge { max: 4096, .. });
        }
    }
}
