//! For the fuzz targets: the properties of the codec, and of the listener for direct paths.

use bytes::{Bytes, BytesMut};

use crate::codec::{Codec, Properties, Protocol, Publish, Received};
pub use crate::direct::checker::{check_members, check_stranger};
use crate::options::Qos;

const MAX_PACKET: usize = 4_096;

/// The codec of one version of MQTT.
pub struct Checker(Codec);

impl Checker {
    /// For MQTT 5, or else 3.1.1.
    pub fn new(is_v5: bool) -> Checker {
        let protocol = if is_v5 { Protocol::V5 } else { Protocol::V311 };
        Checker(Codec {
            persistence: None,
            protocol,
            max_incoming: MAX_PACKET,
        })
    }

    /// The packets that a session would take from `pieces`, and the reason for its end.
    pub fn decode(&self, pieces: &[&[u8]]) -> (Vec<String>, Option<String>) {
        let (mut taken, mut buffer) = (Vec::new(), BytesMut::new());
        for piece in pieces {
            buffer.extend_from_slice(piece);
            loop {
                let before = buffer.len();
                match self.0.decode(&mut buffer) {
                    Ok(Some(packet)) => {
                        assert!(buffer.len() < before, "a packet takes its bytes along");
                        taken.push(format!("{packet:?}"));
                        if let Received::Refused(_) = packet {
                            return (taken, None); // The session ends here.
                        }
                    }
                    Ok(None) => break,
                    Err(reason) => return (taken, Some(format!("{reason:?}"))),
                }
            }
            assert!(
                buffer.len() <= MAX_PACKET + 5,
                "no more is kept than one packet"
            );
        }
        (taken, None)
    }

    /// Panics unless another client would receive this message as we publish it.
    pub fn publish(
        &self,
        topic: &str,
        payload: Bytes,
        (qos, retain): (Qos, bool),
        properties: Properties,
        packet_id: u16,
    ) {
        let sent = Publish {
            topic: topic.into(),
            payload,
            qos,
            retain,
            properties,
        };
        let mut bytes = BytesMut::new();
        if self.0.publish(&sent, packet_id, &mut bytes).is_err() {
            assert!(bytes.is_empty(), "a refused packet leaves no bytes behind");
            return;
        }
        if bytes.len() > MAX_PACKET {
            return;
        }
        let received = self.0.decode(&mut bytes);
        let Ok(Some(Received::Publish {
            topic,
            payload,
            retain,
            properties,
            packet_id: id,
            ..
        })) = received
        else {
            panic!("a publish that was sent is not received: {received:?}");
        };
        assert_eq!((&*topic, &payload), (&*sent.topic, &sent.payload));
        assert_eq!(retain, sent.retain);
        let expected = match self.0.protocol {
            Protocol::V5 => sent.properties,
            Protocol::V311 => Properties::default(),
        };
        assert_eq!(properties, expected);
        assert_eq!(id, (qos == Qos::AtLeastOnce).then_some(packet_id));
        assert!(bytes.is_empty());
    }
}
