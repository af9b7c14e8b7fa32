//! An address while the network changes around it. Machine 1 has the service, machine 0 is a neighbour with the switch,
//! and machine 2 is another device.

#![cfg(target_os = "linux")]

use std::process::Command;
use std::time::Duration;

use testkit::{Answer, Bench, Lan, Process, Text, todays_program, wait_for};

const ADDRESSES: [&str; 2] = ["192.0.2.7", "2001:db8::7"];

/// Gives machine 1 its own addresses, on the interface `$on`.
const CONFIGURE: &str =
    "ip address replace 192.0.2.11/24 dev $on; ip address replace 2001:db8::11/64 dev $on nodad";

const BRIDGE: &str =
    "ip link add br0 address 02:00:00:00:00:b0 up type bridge; ip link set eth0 master br0";

/// The cluster's broker is on machine 1's loopback, so the claim outlasts every change.
const CLUSTER: &str = "--insecure --broker mqtt://127.0.0.1";

/// The fields are dropped in this order: processes, network, files.
struct Site {
    /// Two brokers, and the service.
    processes: Vec<Process>,
    lan: Lan,
    bench: Bench,
}

impl Site {
    /// `None` if the test is skipped.
    fn new() -> Option<Site> {
        if !testkit::program_or_skip("mosquitto") || !testkit::mosquitto_clients_or_skip() {
            return None;
        }
        let lan = Lan::create(2).map_err(|why| testkit::skip(&why)).ok()?;
        let mut site = Site {
            processes: Vec::new(),
            lan,
            bench: Bench::without_broker(),
        };
        site.must(0, "ip link set switch address 02:00:00:00:00:01; ip address add 192.0.2.1/24 dev switch; ip address add 2001:db8::1/64 dev switch nodad");
        site.must(
            1,
            &format!("ip address flush dev eth0; on=eth0; {CONFIGURE}"),
        );
        site.bench
            .write("broker.conf", "listener 1883\nallow_anonymous true\n");
        for machine in [0, 1] {
            let broker = site.spawn(machine, "mosquitto -c broker.conf");
            broker.expect_log(" running");
            site.processes.push(broker);
        }
        Some(site)
    }

    fn started(mut self) -> Site {
        let run = self.offer(
            "--id a --voters a --data-dir data --address 192.0.2.7/24 --address 2001:db8::7/64",
        );
        run.expect_log("program started");
        self.processes.push(run);
        self
    }

    fn offer(&self, flags: &str) -> Process {
        self.spawn(1, &format!(r#""$0" run {CLUSTER} {flags} -- sleep 600"#))
    }

    fn service(&self) -> &Process {
        &self.processes[2]
    }

    /// In the line, `$0` is mqraft.
    fn shell(&self, machine: usize, line: &str) -> Command {
        let mut command = self.lan.command(machine, "sh");
        command.args(["-ec", line]).arg(todays_program());
        command
    }

    fn spawn(&self, machine: usize, line: &str) -> Process {
        Process::start(self.shell(machine, &format!("exec {line}")), &self.bench)
    }

    #[track_caller]
    fn must(&self, machine: usize, line: &str) -> String {
        Answer::of(self.shell(machine, line), &self.bench)
            .expect_exit(0)
            .stdout
    }

    #[track_caller]
    fn await_output(&self, machine: usize, line: &str, words: &str) -> String {
        let mut output = String::new();
        // Well before the reminder, which would mend a neighbour's cache too.
        let is_found = wait_for(Duration::from_secs(25), || {
            output = Answer::of(self.shell(machine, line), &self.bench).stdout;
            output.contains(words)
        });
        assert!(
            is_found,
            "{line}: no {words:?} in {output}\n{}",
            self.service().log()
        );
        output
    }

    #[track_caller]
    fn await_status(&self, words: &str) -> String {
        self.await_output(
            1,
            &format!(r#""$0" status --check {CLUSTER} && echo check passes"#),
            words,
        )
    }

    /// Gives the neighbour a wrong hardware address, until no announcement corrects it any more.
    fn mislead_neighbour(&self) {
        const WRONG: &str = "02:00:00:00:00:ff";
        self.service().expect_soon(|| {
            for ip in ADDRESSES {
                self.must(
                    0,
                    &format!("ip neighbour replace {ip} dev switch lladdr {WRONG} nud stale"),
                );
            }
            let is_corrected = || self.must(0, "ip neighbour").matches(WRONG).count() < 2;
            !wait_for(Duration::from_millis(1_500), is_corrected)
        });
    }

    /// The neighbour learns without asking that the addresses are on this interface, and reaches them.
    #[track_caller]
    fn assert_announced_on(&self, interface: &str, addresses: &[&str]) {
        let mac = self.must(1, &format!("cat /sys/class/net/{interface}/address"));
        for ip in addresses {
            self.await_output(0, &format!("ip neighbour show {ip}"), mac.trim());
            self.await_output(
                0,
                &format!("timeout 5 mosquitto_pub -h {ip} -t t -n; echo reached"),
                "reached",
            );
            let places = self.must(1, &format!("ip -oneline address show to {ip}"));
            assert!(
                places.lines().all(|line| line.contains(interface)),
                "{places}"
            );
        }
        self.service().assert_not_logged("program ended");
    }
}

/// Changes machine 1's network `before` and `after` the start. `$switch` is the namespace of the switch.
fn is_announced_after(before: &str, after: &str, interface: &str) {
    let Some(site) = Site::new() else { return };
    let variables = format!("switch={}; on={interface}", site.lan.namespace(0));
    site.must(1, &format!("{variables}; {before}"));
    let site = site.started();
    site.mislead_neighbour();
    site.must(1, &format!("{variables}; {after}"));
    site.assert_announced_on(interface, &ADDRESSES);
    site.service().assert_not_logged("another device");
}

#[test]
fn a_new_hardware_address_is_announced() {
    is_announced_after("", "ip link set eth0 address 02:00:00:00:00:11", "eth0");
}

#[test]
fn a_link_that_was_down_for_a_moment_is_announced() {
    is_announced_after("", "ip link set eth0 down; ip link set eth0 up", "eth0");
}

#[test]
fn flushed_addresses_come_back_with_a_route() {
    is_announced_after("", "ip address flush dev eth0", "eth0");
}

#[test]
fn the_route_to_a_network_without_an_own_address_is_prolonged_and_expires() {
    let Some(site) = Site::new().map(Site::started) else {
        return;
    };
    let mut other = site.offer("--name other --failover 8s --address 2001:db8:2::7/64@eth0");
    other.expect_log("program started");
    let is_gone = || {
        site.must(1, "ip route get 2001:db8:2::1 || true")
            .is_empty()
    };
    assert!(
        !wait_for(Duration::from_secs(5), is_gone),
        "{}",
        other.log()
    );
    other.kill();
    other.expect_soon(is_gone);
}

#[test]
fn addresses_come_back_on_a_recreated_interface() {
    let recreate = "ip link del eth0; ip link add eth0 up type veth peer port1 netns $switch
        ip -n $switch link set port1 master switch up";
    is_announced_after("", &format!("{recreate}; {CONFIGURE}"), "eth0");
}

#[test]
fn addresses_follow_their_interface_into_a_bridge() {
    let unconfigure =
        "ip address del 192.0.2.11/24 dev eth0; ip address del 2001:db8::11/64 dev eth0";
    is_announced_after("", &format!("{BRIDGE}; {unconfigure}; {CONFIGURE}"), "br0");
}

#[test]
fn a_change_among_the_ports_of_a_bridge_is_announced() {
    let before = format!("{BRIDGE}; ip address flush dev eth0; {CONFIGURE}
        ip link add eth1 up master br0 type veth peer spare netns $switch; ip -n $switch link set spare up");
    let after = "ip -n $switch link set port1 down; ip -n $switch link set spare master switch";
    is_announced_after(&before, after, "br0");
}

#[test]
fn a_second_interface_in_the_network_is_no_other_device() {
    let before = "ip link add eth1 up type veth peer spare netns $switch; ip -n $switch link set spare master switch up";
    is_announced_after(before, "ip link set eth0 mtu 1400", "eth0");
}

/// The device has one of the addresses before the service, and later takes the other without a word.
fn conflicts_are_reported(first: &str, later: &str) {
    const DEVICE: &str = "02:00:00:00:00:22";
    let Some(site) = Site::new() else { return };
    site.must(
        2,
        &format!("ip link set eth0 address {DEVICE}; ip address add {first} dev eth0 nodad"),
    );
    let site = site.started();
    let await_conflict = |address: &str| {
        let (ip, _) = address.split_once('/').expect("a prefix");
        site.await_status(&format!("{DEVICE}, has the address {ip} too"))
            .assert_lacks("check passes");
    };
    await_conflict(first);
    site.mislead_neighbour();
    site.must(2, &format!("ip address del {first} dev eth0"));
    site.await_status("check passes");
    let (ip, _) = first.split_once('/').expect("a prefix");
    site.assert_announced_on("eth0", &[ip]);

    site.mislead_neighbour();
    site.must(2, &format!("ip address add {later} dev eth0 nodad"));
    await_conflict(later);
    site.service().assert_not_logged("program ended");
}

#[test]
fn another_device_is_reported_while_the_program_runs_on_ipv4_first() {
    conflicts_are_reported("192.0.2.7/24", "2001:db8::7/64");
}

#[test]
fn another_device_is_reported_while_the_program_runs_on_ipv6_first() {
    conflicts_are_reported("2001:db8::7/64", "192.0.2.7/24");
}

#[test]
fn the_machines_own_address_is_the_source_again_after_a_new_lease() {
    let Some(site) = Site::new().map(Site::started) else {
        return;
    };
    let second = site.offer("--name second --address 192.0.2.8/24");
    second.expect_log("program started");
    let mut old = "192.0.2.11/24";
    for new in ["192.0.2.12/24", "192.0.2.13/23", "192.0.2.14/24"] {
        site.must(1, &format!("ip address del {old} dev eth0; ip address add {new} dev eth0 valid_lft 600 preferred_lft 600"));
        let source = format!("src {} ", new.split_once('/').expect("a prefix").0);
        site.await_output(1, "ip route get 192.0.2.1", &source);
        site.must(1, "ip route replace default via 192.0.2.1");
        site.await_output(1, "ip route get 198.51.100.1", &source);
        old = new;
    }
    site.service().assert_not_logged("program ended");
}

#[test]
fn no_session_starts_from_a_floating_address() {
    let Some(site) = Site::new().map(Site::started) else {
        return;
    };
    site.must(0, "ip address add 2001:db8:1::1/64 dev switch nodad");
    site.must(1, "ip address flush dev eth0");
    site.bench.keygen("key");
    // The addresses that the machine gets lie in other networks, so the kernel still prefers the floating IPv4 address.
    for (broker, floating, own, prefix) in [
        ("192.0.2.1", ADDRESSES[0], &*Lan::address(1), 24),
        ("[2001:db8::1]", ADDRESSES[1], "2001:db8:1::11", 64),
    ] {
        site.await_output(1, "ip address", floating);
        let node = site.spawn(
            1,
            &format!(
                r#""$0" node --auto --data-dir {prefix} --cluster-key-file key --broker 'mqtt://{broker}'"#
            ),
        );
        node.expect_log(&format!("only the floating address {floating}"));
        site.must(1, &format!("ip address add {own}/{prefix} dev eth0 nodad"));
        site.processes[0].expect_log(&format!("from {own}:"));
        site.processes[0].assert_not_logged(&format!("from {floating}:"));
    }
}

#[test]
fn a_standby_names_the_cause_and_the_remedy() {
    let Some(site) = Site::new().map(Site::started) else {
        return;
    };
    site.must(
        1,
        "ip link add eth1 up type veth peer cable; ip link set cable up",
    );
    let standby = site.offer("--id b --failover 2s --address 2001:db8::7/64@eth1");
    standby.expect_log("this machine is fit");
    for (fault, reason) in [
        ("ip link set cable down", "no carrier: check its cable"),
        ("ip link set eth1 down", "ip link set eth1 up"),
        (
            "echo 1 > /proc/sys/net/ipv6/conf/eth1/disable_ipv6",
            "eth1.disable_ipv6 to 0",
        ),
        ("ip link set eth1 mtu 1000", "raise the MTU"),
        ("ip link del eth1", "no interface eth1: connect it"),
    ] {
        site.must(1, fault);
        site.await_status(reason);
        let times_fit = || standby.log().matches("this machine is fit").count();
        let before = times_fit();
        site.must(1, "ip link del eth1 || true; ip link add eth1 up type veth peer cable; ip link set cable up");
        standby.expect_soon(|| times_fit() > before);
    }
}
