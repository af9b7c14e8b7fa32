//! The address from which sessions with a broker start. One that starts from a floating address dies silently when that
//! moves, and takes the claims of all other services of the machine along.
//!
//! The kernel chooses a floating address while the machine's own is missing or tentative, and in a network where it has
//! none. Floating addresses are known by their lifetime, so those of other processes count too.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::netlink::{self, Assigned};

/// The address to connect to `peer` from; `None` where the kernel's choice is right.
pub fn source_for(peer: SocketAddr) -> io::Result<Option<IpAddr>> {
    // A peer at the floating address itself goes with it anyway.
    let chosen = kernels_choice(peer).filter(|ip| *ip != peer.ip());
    let all = netlink::list().unwrap_or_default();
    let Some(floating) = all
        .iter()
        .find(|it| Some(it.ip) == chosen && it.is_floating())
    else {
        return Ok(None);
    };
    let is_usable = |it: &&Assigned| it.is_source_for(peer.ip()) && it.is_global;
    let beside = all
        .iter()
        .filter(is_usable)
        .filter(|it| it.interface == floating.interface);
    let own = beside
        .min_by_key(|it| !it.has_in_network(peer.ip()))
        .or_else(|| {
            let usual = kernels_choice(beyond_all_networks(peer))?;
            all.iter().filter(is_usable).find(|it| it.ip == usual)
        });
    own.map(|own| Some(own.ip)).ok_or_else(|| {
        let why = format!(
            "this machine has only the floating address {} to connect from: give it an address of its own",
            floating.ip
        );
        io::Error::new(io::ErrorKind::AddrNotAvailable, why)
    })
}

/// The addresses at which other nodes may reach this machine: never a floating one, which moves with its service.
pub fn own_addresses() -> io::Result<Vec<IpAddr>> {
    let all = netlink::list()?.into_iter();
    let own = all.filter(|it| it.is_global && it.is_source_for(it.ip));
    Ok(own.map(|it| it.ip).collect())
}

/// Connecting a UDP socket only looks up the route: nothing is sent.
fn kernels_choice(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// An address for documentation, to which only the default route leads.
fn beyond_all_networks(mut peer: SocketAddr) -> SocketAddr {
    peer.set_ip(match peer {
        SocketAddr::V4(_) => Ipv4Addr::new(203, 0, 113, 1).into(),
        SocketAddr::V6(_) => Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1).into(),
    });
    peer
}
