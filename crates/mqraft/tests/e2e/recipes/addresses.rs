//! Which machines have an address, by the kernel's own events.
//!
//! One netlink socket gets the events of all machines, so their order is the kernel's and no clock is compared.

use std::collections::BTreeSet;

use testkit::Process;

use super::site::{MACHINES, Site};

pub(crate) struct Monitor {
    events: Process,
    marks: u32,
}

impl Monitor {
    pub(crate) fn start(site: &Site) -> Monitor {
        let events = site.spawn(0, "ip -oneline -tshort monitor address all-nsid");
        let mut monitor = Monitor { events, marks: 0 };
        monitor.catch_up(site);
        monitor
    }

    /// Waits for a new event of each machine, and so for all before it.
    fn catch_up(&mut self, site: &Site) {
        for machine in MACHINES {
            self.marks += 1;
            let mark = format!("2001:db8:1::{:x}/128", self.marks);
            self.events.expect_soon(|| {
                site.must(
                    machine,
                    &format!("ip address add {mark} dev lo; ip address del {mark} dev lo"),
                );
                self.events.stdout().contains(&mark)
            });
        }
        // At its start `ip` lists all namespaces, and complains of one that another test is just creating or deleting.
        let unrelated = "Error: Peer netns reference is invalid.\n";
        let errors = self.events.log().replace(unrelated, "");
        assert_eq!(errors, "", "events were lost");
    }

    /// Asserts that the address has never been on two machines. Returns how often it was added.
    pub(crate) fn assert_never_twice(&mut self, site: &Site, address: &str) -> usize {
        self.catch_up(site);
        additions(&self.events.stdout(), address)
            .unwrap_or_else(|events| panic!("{address} is on two machines:\n{events}"))
    }
}

/// How often a machine has got the address, or the events around the first time that two had it.
fn additions(events: &str, address: &str) -> Result<usize, String> {
    let address = format!(" {address}/");
    let events: Vec<&str> = events
        .lines()
        .filter(|line| line.contains(&address))
        .collect();
    let (mut holders, mut count) = (BTreeSet::new(), 0);
    for (at, event) in events.iter().enumerate() {
        let rest = event
            .split_once("[nsid ")
            .and_then(|(_, rest)| rest.split_once(']'));
        let (machine, what) = rest.expect("an event names its namespace");
        if what.contains("Deleted") {
            holders.remove(machine);
        } else if holders.insert(machine) {
            count += 1;
        }
        if holders.len() > 1 {
            return Err(events[at.saturating_sub(3)..events.len().min(at + 6)].join("\n"));
        }
    }
    Ok(count)
}

#[test]
fn an_address_on_two_machines_is_noticed() {
    if let Err(why) = testkit::Lan::create(0) {
        return testkit::skip(&why);
    }
    let site = Site::new("mosquitto", &[], &[0]);
    let mut monitor = Monitor::start(&site);
    for address in super::mosquitto::ADDRESSES {
        let flags = if address.contains(':') { "nodad" } else { "" };
        // The kernel announces an IPv6 address from a work queue, and not at all if it is deleted before that.
        let add = |machine, monitor: &Monitor| {
            let before = monitor.events.stdout().len();
            site.must(
                machine,
                &format!("ip address add {address}/32 dev eth0 {flags}"),
            );
            let is_announced =
                || monitor.events.stdout()[before..].contains(&format!(" {address}/"));
            monitor.events.expect_soon(is_announced);
        };
        let hold_briefly = |monitor: &mut Monitor| {
            add(1, monitor);
            site.must(1, &format!("ip address del {address}/32 dev eth0"));
            monitor.catch_up(&site);
        };
        hold_briefly(&mut monitor);
        add(2, &monitor);
        assert_eq!(monitor.assert_never_twice(&site, address), 2);
        hold_briefly(&mut monitor);
        assert!(additions(&monitor.events.stdout(), address).is_err());
    }
}
