//! The packets in which a broker gives a reason code: CONNACK, PUBACK, SUBACK, UNSUBACK and DISCONNECT.
//!
//! The specification lists for each packet the codes that may stand in it, and the library's codecs fail at any other.
//! Brokers do not keep to the lists: Mosquitto answers a large message by PUBACK 0x95, and some send codes of MQTT 5 in
//! 3.1.1. A code means the same in every packet [MQTT 5, 2.4], so these packets are read here, with any code.

use bytes::{Buf, Bytes, BytesMut};

use crate::answer::Answer;

const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xB0;
const DISCONNECT: u8 = 0xE0;

const NO_SUBSCRIBERS: u8 = 0x10;

/// The properties that say more of a reason code, and the others that may stand beside them.
const REASON_STRING: u8 = 0x1F;
const SERVER_REFERENCE: u8 = 0x1C;
const USER_PROPERTY: u8 = 0x26;
const SESSION_EXPIRY: u8 = 0x11;

/// A packet with reason codes. An [`Answer`] stands for each that is no success.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ack {
    /// A CONNACK that refuses. One that accepts is left to the library.
    NotConnected(Answer),
    Published(u16, Option<Answer>),
    /// A PUBACK for a message that was accepted, but matched no subscription.
    Unheard(u16),
    Subscribed(u16, Vec<Option<Answer>>),
    Unsubscribed(u16),
    Disconnect(Answer),
    /// The packet is too short for its fields.
    Malformed,
}

/// Takes such a packet from the front of `buffer`. `None` for any other, for one above `max` bytes, and while it has not
/// all arrived.
pub(crate) fn take(buffer: &mut BytesMut, is_v5: bool, max: usize) -> Option<Ack> {
    let kind = *buffer.first()?;
    if !matches!(kind, CONNACK | PUBACK | SUBACK | UNSUBACK | DISCONNECT) {
        return None;
    }
    let (length, digits) = variable_integer(&buffer[1..])?;
    let head = 1 + digits;
    let body = buffer.get(head..head + length).filter(|_| length <= max)?;
    if kind == CONNACK && matches!(body, [] | [_] | [_, 0, ..]) {
        return None;
    }
    let mut body = buffer.split_to(head + length).freeze();
    body.advance(head);
    Some(read(kind, body, is_v5).unwrap_or(Ack::Malformed))
}

fn read(kind: u8, mut body: Bytes, is_v5: bool) -> Option<Ack> {
    // All but SUBACK may end before their reason code or their properties.
    let answer = |body: &mut Bytes, of: fn(u8) -> Answer| {
        let code = body.try_get_u8().unwrap_or_default();
        let (reason, server) = words(properties(body).unwrap_or_default());
        of(code).with(reason, server)
    };
    Some(match kind {
        CONNACK => {
            body.try_get_u8().ok()?;
            let is_old = body.len() == 1 && body[0] <= 5;
            Ack::NotConnected(match is_v5 && is_old {
                // A broker of 3.1.1 has misread the CONNECT, whatever it says of it.
                true => Answer::v311(1),
                false => answer(&mut body, Answer::of_connack),
            })
        }
        PUBACK => {
            let id = body.try_get_u16().ok()?;
            match answer(&mut body, Answer::v5) {
                answer if answer.code() == NO_SUBSCRIBERS => Ack::Unheard(id),
                answer => Ack::Published(id, answer.if_failure()),
            }
        }
        SUBACK => {
            let id = body.try_get_u16().ok()?;
            let (reason, _) = match is_v5 {
                true => words(properties(&mut body)?),
                false => (None, None),
            };
            let of = |code: &u8| match (*code, is_v5) {
                (0x80, false) => Answer::v311(0x80),
                (code, _) => Answer::v5(code).with(reason.clone(), None),
            };
            Ack::Subscribed(id, body.iter().map(of).map(Answer::if_failure).collect())
        }
        UNSUBACK => Ack::Unsubscribed(body.try_get_u16().ok()?),
        _ => Ack::Disconnect(answer(&mut body, Answer::v5)),
    })
}

/// A Variable Byte Integer [MQTT 5, 1.5.5], and how many bytes it has.
pub(crate) fn variable_integer(bytes: &[u8]) -> Option<(usize, usize)> {
    let digits = 1 + bytes.iter().take(4).position(|byte| byte & 0x80 == 0)?;
    let add = |sum: usize, byte: &u8| sum << 7 | usize::from(byte & 0x7F);
    Some((bytes[..digits].iter().rev().fold(0, add), digits))
}

pub(crate) fn properties(body: &mut Bytes) -> Option<Bytes> {
    let (length, digits) = variable_integer(body)?;
    body.advance(digits);
    (length <= body.len()).then(|| body.split_to(length))
}

/// Reason String and Server Reference, as far as the properties can be read: the code counts without them.
fn words(mut properties: Bytes) -> (Option<String>, Option<String>) {
    let (mut reason, mut server) = (None, None);
    while let Ok(property) = properties.try_get_u8() {
        let rest = &mut properties;
        let read = match property {
            REASON_STRING => text(rest).map(|text| reason = Some(text)),
            SERVER_REFERENCE => text(rest).map(|text| server = Some(text)),
            USER_PROPERTY => text(rest).and(text(rest)).map(drop),
            SESSION_EXPIRY => rest.try_get_u32().ok().map(drop),
            _ => None,
        };
        if read.is_none() {
            break;
        }
    }
    (reason, server)
}

fn text(bytes: &mut Bytes) -> Option<String> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    (length <= bytes.len()).then(|| String::from_utf8_lossy(&bytes.split_to(length)).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(packet: &[u8], is_v5: bool) -> Ack {
        let mut buffer = BytesMut::from(&[packet, &[0xD0, 0]].concat()[..]);
        let ack = take(&mut buffer, is_v5, 4096).expect("a whole packet");
        assert_eq!(buffer[..], [0xD0, 0], "what follows it stays");
        ack
    }

    #[test]
    fn any_code_is_read_in_any_packet() {
        for code in 0..=u8::MAX {
            let failure = (code >= 0x80).then(|| Answer::v5(code));
            for is_v5 in [true, false] {
                for puback in [&[0x40, 3, 0, 7, code][..], &[0x40, 4, 0, 7, code, 0]] {
                    let expected = match code {
                        NO_SUBSCRIBERS => Ack::Unheard(7),
                        _ => Ack::Published(7, failure.clone()),
                    };
                    assert_eq!(taken(puback, is_v5), expected);
                }
                for goodbye in [&[0xE0, 1, code][..], &[0xE0, 2, code, 0]] {
                    assert_eq!(taken(goodbye, is_v5), Ack::Disconnect(Answer::v5(code)));
                }
                let unsuback = [0xB0, 4, 0, 1, 0, code];
                assert_eq!(taken(&unsuback, is_v5), Ack::Unsubscribed(1));
                if let Some(failure) = &failure {
                    for connack in [&[0x20, 2, 0, code][..], &[0x20, 3, 0, code, 0]] {
                        assert_eq!(taken(connack, is_v5), Ack::NotConnected(failure.clone()));
                    }
                }
            }
            let subscribed = Ack::Subscribed(1, vec![None, failure]);
            assert_eq!(taken(&[0x90, 5, 0, 1, 0, 1, code], true), subscribed);
            if code != 0x80 {
                assert_eq!(taken(&[0x90, 4, 0, 1, 1, code], false), subscribed);
            }
        }
    }

    #[test]
    fn a_code_counts_whatever_its_properties_are() {
        let said = |properties: &[u8]| {
            let length = properties.len() as u8;
            let packet = [&[0x40, 4 + length, 0, 7, 0x97, length], properties].concat();
            match taken(&packet, true) {
                Ack::Published(7, Some(answer)) => answer.to_string(),
                other => panic!("{other:?}"),
            }
        };
        let words = said(b"\x26\0\x01k\0\x01v\x1F\0\x04slow");
        assert_eq!(words, "quota exceeded (0x97): slow");
        for odd in [&b"\x7Fwhat"[..], b"\x1F\0\x09short", b"\x26\0"] {
            assert_eq!(said(odd), "quota exceeded (0x97)");
        }
    }

    #[test]
    fn other_packets_and_parts_of_packets_stay() {
        let table: [&[u8]; 6] = [
            &[],
            &[0x40],
            &[0x40, 3, 0, 7],
            &[0x20, 3, 0, 0, 0],
            &[0x30, 4, 0, 1, b'a', 0],
            &[0x40, 0xFF, 0xFF, 0xFF, 0xFF, 1],
        ];
        for bytes in table {
            let mut buffer = BytesMut::from(bytes);
            assert_eq!(take(&mut buffer, true, 4096), None);
            assert_eq!(buffer[..], *bytes);
        }
        assert_eq!(taken(&[0x40, 1, 0], true), Ack::Malformed);
        assert_eq!(taken(&[0x90, 3, 0, 1, 9], true), Ack::Malformed);
    }
}
