//! Just enough of MQTT's wire format for proxies and plain clients. It shares no code with the product's sessions, so
//! that it can check them.

use std::io::{self, Read};

/// The kinds of packets: the upper four bits of the first byte.
#[allow(missing_docs, reason = "the specification's names")]
pub mod kind {
    pub const CONNECT: u8 = 1;
    pub const CONNACK: u8 = 2;
    pub const PUBLISH: u8 = 3;
    pub const PUBACK: u8 = 4;
    pub const SUBSCRIBE: u8 = 8;
    pub const SUBACK: u8 = 9;
    pub const UNSUBSCRIBE: u8 = 10;
    pub const PINGREQ: u8 = 12;
    pub const PINGRESP: u8 = 13;
}

/// Reads one packet.
///
/// # Errors
///
/// If the input fails or ends before the packet does.
pub fn read_packet(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut packet, length) = read_head(from)?;
    let head = packet.len();
    packet.resize(head + length, 0);
    from.read_exact(&mut packet[head..])?;
    Ok(packet)
}

/// Reads the fixed header of a packet, and returns it with the number of bytes that follow.
pub(crate) fn read_head(from: &mut impl Read) -> io::Result<(Vec<u8>, usize)> {
    let mut head = vec![0; 2];
    from.read_exact(&mut head)?;
    while head[head.len() - 1] & 0x80 != 0 {
        let mut more = [0];
        from.read_exact(&mut more)?;
        head.push(more[0]);
        if head.len() > 5 {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    let length = Fields(&head[1..]).length();
    Ok((head, length.ok_or(io::ErrorKind::InvalidData)?))
}

/// Splits the first packet off `bytes`, if all of it is there.
pub fn split_packet(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = Fields(bytes.get(1..)?);
    let length = fields.length()?;
    bytes.split_at_checked(bytes.len() - fields.0.len() + length)
}

/// A packet with this kind, these flags and these fields.
pub fn encode(kind: u8, flags: u8, fields: &[&[u8]]) -> Vec<u8> {
    [vec![kind << 4 | flags], with_length(&fields.concat())].concat()
}

/// A string, preceded by its length in two bytes.
pub fn string(text: &str) -> Vec<u8> {
    let length = u16::try_from(text.len()).expect("a short string");
    [&length.to_be_bytes(), text.as_bytes()].concat()
}

/// Bytes, preceded by their length as a variable byte integer.
pub(crate) fn with_length(bytes: &[u8]) -> Vec<u8> {
    let (mut encoded, mut rest) = (Vec::new(), bytes.len());
    while rest > 0x7F {
        encoded.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    encoded.push(rest as u8);
    encoded.extend_from_slice(bytes);
    encoded
}

/// The unread fields of a packet. Each method returns `None` if too few bytes are left.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// The fields after the fixed header.
    pub fn of(packet: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(packet.get(1..)?);
        fields.length().map(|_| fields)
    }

    /// Takes a number of bytes.
    pub fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// Takes one byte.
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Takes a string or binary data.
    pub fn string(&mut self) -> Option<String> {
        let length = u16::from_be_bytes([self.byte()?, self.byte()?]);
        Some(String::from_utf8_lossy(self.bytes(length.into())?).into_owned())
    }

    /// Takes the properties, which only MQTT 5 has.
    pub fn properties(&mut self, version: u8) -> Option<&'a [u8]> {
        let length = if version == 5 { self.length()? } else { 0 };
        self.bytes(length)
    }

    fn length(&mut self) -> Option<usize> {
        let mut length = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7F) << shift;
            if byte & 0x80 == 0 {
                return Some(length);
            }
        }
        None
    }
}
