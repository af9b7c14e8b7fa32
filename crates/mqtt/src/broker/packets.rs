//! What a client says to a broker, and is told by it, in both versions of MQTT.

use bytes::{Bytes, BytesMut};
use rumqttc_v4::mqttbytes::{Error as Error311, v4 as v311};
use rumqttc_v5::mqttbytes::{Error as Error5, QoS, v5};
use tokio::time::Instant;

use crate::codec::{Protocol, complete_disconnect, encode_publish, encode_v5, encode_v311};

/// How much of a CONNECT says which version follows: two bytes of length, `MQTT`, the version.
const VERSION_AT: usize = 6;

/// A message on its way, or retained.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) payload: Bytes,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    /// MQTT 5 only.
    pub(super) properties: Option<v5::PublishProperties>,
}

/// A message that the broker holds back: retained, or queued for a slow client.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) message: Message,
    since: Instant,
}

impl Stored {
    pub(super) fn new(message: Message) -> Self {
        Self {
            message,
            since: Instant::now(),
        }
    }

    /// The message with the rest of its expiry interval, or `None` if that has passed [MQTT 5, 3.3.2.3.3].
    pub(super) fn unexpired(&self) -> Option<Message> {
        let mut message = self.message.clone();
        let properties = message.properties.as_mut();
        if let Some(secs) = properties.and_then(|said| said.message_expiry_interval.as_mut()) {
            let waited = u32::try_from(self.since.elapsed().as_secs()).ok()?;
            *secs = secs.checked_sub(waited).filter(|left| *left > 0)?;
        }
        Some(message)
    }
}

/// How a client wants to be told of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wish {
    pub(super) qos: QoS,
    /// Not what the client itself has published.
    pub(super) no_local: bool,
    /// The flag `retain` as it was published.
    pub(super) as_published: bool,
    pub(super) retained: Retained,
    /// The subscription identifier.
    pub(super) id: Option<usize>,
}

/// Which subscriptions are answered with retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retained {
    Each,
    New,
    None,
}

pub(super) struct Connect {
    pub(super) client_id: String,
    pub(super) clean_start: bool,
    /// How long the session outlives this connection.
    pub(super) expiry_secs: u32,
    pub(super) keep_alive_secs: u16,
    pub(super) will: Option<Message>,
    /// How many messages at QoS 1 may be unacknowledged.
    pub(super) receive_maximum: u16,
    pub(super) max_packet: Option<u32>,
}

/// A packet from a client.
pub(super) enum Received {
    Connect(Connect),
    Publish {
        message: Message,
        packet_id: u16,
    },
    /// A message at QoS 1 has arrived.
    PubAck(u16),
    PubRel(u16),
    Subscribe {
        packet_id: u16,
        filters: Vec<(String, Wish)>,
    },
    Unsubscribe {
        packet_id: u16,
        filters: Vec<String>,
    },
    PingReq,
    Disconnect {
        with_will: bool,
    },
}

/// A packet for a client, other than a message.
pub(super) enum Control<'a> {
    /// `Some`: the name that a client without one was given.
    Connected {
        assigned: Option<&'a str>,
        session_present: bool,
        retains: bool,
    },
    PubAck(u16),
    PubRec(u16),
    PubComp(u16),
    /// For each filter the quality that it has; `None` if it is not valid.
    Subscribed {
        packet_id: u16,
        granted: Vec<Option<QoS>>,
    },
    Unsubscribed {
        packet_id: u16,
        count: usize,
    },
    PingResp,
    /// Another connection has the client's name.
    TakenOver,
}

/// Why no more is read from a client.
#[derive(Debug)]
pub(super) struct Malformed;

/// The version that a client speaks; `None` until enough of its CONNECT is there.
pub(super) fn version(bytes: &[u8]) -> Result<Option<Protocol>, Malformed> {
    let length = bytes.iter().skip(1).take(4);
    let Some(last) = length.clone().position(|byte| byte & 0x80 == 0) else {
        return if length.len() < 4 {
            Ok(None)
        } else {
            Err(Malformed)
        };
    };
    let head = last + 2;
    match bytes.get(head..=head + VERSION_AT) {
        None => Ok(None),
        Some([0, 4, b'M', b'Q', b'T', b'T', 5]) => Ok(Some(Protocol::V5)),
        Some([0, 4, b'M', b'Q', b'T', b'T', 4]) => Ok(Some(Protocol::V311)),
        Some(_) => Err(Malformed),
    }
}

/// Takes the next whole packet from the front of `buffer`, if it is all there.
pub(super) fn read(
    protocol: Protocol,
    buffer: &mut BytesMut,
) -> Result<Option<Received>, Malformed> {
    // As in `codec`: too few bytes for a packet, or too few in it.
    let before = buffer.len();
    match protocol {
        Protocol::V5 => {
            complete_disconnect(buffer);
            let before = buffer.len();
            match v5::Packet::read(buffer, None) {
                Ok(packet) => received_v5(packet).map(Some),
                Err(Error5::InsufficientBytes(_)) if buffer.len() == before => Ok(None),
                Err(_) => Err(Malformed),
            }
        }
        Protocol::V311 => match v311::Packet::read(buffer, usize::MAX) {
            Ok(packet) => received_v311(packet).map(Some),
            Err(Error311::InsufficientBytes(_)) if buffer.len() == before => Ok(None),
            Err(_) => Err(Malformed),
        },
    }
}

fn received_v5(packet: v5::Packet) -> Result<Received, Malformed> {
    Ok(match packet {
        v5::Packet::Connect(connect, will, _) => {
            let asked = connect.properties.unwrap_or_default();
            Received::Connect(Connect {
                client_id: connect.client_id,
                keep_alive_secs: connect.keep_alive,
                clean_start: connect.clean_start,
                expiry_secs: asked.session_expiry_interval.unwrap_or(0),
                will: will.map(will_v5).transpose()?,
                receive_maximum: asked.receive_maximum.unwrap_or(u16::MAX).max(1),
                max_packet: asked.max_packet_size,
            })
        }
        v5::Packet::Publish(publish) => {
            let properties = publish.properties.map(|said| v5::PublishProperties {
                topic_alias: None,
                subscription_identifiers: Vec::new(),
                ..said
            });
            Received::Publish {
                packet_id: publish.pkid,
                message: Message {
                    topic: topic(&publish.topic)?,
                    payload: publish.payload,
                    qos: publish.qos,
                    retain: publish.retain,
                    properties,
                },
            }
        }
        v5::Packet::PubAck(ack) => Received::PubAck(ack.pkid),
        v5::Packet::PubRel(release) => Received::PubRel(release.pkid),
        v5::Packet::Subscribe(subscribe) => {
            let id = subscribe.properties.and_then(|it| it.id);
            let filters = subscribe.filters.into_iter();
            Received::Subscribe {
                packet_id: subscribe.pkid,
                filters: filters.map(|it| wish_v5(it, id)).collect(),
            }
        }
        v5::Packet::Unsubscribe(unsubscribe) => Received::Unsubscribe {
            packet_id: unsubscribe.pkid,
            filters: unsubscribe.filters,
        },
        v5::Packet::PingReq => Received::PingReq,
        v5::Packet::Disconnect(disconnect) => Received::Disconnect {
            with_will: disconnect.reason_code != v5::DisconnectReasonCode::NormalDisconnection,
        },
        _ => return Err(Malformed),
    })
}

fn wish_v5(filter: v5::SubscribeFilter, id: Option<usize>) -> (String, Wish) {
    let wish = Wish {
        id,
        qos: filter.qos,
        no_local: filter.nolocal,
        as_published: filter.preserve_retain,
        retained: match filter.retain_forward_rule {
            v5::RetainForwardRule::OnEverySubscribe => Retained::Each,
            v5::RetainForwardRule::OnNewSubscribe => Retained::New,
            v5::RetainForwardRule::Never => Retained::None,
        },
    };
    (filter.path, wish)
}

fn will_v5(will: v5::LastWill) -> Result<Message, Malformed> {
    let properties = will.properties.map(|said| v5::PublishProperties {
        payload_format_indicator: said.payload_format_indicator,
        message_expiry_interval: said.message_expiry_interval,
        response_topic: said.response_topic,
        correlation_data: said.correlation_data,
        user_properties: said.user_properties,
        content_type: said.content_type,
        ..v5::PublishProperties::default()
    });
    Ok(Message {
        topic: topic(&will.topic)?,
        payload: will.message,
        qos: will.qos,
        retain: will.retain,
        properties,
    })
}

fn received_v311(packet: v311::Packet) -> Result<Received, Malformed> {
    let message = |bytes: &[u8], payload, qos, retain| {
        Ok(Message {
            topic: topic(bytes)?,
            payload,
            qos,
            retain,
            properties: None,
        })
    };
    Ok(match packet {
        v311::Packet::Connect(connect) => Received::Connect(Connect {
            client_id: connect.client_id,
            keep_alive_secs: connect.keep_alive,
            will: connect
                .last_will
                .map(|will| message(will.topic.as_bytes(), will.message, will.qos, will.retain))
                .transpose()?,
            clean_start: connect.clean_session,
            expiry_secs: if connect.clean_session { 0 } else { u32::MAX },
            receive_maximum: u16::MAX,
            max_packet: None,
        }),
        v311::Packet::Publish(said) => Received::Publish {
            packet_id: said.pkid,
            message: message(&said.topic, said.payload, said.qos, said.retain)?,
        },
        v311::Packet::PubAck(ack) => Received::PubAck(ack.pkid),
        v311::Packet::PubRel(release) => Received::PubRel(release.pkid),
        v311::Packet::Subscribe(subscribe) => Received::Subscribe {
            packet_id: subscribe.pkid,
            filters: subscribe.filters.into_iter().map(wish_v311).collect(),
        },
        v311::Packet::Unsubscribe(unsubscribe) => Received::Unsubscribe {
            packet_id: unsubscribe.pkid,
            filters: unsubscribe.topics,
        },
        v311::Packet::PingReq => Received::PingReq,
        v311::Packet::Disconnect => Received::Disconnect { with_will: false },
        _ => return Err(Malformed),
    })
}

fn wish_v311(filter: v311::SubscribeFilter) -> (String, Wish) {
    let wish = Wish {
        qos: filter.qos,
        no_local: false,
        as_published: false,
        retained: Retained::Each,
        id: None,
    };
    (filter.path, wish)
}

/// A topic that can be published to.
fn topic(bytes: &[u8]) -> Result<String, Malformed> {
    let topic = std::str::from_utf8(bytes).map_err(|_| Malformed)?;
    let valid = !topic.is_empty() && rumqttc_v5::mqttbytes::valid_topic(topic);
    valid.then(|| topic.to_owned()).ok_or(Malformed)
}

/// Writes a message at QoS 0 or 1. One that the client could not take is left out.
pub(super) fn write_message(
    protocol: Protocol,
    message: &Message,
    (packet_id, dup): (u16, bool),
    max_packet: Option<u32>,
    out: &mut BytesMut,
) -> bool {
    let publish = v5::Publish {
        dup,
        qos: message.qos,
        retain: message.retain,
        topic: Bytes::copy_from_slice(message.topic.as_bytes()),
        pkid: packet_id,
        payload: message.payload.clone(),
        properties: message.properties.clone(),
    };
    encode_publish(protocol, publish, max_packet, out).is_ok()
}

/// Writes a PUBACK with the reason "packet too large". Mosquitto sends that, although MQTT 5 does not list it there.
pub(super) fn write_too_large(packet_id: u16, out: &mut BytesMut) {
    let [high, low] = packet_id.to_be_bytes();
    out.extend_from_slice(&[0x40, 3, high, low, 0x95]);
}

/// Writes anything else. A packet that cannot be encoded is left out.
pub(super) fn write(protocol: Protocol, control: Control<'_>, out: &mut BytesMut) {
    let _ = match protocol {
        Protocol::V5 => encode_v5(&told_v5(control), out),
        Protocol::V311 => told_v311(control).map_or(Ok(()), |told| encode_v311(&told, out)),
    };
}

fn told_v5(control: Control<'_>) -> v5::Packet {
    match control {
        Control::Connected {
            assigned,
            session_present,
            retains,
        } => v5::Packet::ConnAck(v5::ConnAck {
            session_present,
            code: v5::ConnectReturnCode::Success,
            properties: Some(v5::ConnAckProperties {
                session_expiry_interval: None,
                receive_max: None,
                max_qos: None,
                retain_available: (!retains).then_some(0),
                max_packet_size: None,
                assigned_client_identifier: assigned.map(str::to_owned),
                topic_alias_max: None,
                reason_string: None,
                user_properties: Vec::new(),
                wildcard_subscription_available: None,
                subscription_identifiers_available: None,
                shared_subscription_available: Some(0),
                server_keep_alive: None,
                response_information: None,
                server_reference: None,
                authentication_method: None,
                authentication_data: None,
            }),
        }),
        Control::PubAck(id) => v5::Packet::PubAck(v5::PubAck::new(id, None)),
        Control::PubRec(id) => v5::Packet::PubRec(v5::PubRec::new(id, None)),
        Control::PubComp(id) => v5::Packet::PubComp(v5::PubComp::new(id, None)),
        Control::Subscribed { packet_id, granted } => {
            let code = |granted: Option<QoS>| match granted {
                Some(qos) => v5::SubscribeReasonCode::Success(qos),
                None => v5::SubscribeReasonCode::TopicFilterInvalid,
            };
            v5::Packet::SubAck(v5::SubAck {
                pkid: packet_id,
                return_codes: granted.into_iter().map(code).collect(),
                properties: None,
            })
        }
        Control::Unsubscribed { packet_id, count } => v5::Packet::UnsubAck(v5::UnsubAck {
            pkid: packet_id,
            reasons: vec![v5::UnsubAckReason::Success; count],
            properties: None,
        }),
        Control::PingResp => v5::Packet::PingResp,
        Control::TakenOver => v5::Packet::Disconnect(v5::Disconnect::new(
            v5::DisconnectReasonCode::SessionTakenOver,
        )),
    }
}

/// `None`: a broker of that version says nothing, it hangs up.
fn told_v311(control: Control<'_>) -> Option<v311::Packet> {
    Some(match control {
        Control::Connected {
            session_present, ..
        } => {
            let code = v311::ConnectReturnCode::Success;
            v311::Packet::ConnAck(v311::ConnAck::new(code, session_present))
        }
        Control::PubAck(id) => v311::Packet::PubAck(v311::PubAck::new(id)),
        Control::PubRec(id) => v311::Packet::PubRec(v311::PubRec::new(id)),
        Control::PubComp(id) => v311::Packet::PubComp(v311::PubComp::new(id)),
        Control::Subscribed { packet_id, granted } => {
            let code = |granted: Option<QoS>| match granted {
                Some(qos) => v311::SubscribeReasonCode::Success(qos),
                None => v311::SubscribeReasonCode::Failure,
            };
            let codes = granted.into_iter().map(code).collect();
            v311::Packet::SubAck(v311::SubAck::new(packet_id, codes))
        }
        Control::Unsubscribed { packet_id, .. } => {
            v311::Packet::UnsubAck(v311::UnsubAck::new(packet_id))
        }
        Control::PingResp => v311::Packet::PingResp,
        Control::TakenOver => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Packets that clients send, per version.
    fn seeds(protocol: Protocol) -> Vec<Vec<u8>> {
        let both: &[&[u8]] = &[&[0x40, 2, 0, 1], &[0x62, 2, 0, 1], &[0xC0, 0], &[0xE0, 0]];
        let v311: &[&[u8]] = &[
            b"\x10\x0D\0\x04MQTT\x04\x02\0\x3C\0\x01c",
            b"\x10\x13\0\x04MQTT\x04\x06\0\x3C\0\x01c\0\x01w\0\x01x",
            &[0x32, 7, 0, 1, b'a', 0, 7, 1, 2],
            &[0x82, 6, 0, 1, 0, 1, b'a', 1],
            &[0xA2, 5, 0, 1, 0, 1, b'a'],
        ];
        let v5: &[&[u8]] = &[
            b"\x10\x0E\0\x04MQTT\x05\x02\0\x3C\0\0\x01c",
            b"\x10\x15\0\x04MQTT\x05\x06\0\x3C\0\0\x01c\0\0\x01w\0\x01x",
            &[0x32, 8, 0, 1, b'a', 0, 7, 0, 1, 2],
            &[0x34, 12, 0, 1, b'a', 0, 7, 4, 8, 0, 1, b'r', 1, 2],
            &[0x82, 7, 0, 1, 0, 0, 1, b'a', 0x0D],
            &[0xA2, 6, 0, 1, 0, 0, 1, b'a'],
            &[0xE0, 1, 4],
        ];
        let own = if protocol == Protocol::V5 { v5 } else { v311 };
        both.iter().chain(own).map(|seed| seed.to_vec()).collect()
    }

    #[test]
    fn whole_packets_are_read_and_none_is_taken_for_half_a_one() {
        for protocol in [Protocol::V5, Protocol::V311] {
            for seed in seeds(protocol) {
                for end in 0..seed.len() {
                    let half = read(protocol, &mut BytesMut::from(&seed[..end]));
                    assert!(matches!(half, Ok(None)), "{seed:?} until {end}");
                }
                let mut whole = BytesMut::from(&seed[..]);
                assert!(
                    matches!(read(protocol, &mut whole), Ok(Some(_))),
                    "{seed:?}"
                );
                assert!(whole.is_empty());
                let first = (seed[0] == 0x10).then_some(protocol);
                assert_eq!(version(&seed).ok().flatten(), first, "{seed:?}");
            }
        }
    }

    #[test]
    fn no_bytes_from_a_client_panic() {
        for protocol in [Protocol::V5, Protocol::V311] {
            let seeds = seeds(protocol);
            let mut random = fastrand::Rng::with_seed(7);
            let mut decoded = 0;
            for _ in 0..60_000 {
                let mut packet = seeds[random.usize(..seeds.len())].clone();
                for _ in 0..random.usize(..4) {
                    let at = random.usize(..packet.len());
                    match random.u8(..3) {
                        0 => packet[at] = random.u8(..),
                        1 => packet[at] ^= 1 << random.u8(..8),
                        _ => {
                            packet.push(random.u8(..));
                            packet[1] = packet[1].wrapping_add(1);
                        }
                    }
                }
                let _ = version(&packet);
                let mut bytes = BytesMut::from(&packet[..]);
                while let Ok(Some(_)) = read(protocol, &mut bytes) {
                    decoded += 1;
                }
            }
            assert!(decoded > 10_000, "the mutations left too little: {decoded}");
        }
    }
}
