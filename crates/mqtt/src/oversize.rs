//! Messages larger than this client takes: they are passed over.
//!
//! In MQTT 5 the client announces its maximum packet size, and the broker sends nothing larger. MQTT 3.1.1 has no such
//! announcement. Ending the session would not help: a retained message comes again with the next one.

use bytes::{Buf, BytesMut};

/// How much of such a message is still to come.
#[derive(Default)]
pub(crate) struct Oversize(usize);

/// What the front of a buffer says of a message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Head {
    /// It is no message, or not one of MQTT.
    Other,
    /// More has to arrive first.
    Partial,
    /// The size of the packet, and the id that its broker wants to have back.
    Message(usize, Option<u16>),
}

impl Oversize {
    /// From now on so many bytes are passed over.
    pub(crate) fn begin(&mut self, size: usize) {
        self.0 = size;
    }

    /// Takes out what has arrived of it. True if there is more to come.
    pub(crate) fn pass(&mut self, buffer: &mut BytesMut) -> bool {
        let here = self.0.min(buffer.len());
        buffer.advance(here);
        self.0 -= here;
        self.0 > 0
    }
}

/// The topic of the message at the front of `buffer`, as far as it has arrived.
pub(crate) fn topic_of(buffer: &[u8]) -> String {
    let mut body = buffer
        .iter()
        .skip(1)
        .skip_while(|byte| *byte & 0x80 != 0)
        .skip(1)
        .copied();
    let length = u16::from_be_bytes([(); 2].map(|()| body.next().unwrap_or(0)));
    String::from_utf8_lossy(&Vec::from_iter(body.take(length.into()))).into_owned()
}

impl Head {
    pub(crate) fn read(buffer: &[u8]) -> Head {
        let Some((&first, rest)) = buffer.split_first() else {
            return Head::Partial;
        };
        if first >> 4 != 3 {
            return Head::Other;
        }
        let Some(last) = rest.iter().take(4).position(|byte| byte & 0x80 == 0) else {
            return match rest.len() < 4 {
                true => Head::Partial,
                false => Head::Other,
            };
        };
        let (length, rest) = rest.split_at(last + 1);
        let digits = length.iter().rev();
        let body = digits.fold(0, |sum, byte| sum * 128 + usize::from(byte & 0x7F));
        let size = 1 + length.len() + body;
        if first & 0b110 == 0 {
            return Head::Message(size, None);
        }
        let [high, low, rest @ ..] = rest else {
            return Head::Partial;
        };
        let topic = usize::from(u16::from_be_bytes([*high, *low]));
        match rest.get(topic..topic + 2) {
            _ if topic + 4 > body => Head::Other,
            None => Head::Partial,
            Some(id) => Head::Message(size, Some(u16::from_be_bytes([id[0], id[1]]))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_known_by_its_head() {
        let table: [(&[u8], Head); 9] = [
            (&[], Head::Partial),
            (&[0x30], Head::Partial),
            (&[0x30, 0x80, 0x80], Head::Partial),
            (&[0x30, 0x80, 0x80, 0x80, 0x80], Head::Other),
            (&[0x40, 2, 0, 1], Head::Other),
            (&[0x31, 0x88, 0x27], Head::Message(5003, None)),
            (&[0x32, 0x88, 0x27, 0, 1, b'a', 0], Head::Partial),
            (
                &[0x32, 0x88, 0x27, 0, 1, b'a', 1, 7],
                Head::Message(5003, Some(263)),
            ),
            (&[0x32, 3, 0, 1, b'a', 0, 7], Head::Other),
        ];
        for (bytes, expected) in table {
            assert_eq!(Head::read(bytes), expected, "{bytes:x?}");
        }
    }
}
