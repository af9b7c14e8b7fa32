//! The packets of MQTT 3.1.1 that a hub reads and writes. Everything goes at QoS 0.

use bytes::{Bytes, BytesMut};
use rumqttc_v4::mqttbytes::v4::{self, Packet};
use rumqttc_v4::mqttbytes::{Error, QoS};

/// The largest packet that is read: as much as a session takes by default.
pub(super) const MAX_PACKET: usize = 256 << 10;

/// The other end has broken the protocol, and its connection ends.
#[derive(Debug)]
pub(super) struct Violation;

/// Takes the next whole packet from the front of `buffer`, if it is all there.
pub(super) fn read(buffer: &mut BytesMut) -> Result<Option<Packet>, Violation> {
    let before = buffer.len();
    match Packet::read(buffer, MAX_PACKET) {
        Ok(packet) => Ok(Some(packet)),
        // With bytes taken, it was a whole packet that held too few.
        Err(Error::InsufficientBytes(_)) if buffer.len() == before => Ok(None),
        Err(_) => Err(Violation),
    }
}

pub(super) fn publish(topic: &str, payload: Bytes) -> Packet {
    Packet::Publish(v4::Publish {
        dup: false,
        qos: QoS::AtMostOnce,
        retain: false,
        topic: Bytes::copy_from_slice(topic.as_bytes()),
        pkid: 0,
        payload,
    })
}

/// No hub answers another's subscriptions, so their packet id is always the same.
pub(super) fn subscribe(filter: &str) -> Packet {
    let mut subscribe = v4::Subscribe::new(filter, QoS::AtMostOnce);
    subscribe.pkid = 1;
    Packet::Subscribe(subscribe)
}

pub(super) fn unsubscribe(filter: &str) -> Packet {
    let mut unsubscribe = v4::Unsubscribe::new(filter);
    unsubscribe.pkid = 1;
    Packet::Unsubscribe(unsubscribe)
}

pub(super) fn connected() -> Packet {
    Packet::ConnAck(v4::ConnAck::new(v4::ConnectReturnCode::Success, false))
}

pub(super) fn subscribed(packet_id: u16, count: usize) -> Packet {
    let granted = v4::SubscribeReasonCode::Success(QoS::AtMostOnce);
    Packet::SubAck(v4::SubAck::new(packet_id, vec![granted; count]))
}
