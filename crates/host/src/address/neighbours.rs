//! The sockets on which addresses are announced, and on which other devices are heard that have them.
//!
//! They are read at each refresh and wake nobody, so a network's broadcasts cost little. A full buffer loses no answer to
//! a probe, since it is emptied just before.

use std::io::{self, IoSliceMut};
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc::{PACKET_OTHERHOST, in6_pktinfo};
use nix::sys::socket::{
    ControlMessageOwned, LinkAddr, MsgFlags, recvfrom, recvmsg, sendto, setsockopt, sockopt,
};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, eth, ipproto, socket_with};

use super::frames::{self, Mac};

/// How many frames are read at once, so that a flood holds up no refresh.
const MAX_READ: usize = 1024;

/// Room for the part of a frame that is parsed.
const FRAME: usize = 256;

/// A device has said that it has an address.
pub(super) struct Sighting {
    pub(super) interface: u32,
    pub(super) ip: IpAddr,
    pub(super) mac: Mac,
}

pub(super) struct Neighbours {
    /// Sends all frames, and receives ARP.
    packets: OwnedFd,
    /// A packet socket for IPv6 would get a copy of all the program's traffic.
    icmpv6: Option<OwnedFd>,
}

impl Neighbours {
    pub(super) fn open(has_ipv6: bool) -> io::Result<Neighbours> {
        let icmpv6 = || {
            let socket = raw(AddressFamily::INET6, ipproto::ICMPV6)?;
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
            setsockopt(&socket, sockopt::Ipv6RecvHopLimit, &true)?;
            io::Result::Ok(socket)
        };
        Ok(Neighbours {
            packets: raw(AddressFamily::PACKET, eth::ARP)?,
            icmpv6: has_ipv6.then(icmpv6).transpose()?,
        })
    }

    pub(super) fn send(&self, link: &LinkAddr, frame: &[u8]) -> io::Result<()> {
        sendto(self.packets.as_raw_fd(), frame, link, MsgFlags::empty())?;
        Ok(())
    }

    /// All that have arrived since the last call.
    pub(super) fn sightings(&self) -> Vec<Sighting> {
        let arp = (0..MAX_READ).map_while(|_| read_arp(&self.packets).ok());
        let icmpv6 = (0..MAX_READ).map_while(|_| read_icmpv6(self.icmpv6.as_ref()?).ok());
        arp.chain(icmpv6).flatten().collect()
    }
}

fn raw(family: AddressFamily, protocol: Protocol) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(family, SocketType::RAW, flags, Some(protocol))?)
}

fn read_arp(socket: &OwnedFd) -> io::Result<Option<Sighting>> {
    let mut frame = [0; FRAME];
    let (length, link) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame)?;
    // Frames of other VLANs have this type, and have lost their tag.
    let link = link.filter(|link| link.pkttype() != PACKET_OTHERHOST);
    let interface = link.and_then(|link| link.ifindex().try_into().ok());
    Ok(sighting(interface, frames::arp_sender(&frame[..length])))
}

fn read_icmpv6(socket: &OwnedFd) -> io::Result<Option<Sighting>> {
    let (mut message, mut control) = ([0; FRAME], nix::cmsg_space!(in6_pktinfo, i32));
    let mut parts = [IoSliceMut::new(&mut message)];
    let received = recvmsg::<()>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let (length, mut interface, mut is_on_link) = (received.bytes, None, false);
    for control in received.cmsgs()? {
        match control {
            ControlMessageOwned::Ipv6PacketInfo(info) => interface = Some(info.ipi6_ifindex),
            // No router has passed it on (RFC 4861, 7.1.2).
            ControlMessageOwned::Ipv6HopLimit(hops) => is_on_link = hops == 255,
            _ => {}
        }
    }
    Ok(sighting(
        interface.filter(|_| is_on_link),
        frames::advertised(&message[..length]),
    ))
}

fn sighting(interface: Option<u32>, sender: Option<(IpAddr, Mac)>) -> Option<Sighting> {
    let (interface, (ip, mac)) = interface.zip(sender)?;
    Some(Sighting { interface, ip, mac })
}
