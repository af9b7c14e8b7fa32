//! Reads a PUBLISH of MQTT 5.
//!
//! The library's codec miscounts the length of subscription identifiers, and then leaves properties in the payload.

use bytes::{Buf, Bytes};

use crate::acks::{properties, variable_integer};
use crate::codec::{Properties, Received};

const PAYLOAD_FORMAT: u8 = 0x01;
const EXPIRY: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0B;
const TOPIC_ALIAS: u8 = 0x23;
const USER_PROPERTY: u8 = 0x26;

/// Returns the lengths of the fixed header and the body, if `buffer` begins with a whole PUBLISH of at most `max` bytes.
pub(crate) fn lengths(buffer: &[u8], max: usize) -> Option<(usize, usize)> {
    let (_, rest) = buffer.split_first().filter(|(it, _)| **it >> 4 == 3)?;
    let (length, digits) = variable_integer(rest)?;
    (length <= max && digits + length <= rest.len()).then_some((1 + digits, length))
}

/// Reads the packet with this first byte and body. Returns `None` if it is malformed.
pub(crate) fn read(flags: u8, mut body: Bytes) -> Option<Received> {
    let topic = text(&mut body).filter(|it| !it.is_empty())?;
    let qos = flags >> 1 & 3;
    let packet_id = match qos {
        0 => None,
        1 | 2 => Some(body.try_get_u16().ok().filter(|id| *id != 0)?),
        _ => return None,
    };
    let (mut read, mut subscription_ids) = (Properties::default(), Vec::new());
    let rest = &mut properties(&mut body)?;
    while let Ok(property) = rest.try_get_u8() {
        match property {
            PAYLOAD_FORMAT => drop(rest.try_get_u8().ok()?),
            TOPIC_ALIAS => drop(rest.try_get_u16().ok()?),
            EXPIRY => read.expiry_seconds = Some(rest.try_get_u32().ok()?),
            CONTENT_TYPE => read.content_type = Some(text(rest)?),
            RESPONSE_TOPIC => read.response_topic = Some(text(rest)?),
            CORRELATION_DATA => read.correlation_data = Some(binary(rest)?),
            USER_PROPERTY => read.user_properties.push((text(rest)?, text(rest)?)),
            SUBSCRIPTION_ID => {
                let (id, digits) = variable_integer(rest)?;
                rest.advance(digits);
                subscription_ids.push(id);
            }
            _ => return None,
        }
    }
    Some(Received::Publish {
        topic,
        payload: body,
        retain: flags & 1 != 0,
        properties: read,
        packet_id,
        duplicate: flags & 8 != 0,
        subscription_ids,
        is_qos_2: qos == 2,
    })
}

fn binary(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

fn text(bytes: &mut Bytes) -> Option<String> {
    String::from_utf8(binary(bytes)?.into()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_identifiers_leave_the_payload_as_it_is() {
        for count in 0..20 {
            let ids = (1..=count).flat_map(|id| [SUBSCRIPTION_ID, id]);
            let properties = Vec::from_iter(ids.chain([PAYLOAD_FORMAT, 1]));
            let head = [0, 1, b't', 0, 7, properties.len() as u8];
            let body = [&head, &properties[..], b"21.5"].concat();
            let Some(Received::Publish {
                payload,
                subscription_ids,
                ..
            }) = read(0x32, body.into())
            else {
                panic!("{count} identifiers are refused");
            };
            assert_eq!(payload, "21.5");
            assert_eq!(subscription_ids, Vec::from_iter(1..=usize::from(count)));
        }
    }
}
