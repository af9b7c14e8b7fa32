//! Telling switches and neighbours where an address is now: gratuitous ARP (RFC 5227), or an unsolicited neighbour
//! advertisement (RFC 4861, 7.2.6).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc::ARPHRD_ETHER;
use nix::sys::socket::{LinkAddr, MsgFlags, sendto};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;

/// A socket that sends Ethernet frames, and receives none.
pub(super) fn socket() -> io::Result<OwnedFd> {
    Ok(socket_with(
        AddressFamily::PACKET,
        SocketType::RAW,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?)
}

/// Does nothing on a link without hardware addresses, such as a tunnel.
pub(super) fn announce(
    socket: &OwnedFd,
    link: &LinkAddr,
    name: &str,
    ip: IpAddr,
) -> io::Result<()> {
    let Some(mac) = link.addr().filter(|_| link.hatype() == ARPHRD_ETHER) else {
        return Ok(());
    };
    let frames = match ip {
        // Some devices heed only requests, and some only replies.
        IpAddr::V4(ip) => vec![arp(mac, ip, 1, [0; 6]), arp(mac, ip, 2, mac)],
        IpAddr::V6(ip) => vec![advertisement(mac, ip, is_set("ipv6", name, "forwarding"))],
    };
    for frame in frames {
        sendto(socket.as_raw_fd(), &frame, link, MsgFlags::empty())?;
    }
    Ok(())
}

/// Whether a switch of an interface is on.
pub(super) fn is_set(family: &str, interface: &str, name: &str) -> bool {
    crate::procfs::is_sysctl_on(&format!("net/{family}/conf/{interface}/{name}"))
}

fn arp(mac: [u8; 6], ip: Ipv4Addr, operation: u8, target: [u8; 6]) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &mac, &[0x08, 0x06]].concat();
    let header = [0, 1, 0x08, 0x00, 6, 4, 0, operation];
    [
        &ethernet[..],
        &header,
        &mac,
        &ip.octets(),
        &target,
        &ip.octets(),
    ]
    .concat()
}

/// A neighbour drops its route through a router whose advertisement lacks the router flag.
fn advertisement(mac: [u8; 6], ip: Ipv6Addr, is_router: bool) -> Vec<u8> {
    const OVERRIDE: u8 = 0x20;
    let header = [136, 0, 0, 0, OVERRIDE | u8::from(is_router) << 7, 0, 0, 0];
    let mut message = [&header[..], &ip.octets(), &[2, 1], &mac].concat();
    let (length, addresses) = (
        message.len() as u8,
        [ip.octets(), ALL_NODES.octets()].concat(),
    );
    let sum = checksum(&[&addresses[..], &[0, length, 0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let ethernet = [&[0x33, 0x33, 0, 0, 0, 1][..], &mac, &[0x86, 0xdd]].concat();
    [
        &ethernet[..],
        &[0x60, 0, 0, 0, 0, length, ICMPV6, 255],
        &addresses,
        &message,
    ]
    .concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}
