//! The route to the network of a floating IPv6 address, where the machine has no address of its own there.
//!
//! The kernel's automatic route will not do: all addresses of a network share it, so a refresh would pass the short
//! lifetime on to the route of an address that the machine has just got.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{DefaultNla, NLM_F_ACK, NLM_F_CREATE};
use nix::libc::{
    AF_INET6, RT_SCOPE_UNIVERSE, RT_TABLE_MAIN, RTA_DST, RTA_OIF, RTA_PRIORITY, RTM_DELROUTE,
    RTM_NEWROUTE, RTN_UNICAST, RTPROT_KERNEL,
};
use rustix::io::Errno;

use super::netlink::{Assigned, emit, request};

/// Worse than the usual metrics of the kernel and of network managers.
const METRIC: u32 = 4096;
const RTA_EXPIRES: u16 = 23;

/// Adds the route for the lifetime of the address, or prolongs it.
pub(super) fn add(address: Assigned) -> io::Result<()> {
    let numbers = [(RTA_PRIORITY, METRIC), (RTA_EXPIRES, address.seconds)];
    let Some(message) = message(address, &numbers)? else {
        return Ok(());
    };
    match request(RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE, message) {
        // The kernel prolongs a route before it answers that it exists.
        Err(error)
            if matches!(
                Errno::from_io_error(&error),
                Some(Errno::EXIST | Errno::NETDOWN)
            ) =>
        {
            Ok(())
        }
        added => added.map(drop),
    }
}

/// Removes the route, and the one that the kernel keeps for ever when the machine's own address goes before the floating one.
pub(crate) fn remove(address: Assigned) {
    while let Ok(Some(message)) = message(address, &[])
        && request(RTM_DELROUTE, NLM_F_ACK, message).is_ok()
    {}
}

/// `None` for IPv4, where a route comes and goes with its address.
fn message(address: Assigned, numbers: &[(u16, u32)]) -> io::Result<Option<Vec<u8>>> {
    let IpAddr::V6(ip) = address.ip else {
        return Ok(None);
    };
    let kind = [RT_TABLE_MAIN, RTPROT_KERNEL, RT_SCOPE_UNIVERSE, RTN_UNICAST];
    let header = [[AF_INET6 as u8, address.prefix, 0, 0], kind, [0; 4]].concat();
    let mut attributes = vec![DefaultNla::new(RTA_DST, ip.octets().to_vec())];
    for (kind, number) in [(RTA_OIF, address.interface)].iter().chain(numbers) {
        attributes.push(DefaultNla::new(*kind, number.to_ne_bytes().to_vec()));
    }
    Ok(Some([header, emit(&attributes)?].concat()))
}
