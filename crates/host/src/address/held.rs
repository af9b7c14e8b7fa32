//! The addresses on the machine that has the claim. Each refresh compares them with the network as it is now, and mends
//! the difference, whatever has caused it. All of this may wait for the kernel, so it runs on another thread.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use raft_over_mqtt::coordination::now;

use super::changes::Changed;
use super::frames;
use super::interface::{Interface, Network};
use super::lifetime::refresh_after;
use super::neighbours::{Neighbours, Sighting};
use super::netlink::{self, Assigned};
use super::schedule::Schedule;
use super::spec::Address;

pub(super) struct Held {
    /// Empty once they are removed, so that a refresh that comes late adds nothing.
    addresses: Vec<HeldAddress>,
    neighbours: Option<Neighbours>,
}

struct HeldAddress {
    address: Address,
    /// Where it was last added.
    interface: Option<Interface>,
    schedule: Schedule,
}

/// All addresses are in place.
pub(super) struct Refreshed {
    /// When to refresh them again.
    pub(super) pause: Duration,
    /// Why neighbours may not reach one of them all the same.
    pub(super) conflict: Option<String>,
}

impl Held {
    pub(super) fn new(addresses: &[Address]) -> Held {
        let held = |address: &Address| HeldAddress {
            address: address.clone(),
            interface: None,
            schedule: Schedule::default(),
        };
        Held {
            addresses: addresses.iter().map(held).collect(),
            neighbours: None,
        }
    }

    /// `allowed` gives the lifetime, in seconds, that is safe at the moment. `None` if too little of the claim is left.
    pub(super) fn refresh(
        &mut self,
        changed: &Changed,
        allowed: impl Fn() -> Option<u32>,
    ) -> Result<Option<Refreshed>, String> {
        let network = Network::read()?;
        let Some(seconds) = allowed() else {
            return Ok(None);
        };
        // Stays false after a renewal too, since an address may have been skipped.
        let is_late = Cell::new(false);
        let is_safe = || {
            is_late.set(is_late.get() || allowed().is_none_or(|still| still < seconds));
            !is_late.get()
        };
        // One that fails does not let the others expire.
        let each = self.addresses.iter_mut();
        let added: Vec<_> = each
            .map(|it| it.add(&network, changed, seconds, is_safe))
            .collect();
        // This thread was delayed, so an address was skipped or its lifetime began too late.
        if !is_safe() {
            if allowed().is_some() {
                return self.refresh(changed, allowed);
            }
            let removed = remove(self.addresses.iter().map(|it| &it.address));
            return removed.map(|()| None).map_err(|error| error.to_string());
        }
        self.exchange_frames(&network, &added)
            .map_err(|error| format!("cannot announce the address: {error}"))?;
        added.into_iter().collect::<Result<(), _>>()?;
        let pauses = self.addresses.iter().map(|it| it.schedule.pause(now()));
        Ok(Some(Refreshed {
            pause: pauses.fold(refresh_after(seconds), Duration::min),
            conflict: self.addresses.iter().find_map(HeldAddress::conflict),
        }))
    }

    fn exchange_frames(
        &mut self,
        network: &Network,
        added: &[Result<(), String>],
    ) -> io::Result<()> {
        let has_ipv6 = self.addresses.iter().any(|it| it.address.ip.is_ipv6());
        let neighbours = self
            .neighbours
            .take()
            .map_or_else(|| Neighbours::open(has_ipv6), Ok)?;
        let mut sightings = neighbours.sightings();
        // Linux answers for an address on all its interfaces.
        sightings.retain(|it| !network.has_mac(it.mac));
        for (address, _) in self
            .addresses
            .iter_mut()
            .zip(added)
            .filter(|(_, added)| added.is_ok())
        {
            address.exchange_frames(&neighbours, &sightings);
        }
        self.neighbours = Some(neighbours);
        Ok(())
    }

    /// Returns whether the addresses are gone.
    pub(super) fn remove(&mut self) -> bool {
        let addresses = std::mem::take(&mut self.addresses);
        let removed = remove(addresses.iter().map(|it| &it.address));
        for HeldAddress {
            address, interface, ..
        } in &addresses
        {
            match &removed {
                Ok(()) if interface.is_none() => {}
                Ok(()) => tracing::info!("removed the address {address}"),
                Err(error) => tracing::error!(
                    "cannot remove the address {address}, so it has to expire: {error}"
                ),
            }
        }
        removed.is_ok()
    }
}

impl HeldAddress {
    fn add(
        &mut self,
        network: &Network,
        changed: &Changed,
        seconds: u32,
        is_safe: impl Fn() -> bool,
    ) -> Result<(), String> {
        let address = &self.address;
        let failed = |why: String| format!("cannot add the address {address}: {why}");
        let interface = network.interface_of(address).map_err(failed)?;
        let before = self.interface.as_ref();
        if let Some(left) = before.filter(|it| it.link.index != interface.link.index) {
            left.leave(address)
                .map_err(|error| failed(error.to_string()))?;
        }
        let is_new = interface
            .add(address, seconds, is_safe)
            .map_err(|error| failed(error.to_string()))?;
        if is_new || before.is_none() {
            let again = if before.is_some() { " again" } else { "" };
            tracing::info!("added the address {address} to {}{again}", interface.name);
        }
        let mut links = [interface.link.index]
            .into_iter()
            .chain(interface.link.parent);
        if is_new || links.any(|index| changed.includes(index)) {
            self.schedule.begin_burst();
        }
        self.interface = Some(interface);
        Ok(())
    }

    /// Does nothing on a link without hardware addresses, such as a tunnel.
    fn exchange_frames(&mut self, neighbours: &Neighbours, sightings: &[Sighting]) {
        let Some((on, mac)) = self.interface.as_ref().and_then(|on| Some((on, on.mac()?))) else {
            return;
        };
        let ip = self.address.ip;
        for sighting in sightings
            .iter()
            .filter(|it| it.ip == ip && it.interface == on.link.index)
        {
            self.schedule.claimed_by(sighting.mac);
        }
        let due = self.schedule.step(now());
        let probe = due.probe.then(|| frames::probe(mac, ip, on.own_ipv6()));
        let is_router = || on.is_set("ipv6", "forwarding");
        let announcements = due
            .announcement
            .then(|| frames::announcements(mac, ip, is_router()));
        // The probe goes first: a device may give way to an announcement without a word.
        for frame in probe.into_iter().chain(announcements.unwrap_or_default()) {
            // A link that is down fails its requirement, and begins a burst when it is back.
            if let Err(error) = neighbours.send(&on.socket_address, &frame) {
                tracing::debug!("cannot announce {ip} on {}: {error}", on.name);
            }
        }
    }

    fn conflict(&self) -> Option<String> {
        let mac = self
            .schedule
            .other_device()?
            .map(|byte| format!("{byte:02x}"));
        Some(format!(
            "another device, {}, has the address {} too: remove it there, or give the service a free one",
            mac.join(":"),
            self.address.ip
        ))
    }
}

/// Removes these addresses from all interfaces, unless they are the machine's own.
pub fn remove<'a>(addresses: impl IntoIterator<Item = &'a Address>) -> io::Result<()> {
    for address in addresses {
        let all = netlink::list()?.into_iter();
        all.filter(|it| it.ip == address.ip && it.is_floating())
            .try_for_each(Assigned::remove)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_not_added_if_the_claim_ends_during_the_refresh() {
        if testkit::rerun_with_empty_network() {
            return;
        }
        let addresses = ["192.0.2.1@lo", "192.0.2.2@lo"].map(|it| it.parse().unwrap());
        let added = || netlink::list().unwrap().len();
        // The claim ends once the lifetime is chosen and this many addresses are added.
        for limit in [0, 1] {
            let (is_chosen, has_ended) = (Cell::new(false), Cell::new(false));
            let allowed = || {
                assert!(added() <= limit, "added after the end of the claim");
                has_ended.set(has_ended.get() || (is_chosen.replace(true) && added() == limit));
                (!has_ended.get()).then_some(5)
            };
            let refreshed = Held::new(&addresses).refresh(&Changed::default(), allowed);
            assert!(refreshed.unwrap().is_none());
            assert_eq!(added(), 0);
        }
    }
}
