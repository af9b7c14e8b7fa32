//! The kernel's table of addresses. Each call may wait for a lock of the kernel.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    DecodeError, DefaultNla, Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR,
    NLM_F_REPLACE, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable, Parseable,
};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, CacheInfo};
use netlink_packet_route::link::LinkHeader;
use nix::libc::{AF_INET, IFLA_AF_SPEC, RTM_DELADDR, RTM_GETADDR, RTM_NEWADDR, RTM_SETLINK};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{SocketFlags, SocketType, socket_with};

/// An address on an interface.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assigned {
    pub(super) ip: IpAddr,
    pub(super) prefix: u8,
    pub(super) interface: u32,
    /// The rest of its lifetime.
    pub(super) seconds: u32,
}

/// All addresses of this machine.
pub(super) fn list() -> io::Result<Vec<Assigned>> {
    let messages = loop {
        match request(RTM_GETADDR, NLM_F_DUMP, emit(&AddressMessage::default())) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            listed => break listed?,
        }
    };
    let messages = messages
        .iter()
        .map(|bytes| AddressMessage::parse(&bytes[..]));
    let messages = messages
        .collect::<Result<Vec<_>, _>>()
        .map_err(io::Error::other)?;
    Ok(messages.iter().filter_map(Assigned::read).collect())
}

/// Sets `promote_secondaries`. Without it, an IPv4 address takes all later ones of its network along when it goes: also
/// the machine's own, after a late DHCP. A unit's sandbox forbids the way through `/proc`.
pub(super) fn promote_secondaries(interface: u32) -> io::Result<()> {
    const IFLA_INET_CONF: u16 = 1;
    const PROMOTE_SECONDARIES: u16 = 20;
    let nested = [
        PROMOTE_SECONDARIES,
        IFLA_INET_CONF,
        AF_INET as u16,
        IFLA_AF_SPEC,
    ];
    let setting = nested
        .into_iter()
        .fold(1u32.to_ne_bytes().to_vec(), |value, kind| {
            emit(&DefaultNla::new(kind, value))
        });
    let header = LinkHeader {
        index: interface,
        ..LinkHeader::default()
    };
    request(RTM_SETLINK, NLM_F_ACK, [emit(&header), setting].concat()).map(drop)
}

fn emit(part: &impl Emitable) -> Vec<u8> {
    let mut bytes = vec![0; part.buffer_len()];
    part.emit(&mut bytes);
    bytes
}

impl Assigned {
    /// Adds it, or sets its lifetime anew. `own_prefix` is that of the machine's own address in this network.
    pub(super) fn add(self, own_prefix: Option<u8>) -> io::Result<()> {
        let (mut message, mut lifetimes, mut flags) =
            (self.message(), CacheInfo::default(), AddressFlags::empty());
        lifetimes.ifa_valid = self.seconds;
        match self.ip {
            IpAddr::V4(_) => lifetimes.ifa_preferred = self.seconds,
            // It is never preferred, so the connection to the broker does not start from it. Without duplicate detection
            // the program can bind it at once.
            IpAddr::V6(_) => flags = AddressFlags::Nodad,
        }
        // A second route would make it the source of connections (IPv4), or pass its lifetime on to the first (IPv6).
        flags.set(
            AddressFlags::Noprefixroute,
            own_prefix.is_some_and(|own| self.ip.is_ipv6() || own != self.prefix),
        );
        message.attributes.extend([
            AddressAttribute::CacheInfo(lifetimes),
            AddressAttribute::Flags(flags),
        ]);
        request(
            RTM_NEWADDR,
            NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE,
            emit(&message),
        )
        .map(drop)
    }

    /// Succeeds also if the address or its interface is gone.
    pub(super) fn remove(self) -> io::Result<()> {
        match request(RTM_DELADDR, NLM_F_ACK, emit(&self.message())) {
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::ADDRNOTAVAIL | Errno::NODEV | Errno::NXIO)
                ) =>
            {
                Ok(())
            }
            removed => removed.map(drop),
        }
    }

    fn message(self) -> AddressMessage {
        let mut message = AddressMessage::default();
        message.header.family = if self.ip.is_ipv4() {
            AddressFamily::Inet
        } else {
            AddressFamily::Inet6
        };
        (message.header.prefix_len, message.header.index) = (self.prefix, self.interface);
        message.attributes = vec![
            AddressAttribute::Local(self.ip),
            AddressAttribute::Address(self.ip),
        ];
        message
    }

    fn read(message: &AddressMessage) -> Option<Assigned> {
        let (mut ip, mut seconds) = (None, u32::MAX);
        for attribute in &message.attributes {
            match attribute {
                AddressAttribute::Local(local) => ip = Some(*local),
                // Beside a local address it is the peer's.
                AddressAttribute::Address(address) => ip = ip.or(Some(*address)),
                AddressAttribute::CacheInfo(lifetimes) => seconds = lifetimes.ifa_valid,
                _ => {}
            }
        }
        Some(Assigned {
            ip: ip?,
            prefix: message.header.prefix_len,
            interface: message.header.index,
            seconds,
        })
    }
}

/// Sends one request, and returns the messages of the answer. A list that changed meanwhile is `Interrupted`.
fn request(kind: u16, flags: u16, message: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
    let socket = socket_with(
        rustix::net::AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?;
    let mut request = NetlinkMessage::new(
        NetlinkHeader::default(),
        NetlinkPayload::InnerMessage(Message(kind, message)),
    );
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let (mut buffer, mut found) = (vec![0; 32 << 10], Vec::new());
    request.serialize(&mut buffer[..request.buffer_len()]);
    retry_on_intr(|| rustix::io::write(&socket, &buffer[..request.buffer_len()]))?;
    loop {
        let length = retry_on_intr(|| rustix::io::read(&socket, &mut buffer[..]))?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let answer = NetlinkMessage::<Message>::deserialize(rest).map_err(io::Error::other)?;
            rest = rest
                .get((answer.header.length as usize).next_multiple_of(4)..)
                .unwrap_or_default();
            match answer.payload {
                _ if answer.header.flags & NLM_F_DUMP_INTR != 0 => {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                NetlinkPayload::InnerMessage(Message(_, bytes)) => found.push(bytes),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                _ => return Ok(found),
            }
        }
    }
}

/// The type and the bytes of a message. The crate's enum of all messages would link all their parsers.
struct Message(u16, Vec<u8>);

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.0
    }

    fn buffer_len(&self) -> usize {
        self.1.len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.copy_from_slice(&self.1);
    }
}

impl NetlinkDeserializable for Message {
    type Error = DecodeError;

    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Message, DecodeError> {
        Ok(Message(header.message_type, payload.to_vec()))
    }
}
