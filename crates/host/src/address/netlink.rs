//! The kernel's tables of addresses and links. Each call may wait for a lock of the kernel.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR,
    NLM_F_REPLACE, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, NlasIterator,
    Parseable,
};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressScope,
};
use netlink_packet_route::link::LinkHeader;
use nix::libc::{
    AF_INET, IFLA_AF_SPEC, IFLA_LINK, IFLA_LINK_NETNSID, IFLA_MASTER, IFLA_MTU, IFLA_WIRELESS,
    RTM_DELADDR, RTM_DELLINK, RTM_GETADDR, RTM_GETLINK, RTM_NEWADDR, RTM_NEWLINK, RTM_SETLINK,
    ifinfomsg,
};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{SocketFlags, SocketType, socket_with};

use super::lifetime::LONGEST;
use super::spec::is_in;

/// A message whose payload stays unparsed. The crate's enum of all messages would link all their parsers.
type Message = NetlinkMessage<DefaultMessage>;

/// An address on an interface.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assigned {
    pub(super) ip: IpAddr,
    pub(super) prefix: u8,
    pub(super) interface: u32,
    /// The rest of its lifetime.
    pub(super) seconds: u32,
    /// It comes with a route to its network.
    pub(super) has_route: bool,
    /// It is valid beyond its link.
    pub(super) is_global: bool,
    /// IPv6 has not found it unique yet.
    pub(super) is_tentative: bool,
}

/// An interface, and its place among the others.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) index: u32,
    /// The bridge or bond whose port it is.
    pub(super) master: Option<u32>,
    /// The link that carries it, if it is a VLAN or the like.
    pub(super) parent: Option<u32>,
    pub(super) mtu: Option<u32>,
}

impl Link {
    /// `None` also for the scans of a wireless adapter, which change nothing.
    fn read(message: &[u8]) -> Option<Link> {
        let header = LinkHeader::parse(message).ok()?;
        let attributes = message.get(size_of::<ifinfomsg>()..)?;
        let find = |kind| {
            NlasIterator::new(attributes)
                .ok()?
                .find(|it| it.kind_bare() == kind)
        };
        let number = |kind| Some(u32::from_ne_bytes(*find(kind)?.value().first_chunk()?));
        find(IFLA_WIRELESS).is_none().then(|| Link {
            index: header.index,
            master: number(IFLA_MASTER),
            parent: number(IFLA_LINK).filter(|_| find(IFLA_LINK_NETNSID).is_none()),
            mtu: number(IFLA_MTU),
        })
    }
}

/// A change that the kernel reports.
pub(super) enum Notification {
    Link(Link),
    Address,
}

/// `None` for one that changes nothing, such as the refresh of a floating address.
pub(super) fn notification(datagram: &[u8]) -> io::Result<Option<Notification>> {
    let message = Message::deserialize(datagram).map_err(io::Error::other)?;
    let NetlinkPayload::InnerMessage(message) = message.payload else {
        return Ok(None);
    };
    let assigned = || Assigned::read(&AddressMessage::parse(message.payload()).ok()?);
    Ok(match message.message_type() {
        RTM_NEWLINK | RTM_DELLINK => Link::read(message.payload()).map(Notification::Link),
        RTM_NEWADDR if assigned().is_some_and(|it| it.is_floating()) => None,
        _ => Some(Notification::Address),
    })
}

/// All links of this machine.
pub(super) fn links() -> io::Result<Vec<Link>> {
    let messages = dump(RTM_GETLINK, &LinkHeader::default())?;
    Ok(messages.iter().filter_map(|it| Link::read(it)).collect())
}

fn dump(kind: u16, header: &impl Emitable) -> io::Result<Vec<Vec<u8>>> {
    loop {
        match request(kind, NLM_F_DUMP, emit(header)?) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            listed => return listed,
        }
    }
}

/// All addresses of this machine.
pub(super) fn list() -> io::Result<Vec<Assigned>> {
    let messages = dump(RTM_GETADDR, &AddressMessage::default())?;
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
        .try_fold(1u32.to_ne_bytes().to_vec(), |value, kind| {
            emit(&[DefaultNla::new(kind, value)])
        })?;
    let mut header = LinkHeader::default();
    header.index = interface;
    request(RTM_SETLINK, NLM_F_ACK, [emit(&header)?, setting].concat()).map(drop)
}

pub(super) fn emit(part: &impl Emitable) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    part.emit(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

impl Assigned {
    /// Whether it is the address of a service, and not the machine's own.
    pub(super) fn is_floating(&self) -> bool {
        self.seconds <= LONGEST
    }

    /// Whether it is the machine's own, and a packet to `peer` can start from it.
    pub(super) fn is_source_for(&self, peer: IpAddr) -> bool {
        !self.is_floating() && !self.is_tentative && self.ip.is_ipv4() == peer.is_ipv4()
    }

    pub(super) fn has_in_network(&self, other: IpAddr) -> bool {
        is_in(other, self.ip, self.prefix)
    }

    /// Adds it, or resets its lifetime. Fails with `TimedOut` unless `is_safe` holds just before the request is sent.
    pub(super) fn add(self, is_safe: impl Fn() -> bool) -> io::Result<()> {
        let (mut message, mut lifetimes, mut flags) = (
            self.message(),
            AddressCacheInfo::default(),
            AddressFlags::empty(),
        );
        lifetimes.ifa_valid = self.seconds;
        match self.ip {
            IpAddr::V4(_) => lifetimes.ifa_preferred = self.seconds,
            // It is never preferred, so the connection to the broker does not start from it. Without duplicate detection
            // the program can bind it at once.
            IpAddr::V6(_) => flags = AddressFlags::NoDad,
        }
        flags.set(AddressFlags::NoPrefixRoute, !self.has_route);
        message.attributes.extend([
            AddressAttribute::CacheInfo(lifetimes),
            AddressAttribute::Flags(flags),
        ]);
        request_if(
            is_safe,
            RTM_NEWADDR,
            NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE,
            emit(&message)?,
        )
        .map(drop)
    }

    /// Succeeds also if the address or its interface is gone.
    pub(super) fn remove(self) -> io::Result<()> {
        match request(RTM_DELADDR, NLM_F_ACK, emit(&self.message())?) {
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
        let (mut ip, mut seconds, mut flags) = (None, u32::MAX, AddressFlags::empty());
        for attribute in &message.attributes {
            match attribute {
                AddressAttribute::Local(local) => ip = Some(*local),
                // Beside a local address it is the peer's.
                AddressAttribute::Address(address) => ip = ip.or(Some(*address)),
                AddressAttribute::CacheInfo(lifetimes) => seconds = lifetimes.ifa_valid,
                AddressAttribute::Flags(all) => flags = *all,
                _ => {}
            }
        }
        Some(Assigned {
            ip: ip?,
            prefix: message.header.prefix_len,
            interface: message.header.index,
            seconds,
            has_route: !flags.contains(AddressFlags::NoPrefixRoute),
            is_global: message.header.scope == AddressScope::Universe,
            is_tentative: flags.contains(AddressFlags::Tentative),
        })
    }
}

/// Sends one request, and returns the messages of the answer. A list that changed meanwhile is `Interrupted`.
pub(super) fn request(kind: u16, flags: u16, message: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
    request_if(|| true, kind, flags, message)
}

/// Like [`request`], but fails with `TimedOut` unless `is_safe` holds. That is checked last, because a SIGSTOP that arrives
/// during any earlier system call pauses the thread when that call returns.
fn request_if(
    is_safe: impl Fn() -> bool,
    kind: u16,
    flags: u16,
    message: Vec<u8>,
) -> io::Result<Vec<Vec<u8>>> {
    let socket = socket_with(
        rustix::net::AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?;
    let header = NetlinkHeader::new(NLM_F_REQUEST | flags, 0, 0);
    let bytes = emit(&Message::new(
        header,
        DefaultMessage::new(kind, message).into(),
    ))?;
    let (mut buffer, mut found) = (vec![0; 32 << 10], Vec::new());
    retry_on_intr(|| match is_safe() {
        true => rustix::io::write(&socket, &bytes),
        false => Err(Errno::TIMEDOUT),
    })?;
    loop {
        let length = retry_on_intr(|| rustix::io::read(&socket, &mut buffer[..]))?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let answer = Message::deserialize(rest).map_err(io::Error::other)?;
            rest = rest
                .get((answer.header.length as usize).next_multiple_of(4)..)
                .unwrap_or_default();
            match answer.payload {
                _ if answer.header.flags & NLM_F_DUMP_INTR != 0 => {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                NetlinkPayload::InnerMessage(message) => found.push(message.payload().to_vec()),
                NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                _ => return Ok(found),
            }
        }
    }
}
