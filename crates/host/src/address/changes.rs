//! The kernel's notifications of changes to links and addresses. Polling would miss a short loss of the carrier, and a
//! bond's change of port.

use std::io;
use std::time::Duration;

use nix::libc::{RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR, RTMGRP_LINK};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::netlink::{self, Notification};

/// Notifications are gathered for so long, since a network manager makes several changes in a row.
const GATHERING: Duration = Duration::from_millis(50);

/// The links that have changed.
#[derive(Clone, Default)]
pub(super) struct Changed {
    /// With the bridges and bonds whose ports they are.
    links: Vec<u32>,
    /// Notifications were lost.
    is_unknown: bool,
}

impl Changed {
    pub(super) fn includes(&self, index: u32) -> bool {
        self.is_unknown || self.links.contains(&index)
    }
}

/// A netlink socket. tokio has no safe type for it, and reads datagrams of all families alike.
pub(super) struct Changes(UdpSocket);

impl Changes {
    pub(super) fn subscribe() -> io::Result<Changes> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        let groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR;
        bind(&socket, &SocketAddrNetlink::new(0, groups.unsigned_abs()))?;
        UdpSocket::from_std(socket.into()).map(Changes)
    }

    /// Returns soon after a change, or else when the time is over.
    pub(super) async fn within(&self, time: Duration) -> Changed {
        let (mut deadline, mut changed) = (Instant::now() + time, Changed::default());
        while Instant::now() < deadline
            && let Ok(next) = timeout_at(deadline, self.next()).await
        {
            match next {
                Ok(None) => continue,
                Ok(Some(Notification::Address)) => {}
                Ok(Some(Notification::Link(link))) => {
                    changed
                        .links
                        .extend([link.index].into_iter().chain(link.master));
                }
                Err(_) => changed.is_unknown = true,
            }
            deadline = deadline.min(Instant::now() + GATHERING);
        }
        changed
    }

    async fn next(&self) -> io::Result<Option<Notification>> {
        let mut buffer = vec![0; 8 << 10];
        let length = self.0.recv(&mut buffer).await?;
        netlink::notification(&buffer[..length])
    }
}
