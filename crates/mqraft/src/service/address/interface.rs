//! The interface of an address, and whether the address can be used there now. Errors are messages with a remedy.

use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;

use super::announce;
use super::lifetime::LONGEST;
use super::netlink::{self, Assigned};
use super::spec::Address;

const RIGHTS: &str = "run mqraft as root or with CAP_NET_ADMIN and CAP_NET_RAW; for its packaged unit, /usr/share/mqraft/address.conf says how";

#[derive(Clone)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) link: LinkAddr,
    flags: InterfaceFlags,
    /// The prefix of the machine's own address in the network of the floating one, on this interface.
    own_prefix: Option<u8>,
}

impl Interface {
    /// Looked up each time: an adapter that is plugged in again has a new index.
    pub(super) fn of(address: &Address) -> Result<Interface, String> {
        let mut own = netlink::list()
            .map_err(|error| format!("cannot list this machine's addresses: {error}"))?;
        own.retain(|assigned| assigned.seconds > LONGEST);
        if own.iter().any(|assigned| assigned.ip == address.ip) {
            return Err("this machine has the address as its own: choose a free one, or remove it from the network's configuration".to_owned());
        }
        own.retain(|assigned| address.is_in(assigned.ip, assigned.prefix));
        let listed = nix::ifaddrs::getifaddrs()
            .map_err(|error| format!("cannot list the interfaces: {error}"))?;
        let all = listed.filter_map(|found| {
            let link = *found.address?.as_link_addr()?;
            let own = own
                .iter()
                .find(|assigned| assigned.interface as usize == link.ifindex());
            Some(Interface {
                name: found.interface_name,
                link,
                flags: found.flags,
                own_prefix: own.map(|own| own.prefix),
            })
        });
        choose(address, &all.collect::<Vec<_>>()).cloned()
    }

    /// Adds the address here, or sets its lifetime anew.
    pub(super) fn add(&self, address: &Address, seconds: u32) -> std::io::Result<()> {
        let assigned = self.assigned(address, seconds);
        if address.ip.is_ipv4() && !announce::is_set("ipv4", &self.name, "promote_secondaries") {
            netlink::promote_secondaries(assigned.interface)?;
        }
        assigned.add(self.own_prefix)
    }

    fn assigned(&self, address: &Address, seconds: u32) -> Assigned {
        let interface = u32::try_from(self.link.ifindex()).unwrap_or_default();
        Assigned {
            ip: address.ip,
            prefix: address.prefix,
            interface,
            seconds,
        }
    }
}

fn choose<'a>(address: &Address, all: &'a [Interface]) -> Result<&'a Interface, String> {
    let names = || {
        all.iter()
            .map(|it| &*it.name)
            .collect::<Vec<_>>()
            .join(", ")
    };
    if let Some(name) = &address.interface {
        let named = all.iter().find(|it| it.name == *name);
        return named
            .ok_or_else(|| format!("there is no interface {name}; this machine has {}", names()));
    }
    let is_cabled = |it: &&Interface| it.flags.contains(InterfaceFlags::IFF_BROADCAST);
    let only = all
        .iter()
        .find(is_cabled)
        .filter(|_| all.iter().filter(is_cabled).count() == 1);
    all.iter().find(|it| it.own_prefix.is_some()).or(only).ok_or_else(|| {
        format!("no interface is in its network: name one, as in {address}@eth0; this machine has {}", names())
    })
}

/// The address with the name of its interface. Fails if this process could not add and announce it.
pub(crate) fn find(address: &Address) -> Result<Address, String> {
    let wrong = |why| format!("--address {address}: {why}");
    let found = Interface::of(address).map_err(wrong)?;
    if address.ip.is_ipv6() && announce::is_set("ipv6", &found.name, "disable_ipv6") {
        return Err(wrong(format!(
            "IPv6 is off: set net.ipv6.conf.{}.disable_ipv6 to 0",
            found.name
        )));
    }
    // The kernel checks the right before it finds that no interface has this index.
    let nowhere = Assigned {
        interface: 0,
        ..found.assigned(address, 0)
    };
    nowhere
        .remove()
        .map_err(|error| wrong(format!("cannot change addresses: {error}: {RIGHTS}")))?;
    announce::socket().map_err(|error| wrong(format!("cannot announce it: {error}: {RIGHTS}")))?;
    Ok(Address {
        interface: Some(found.name),
        ..address.clone()
    })
}

/// The requirement that comes with an address.
pub(crate) async fn check_link(address: Address) -> Result<(), String> {
    let found = tokio::task::spawn_blocking(move || Interface::of(&address)).await;
    let Interface { name, flags, .. } = found.map_err(|error| error.to_string())??;
    match flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING) {
        true => Ok(()),
        false => Err(format!("the link of {name} is down")),
    }
}
