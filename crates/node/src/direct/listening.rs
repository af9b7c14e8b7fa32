//! A node's TCP listener, and the addresses that it announces for it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use mqtt::direct::{Hub, Listener};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::setting::Setting;
use crate::error::{Error, Result};
use crate::log::Log;

/// How many addresses a node announces at most.
pub(super) const MAX_ADDRESSES: usize = 8;

/// How often a node looks whether its machine's addresses have changed.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// A name server that takes longer does not hold up the other addresses.
const LOOKUP_TIME: Duration = Duration::from_secs(1);

/// Addresses for documentation, to which only a default route leads. Nothing is sent to them.
const FAR_AWAY: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)),
    IpAddr::V6(Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1)),
];

/// The state of the listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Listening {
    /// `None` until it is bound.
    pub(super) port: Option<u16>,
    pub(super) addresses: Vec<SocketAddr>,
}

/// The address to listen on, and the listener once the machine has that address.
pub(super) struct Port {
    wanted: SocketAddr,
    /// The port of the last run.
    before: Option<u16>,
    bound: Option<(Listener, SocketAddr)>,
}

impl Port {
    /// Listens if the machine has the address. One that it lacks may still come by DHCP.
    ///
    /// # Errors
    /// For any other failure, such as a port that is taken.
    pub(super) fn open(wanted: SocketAddr, before: Option<u16>) -> Result<Port> {
        let bound = match bind(wanted, before) {
            Ok(bound) => Some(bound),
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => None,
            Err(error) => {
                let remedy = match error.kind() {
                    ErrorKind::AddrInUse => "choose another port, or 0 for any free one",
                    ErrorKind::PermissionDenied => "choose a port above 1023",
                    _ => "choose another address",
                };
                return Err(Error::Direct(format!(
                    "--direct {wanted}: cannot listen: {error}; {remedy}"
                )));
            }
        };
        Ok(Port {
            wanted,
            before,
            bound,
        })
    }

    /// Serves the port, and keeps `state` up to date.
    pub(super) async fn serve(
        self,
        hub: Hub,
        setting: Setting,
        state: watch::Sender<Listening>,
        log: Log,
    ) {
        let (listener, bound) = self.await_address(&log).await;
        log.info(&format!("listening for direct paths on {bound}"));
        if bound.ip().is_loopback() && !setting.is_on_one_machine() {
            log.warn(&format!(
                "other machines cannot reach {bound}: give --direct 0.0.0.0:{}",
                bound.port()
            ));
        }
        tokio::join!(
            hub.listen(listener),
            follow_addresses(bound, setting, state)
        );
    }

    async fn await_address(mut self, log: &Log) -> (Listener, SocketAddr) {
        if self.bound.is_none() {
            log.warn(&format!(
                "--direct {}: this machine does not have the address; the node listens once it does",
                self.wanted
            ));
        }
        loop {
            if let Some(bound) = self.bound {
                return bound;
            }
            sleep(LOOK_AGAIN).await;
            self.bound = bind(self.wanted, self.before).ok();
        }
    }
}

/// Port 0 takes the port of the last run if that is free, since the other nodes remember it.
fn bind(wanted: SocketAddr, before: Option<u16>) -> io::Result<(Listener, SocketAddr)> {
    let before = before.filter(|_| wanted.port() == 0);
    let again = before.and_then(|port| {
        let mut address = wanted;
        address.set_port(port);
        Listener::tcp(address).ok()
    });
    again.map_or_else(|| Listener::tcp(wanted), Ok)
}

async fn follow_addresses(bound: SocketAddr, setting: Setting, state: watch::Sender<Listening>) {
    let tell = |addresses| {
        let port = Some(bound.port());
        let new = Listening { port, addresses };
        state.send_if_modified(|old| std::mem::replace(old, new.clone()) != new);
    };
    if !bound.ip().is_unspecified() {
        return tell(vec![bound]);
    }
    let mut brokers = vec![None; setting.mqtt.brokers.len()];
    let mut lookup_pause = (0_u32, 1);
    loop {
        if lookup_pause.0 == 0 {
            look_up(&setting, &mut brokers).await;
            // A lookup that hangs keeps a thread busy, so they become rare.
            lookup_pause = (lookup_pause.1, (2 * lookup_pause.1).min(64));
        }
        lookup_pause.0 -= 1;
        let (setting, towards) = (setting.clone(), brokers.iter().flatten().copied().collect());
        let listing = tokio::task::spawn_blocking(move || own_addresses(bound, &setting, towards));
        tell(listing.await.unwrap_or_default());
        sleep(LOOK_AGAIN).await;
    }
}

/// Finds an address of each broker that has none yet.
async fn look_up(setting: &Setting, found: &mut [Option<IpAddr>]) {
    let missing = setting
        .mqtt
        .brokers
        .iter()
        .zip(found)
        .filter(|(_, found)| found.is_none());
    for (options, found) in missing {
        let lookup = tokio::net::lookup_host((options.broker.host(), 0));
        if let Ok(Ok(mut addresses)) = timeout(LOOKUP_TIME, lookup).await {
            *found = addresses.next().map(|address| address.ip());
        }
    }
}

/// The addresses of a listener on all interfaces: first those from which this machine reaches its brokers and the world,
/// then any others that are listed.
fn own_addresses(bound: SocketAddr, setting: &Setting, towards: Vec<IpAddr>) -> Vec<SocketAddr> {
    let listed = setting.list_addresses.and_then(|list| list().ok());
    let routed = towards
        .into_iter()
        .chain(FAR_AWAY)
        .filter_map(source_towards);
    // The system may route from a floating address, which no list has.
    let is_own = |ip: &IpAddr| listed.as_ref().is_none_or(|listed| listed.contains(ip));
    let routed = routed.filter(|ip| ip.is_loopback() || is_own(ip));
    let mut addresses = Vec::new();
    for ip in routed.chain(listed.iter().flatten().copied()) {
        let address = SocketAddr::new(ip, bound.port());
        let is_served = ip.is_ipv4() || bound.is_ipv6();
        if is_served && is_callable(address) && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses.truncate(MAX_ADDRESSES);
    addresses
}

/// Connecting a UDP socket only looks up the route: nothing is sent.
fn source_towards(peer: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((peer, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Whether the address names one listener, also on another machine. A link-local IPv6 address needs an interface.
pub(super) fn is_callable(address: SocketAddr) -> bool {
    let is_link_local = matches!(address.ip(), IpAddr::V6(ip) if ip.is_unicast_link_local());
    let ip = address.ip().to_canonical();
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !is_link_local
}
