//! The kernel's table of addresses. Each call may wait for a lock of the kernel.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    DecodeError, Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REPLACE,
    NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable, Parseable,
};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, CacheInfo};
use nix::libc::{RTM_DELADDR, RTM_GETADDR, RTM_NEWADDR};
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
        match request(RTM_GETADDR, NLM_F_DUMP, AddressMessage::default()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            listed => break listed?,
        }
    };
    Ok(messages.iter().filter_map(Assigned::read).collect())
}

impl Assigned {
    /// Adds it, or sets its lifetime anew. `has_route`: the machine has an address of its own in this network.
    pub(super) fn add(self, has_route: bool) -> io::Result<()> {
        let (mut message, mut lifetimes, mut flags) =
            (self.message(), CacheInfo::default(), AddressFlags::empty());
        lifetimes.ifa_valid = self.seconds;
        match self.ip {
            IpAddr::V4(_) => lifetimes.ifa_preferred = self.seconds,
            // It is never preferred, so the connection to the broker does not start from it. Without duplicate detection
            // the program can bind it at once. A route of its own would pass its lifetime on to the machine's.
            IpAddr::V6(_) if has_route => flags = AddressFlags::Nodad | AddressFlags::Noprefixroute,
            IpAddr::V6(_) => flags = AddressFlags::Nodad,
        }
        message.attributes.extend([
            AddressAttribute::CacheInfo(lifetimes),
            AddressAttribute::Flags(flags),
        ]);
        request(
            RTM_NEWADDR,
            NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE,
            message,
        )
        .map(drop)
    }

    /// Succeeds also if the address or its interface is gone.
    pub(super) fn remove(self) -> io::Result<()> {
        match request(RTM_DELADDR, NLM_F_ACK, self.message()) {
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

/// Sends one request, and returns the addresses in the answer. A list that changed meanwhile is `Interrupted`.
fn request(kind: u16, flags: u16, message: AddressMessage) -> io::Result<Vec<AddressMessage>> {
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
                NetlinkPayload::InnerMessage(Message(_, address)) => found.push(address),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                _ => return Ok(found),
            }
        }
    }
}

/// A message about an address, with its type. The crate's enum of all messages would link all their parsers.
struct Message(u16, AddressMessage);

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.0
    }

    fn buffer_len(&self) -> usize {
        self.1.buffer_len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        self.1.emit(buffer);
    }
}

impl NetlinkDeserializable for Message {
    type Error = DecodeError;

    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Message, DecodeError> {
        Ok(Message(
            header.message_type,
            AddressMessage::parse(payload)?,
        ))
    }
}
