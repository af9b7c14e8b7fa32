//! The interface of an address, and whether the address can be used there now. Errors are messages with a remedy.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use nix::libc::ARPHRD_ETHER;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;

use super::frames::Mac;
use super::neighbours::Neighbours;
use super::netlink::{self, Assigned, Link};
use super::route;
use super::spec::Address;

const RIGHTS: &str = "run mqraft as root or with CAP_NET_ADMIN and CAP_NET_RAW, or as the packaged unit with /etc/mqraft and its mqraft.toml writable by root alone";

/// Linux turns IPv6 off on a link with a smaller MTU.
const IPV6_MTU: u32 = 1280;

/// All interfaces at one moment. Read each time: an adapter that is plugged in again has a new index.
pub(super) struct Network {
    interfaces: Vec<Interface>,
    /// The addresses of interfaces without a link layer.
    tunnels: Vec<Assigned>,
}

#[derive(Clone)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) link: Link,
    pub(super) socket_address: LinkAddr,
    flags: InterfaceFlags,
    /// In the kernel's order.
    addresses: Vec<Assigned>,
}

impl Network {
    pub(super) fn read() -> Result<Network, String> {
        let read = || {
            let (listed, links) = (nix::ifaddrs::getifaddrs()?, netlink::links()?);
            let addresses = netlink::list()?;
            let all = listed.filter_map(|found| {
                let socket_address = *found.address?.as_link_addr()?;
                let link = *links
                    .iter()
                    .find(|it| it.index as usize == socket_address.ifindex())?;
                let here = addresses.iter().filter(|it| it.interface == link.index);
                Some(Interface {
                    name: found.interface_name,
                    link,
                    socket_address,
                    flags: found.flags,
                    addresses: here.copied().collect(),
                })
            });
            let interfaces: Vec<Interface> = all.collect();
            let mut tunnels = addresses;
            tunnels.retain(|address| {
                interfaces
                    .iter()
                    .all(|it| it.link.index != address.interface)
            });
            io::Result::Ok(Network {
                interfaces,
                tunnels,
            })
        };
        read().map_err(|error| format!("cannot list the interfaces: {error}"))
    }

    pub(super) fn has_mac(&self, mac: Mac) -> bool {
        self.interfaces.iter().any(|it| it.mac() == Some(mac))
    }

    /// The interface on which the address belongs now.
    pub(super) fn interface_of(&self, address: &Address) -> Result<Interface, String> {
        let mut all = self.interfaces.iter().flat_map(|it| &it.addresses);
        if all.any(|it| it.ip == address.ip && !it.is_floating()) {
            return Err("this machine has the address as its own: choose a free one, or remove it from the network's configuration".to_owned());
        }
        let chosen = match &address.interface {
            Some(name) => self.named(name).ok_or_else(|| {
                match nix::net::if_::if_nametoindex(name.as_str()) {
                    Ok(_) => format!("{name} is a tunnel, on which an address cannot be announced: name another interface"),
                    Err(_) => format!("there is no interface {name}: connect it, or name another"),
                }
            }),
            None => self.choose(address).ok_or_else(|| {
                match self.is_in_tunnel(address) {
                    true => "its network is on a tunnel, where an address cannot be announced: choose an address of the LAN".to_owned(),
                    false => format!("no interface is in its network: name one, as in {address}@eth0"),
                }
            }),
        };
        let chosen = chosen.map_err(|why| {
            let names: Vec<&str> = self.interfaces.iter().map(|it| &*it.name).collect();
            format!("{why}; this machine has {}", names.join(", "))
        })?;
        let topmost = std::iter::successors(Some(chosen), |port| self.master_of(port));
        Ok(topmost
            .take(self.interfaces.len())
            .last()
            .unwrap_or(chosen)
            .clone())
    }

    fn is_in_tunnel(&self, address: &Address) -> bool {
        self.tunnels.iter().any(|it| it.has_in_network(address.ip))
    }

    fn named(&self, name: &str) -> Option<&Interface> {
        self.interfaces.iter().find(|it| it.name == name)
    }

    /// Follows the machine's own address, and stays while that is missing.
    fn choose(&self, address: &Address) -> Option<&Interface> {
        let first = address
            .first_interface
            .as_ref()
            .and_then(|name| self.named(name));
        let mut all = first.into_iter().chain(&self.interfaces);
        let in_network = all.find(|it| it.own_beside(address).is_some());
        let has_it = |it: &&Interface| it.addresses.iter().any(|it| it.ip == address.ip);
        let mut cabled = self
            .interfaces
            .iter()
            .filter(|it| it.is_cabled() && self.master_of(it).is_none());
        let only = cabled
            .next()
            .filter(|_| cabled.next().is_none() && !self.is_in_tunnel(address));
        in_network
            .or(self.interfaces.iter().find(has_it))
            .or(first)
            .or(only)
    }

    /// The bridge or bond that receives in place of a port. A VRF is a master too, but has no broadcast.
    fn master_of(&self, port: &Interface) -> Option<&Interface> {
        self.interfaces
            .iter()
            .find(|it| Some(it.link.index) == port.link.master && it.is_cabled())
    }
}

impl Interface {
    /// Adds the address here or resets its lifetime, as [`Assigned::add`] does. Returns whether it had to be added.
    pub(super) fn add(
        &self,
        address: &Address,
        seconds: u32,
        is_safe: impl Fn() -> bool,
    ) -> io::Result<bool> {
        let (wanted, is_ipv4) = (self.assigned(address, seconds), address.ip.is_ipv4());
        if is_ipv4 && !self.is_set("ipv4", "promote_secondaries") {
            netlink::promote_secondaries(self.link.index)?;
        }
        let mut place = self.addresses.iter().position(|it| it.ip == address.ip);
        // IPv4 takes the first address of a network as the source of connections, and a refresh changes neither the order
        // nor the route. Sockets outlast the moment without the address.
        let is_wrong = |place: &mut usize| {
            self.own_beside(address).is_some_and(|own| *place < own)
                || self.addresses[*place].has_route != wanted.has_route
        };
        if is_ipv4 && let Some(wrong) = place.take_if(is_wrong) {
            self.addresses[wrong].remove()?;
        }
        wanted.add(is_safe)?;
        if self.own_beside(address).is_none() {
            route::add(wanted)?;
        }
        Ok(place.is_none())
    }

    /// Removes the address, and routes that would keep its answers from another interface.
    pub(super) fn leave(&self, address: &Address) -> io::Result<()> {
        let assigned = self.assigned(address, 0);
        assigned.remove()?;
        let is_beside =
            |it: &Assigned| it.interface == self.link.index && it.has_in_network(address.ip);
        if !netlink::list()?.iter().any(is_beside) {
            route::remove(assigned);
        }
        Ok(())
    }

    pub(super) fn mac(&self) -> Option<Mac> {
        let link = &self.socket_address;
        link.addr().filter(|_| link.hatype() == ARPHRD_ETHER)
    }

    /// An address of the machine at which neighbours can answer, link-local if there is one.
    pub(super) fn own_ipv6(&self) -> Option<Ipv6Addr> {
        let usable = self
            .addresses
            .iter()
            .filter(|it| it.is_source_for(Ipv6Addr::UNSPECIFIED.into()));
        match usable.min_by_key(|it| it.is_global)?.ip {
            IpAddr::V6(ip) => Some(ip),
            IpAddr::V4(_) => None,
        }
    }

    /// Whether a switch of this interface is on.
    pub(super) fn is_set(&self, family: &str, switch: &str) -> bool {
        crate::procfs::is_sysctl_on(&format!("net/{family}/conf/{}/{switch}", self.name))
    }

    fn is_cabled(&self) -> bool {
        self.flags.contains(InterfaceFlags::IFF_BROADCAST)
    }

    /// The place of the machine's own address in the network of the floating one.
    fn own_beside(&self, address: &Address) -> Option<usize> {
        self.addresses
            .iter()
            .position(|it| !it.is_floating() && it.has_in_network(address.ip))
    }

    fn assigned(&self, address: &Address, seconds: u32) -> Assigned {
        let own_prefix = self
            .own_beside(address)
            .map(|place| self.addresses[place].prefix);
        Assigned {
            ip: address.ip,
            prefix: address.prefix,
            interface: self.link.index,
            seconds,
            // A second route would make it the source of connections. With the same prefix it is secondary, and gets its
            // route only when it is promoted.
            has_route: address.ip.is_ipv4() && own_prefix.is_none_or(|own| own == address.prefix),
            is_global: true,
            is_tentative: false,
        }
    }

    /// Fails if this process could not add and announce the address.
    fn must_accept(&self, address: &Address) -> Result<(), String> {
        let (name, is_ipv6) = (&self.name, address.ip.is_ipv6());
        if is_ipv6 && self.is_set("ipv6", "disable_ipv6") {
            return Err(format!(
                "IPv6 is off: set net.ipv6.conf.{name}.disable_ipv6 to 0"
            ));
        }
        if is_ipv6 && self.link.mtu.is_some_and(|mtu| mtu < IPV6_MTU) {
            return Err(format!(
                "IPv6 is off: raise the MTU of {name} to {IPV6_MTU} or more"
            ));
        }
        // The kernel checks the right before it finds that no interface has this index.
        let nowhere = Assigned {
            interface: 0,
            ..self.assigned(address, 0)
        };
        nowhere
            .remove()
            .map_err(|error| format!("cannot change addresses: {error}: {RIGHTS}"))?;
        let opened = Neighbours::open(is_ipv6);
        opened
            .map(drop)
            .map_err(|error| format!("cannot announce it: {error}: {RIGHTS}"))
    }

    fn must_be_connected(&self) -> Result<(), String> {
        let name = &self.name;
        if !self.flags.contains(InterfaceFlags::IFF_UP) {
            return Err(format!(
                "the link of {name} is down: run `ip link set {name} up`"
            ));
        }
        match self.flags.contains(InterfaceFlags::IFF_RUNNING) {
            true => Ok(()),
            false => Err(format!(
                "the link of {name} is down, it has no carrier: check its cable and the switch"
            )),
        }
    }
}

fn usable_interface(address: &Address) -> Result<Interface, String> {
    let found = Network::read()?.interface_of(address)?;
    found.must_accept(address)?;
    Ok(found)
}

/// The address with the name of its present interface. Fails if this process could not add and announce it.
pub fn find(address: &Address) -> Result<Address, String> {
    let found = usable_interface(address).map_err(|why| format!("--address {address}: {why}"))?;
    Ok(Address {
        first_interface: Some(found.name),
        ..address.clone()
    })
}

/// The requirement that comes with an address: all that can be known without adding it.
pub async fn check_link(address: Address) -> Result<(), String> {
    let checked =
        tokio::task::spawn_blocking(move || usable_interface(&address)?.must_be_connected());
    checked.await.map_err(|error| error.to_string())?
}
