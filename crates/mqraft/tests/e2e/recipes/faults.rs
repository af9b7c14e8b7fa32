//! Mosquitto's IPv4 and IPv6 address under random faults of the active machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use testkit::{
    Budget, Lan, Process, Rng, children_of, mosquitto_clients_or_skip, require, require_mosquitto,
    sized, skip, time_limit,
};

use super::addresses::Monitor;
use super::mosquitto::{self, ADDRESSES};
use super::site::{Site, other};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    PowerLoss,
    /// Beyond the switch, so that the link stays up.
    CableCut,
    CarrierLost,
    InterfaceDown,
    CutFromBroker,
    NodeKilled,
    RunKilled,
    WatchdogKilled,
    /// The interface stays up, so only the kernel can remove the addresses.
    AllKilled,
    AllStopped,
    Move,
}

const FAULTS: [Fault; 11] = [
    Fault::PowerLoss,
    Fault::CableCut,
    Fault::CarrierLost,
    Fault::InterfaceDown,
    Fault::CutFromBroker,
    Fault::NodeKilled,
    Fault::RunKilled,
    Fault::WatchdogKilled,
    Fault::AllKilled,
    Fault::AllStopped,
    Fault::Move,
];

impl Fault {
    fn begin(self, site: &mut Site, machine: usize) {
        let run = child(Pid::from_child(&site.nodes[&machine].child), "run");
        let kill = |pid| kill_process(pid, Signal::KILL).expect("it runs");
        match self {
            Fault::PowerLoss => site.power_off(machine),
            Fault::CableCut => site.lan.cut(machine),
            Fault::CarrierLost => _ = site.must(0, &format!("ip link set port{machine} down")),
            Fault::InterfaceDown => _ = site.must(machine, "ip link set eth0 down"),
            Fault::CutFromBroker => {
                _ = site.must(
                    machine,
                    &format!("ip route add blackhole {}", Lan::address(0)),
                )
            }
            Fault::NodeKilled => _ = site.nodes.entry(machine).and_modify(Process::kill),
            Fault::RunKilled => kill(run),
            Fault::WatchdogKilled => kill(child(run, "__watchdog")),
            Fault::AllKilled => {
                site.lan.kill_all(machine);
                site.nodes.entry(machine).and_modify(Process::kill);
            }
            Fault::AllStopped => signal_all(site, machine, "STOP"),
            Fault::Move => site.move_to(other(machine)),
        }
    }

    /// Undoes what [`Site::boot`] does not.
    fn end(self, site: &Site, machine: usize) {
        match self {
            Fault::CarrierLost => _ = site.must(0, &format!("ip link set port{machine} up")),
            Fault::InterfaceDown => _ = site.must(machine, "ip link set eth0 up"),
            Fault::CutFromBroker => _ = site.must(machine, "ip route flush type blackhole"),
            Fault::AllStopped => signal_all(site, machine, "CONT"),
            _ => {}
        }
    }
}

/// The child process that runs this command of `mqraft`.
fn child(parent: Pid, command: &str) -> Pid {
    let runs_it = |pid: &Pid| {
        let words = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
        words.is_ok_and(|words| words.split('\0').any(|word| word == command))
    };
    let children = children_of(parent.as_raw_nonzero().get().unsigned_abs());
    children.into_iter().find(runs_it).expect(command)
}

/// Twice, since mqraft itself pauses and resumes the program to copy its files.
fn signal_all(site: &Site, machine: usize, signal: &str) {
    let namespace = site.lan.namespace(machine);
    site.must(
        0,
        &format!("for _ in 1 2; do kill -{signal} $(ip netns pids {namespace}) || true; done"),
    );
}

#[test]
fn an_address_is_never_on_two_machines_and_comes_back() {
    let _turn = testkit::Turn::timed();
    require_mosquitto!();
    require!(mosquitto_clients_or_skip());
    if let Err(why) = Lan::create(0) {
        return skip(&why);
    }
    let budget = Budget::start(sized(2, 5));
    let (lanes, seed) = (testkit::lanes(2), testkit::seed());
    let begun = Instant::now();
    let start = |lane: u64| {
        let thread = std::thread::Builder::new().name(format!("seed {}", seed + lane));
        thread
            .spawn(move || run_lane(seed + lane, budget.share(lane, lanes)))
            .expect("a thread")
    };
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let passed: Vec<Vec<Fault>> = threads.into_iter().flat_map(|lane| lane.join()).collect();
    assert_eq!(passed.len() as u64, lanes, "a lane has failed");
    let done = passed.concat();
    let faults = done.len();
    let mut counts = BTreeMap::new();
    for fault in done {
        *counts.entry(fault).or_insert(0) += 1;
    }
    println!(
        "{faults} faults in {} s, no address on two machines: {counts:?}",
        begun.elapsed().as_secs()
    );
}

fn run_lane(seed: u64, budget: Budget) -> Vec<Fault> {
    let mut rng = Rng::with_seed(seed);
    let mut site = mosquitto::site(&[0]);
    let mut monitor = Monitor::start(&site);
    let mut active = site.boot();
    mosquitto::retain(&site, "kept");
    site.await_copied("mosquitto.db", "kept");
    // Even a short run has the faults after which none of our processes can remove an address.
    let first = [Fault::AllStopped, Fault::AllKilled][(seed % 2) as usize];
    let (mut deck, mut done) = (vec![first], Vec::new());
    for _ in budget.rounds() {
        if deck.is_empty() {
            deck.extend(FAULTS);
        }
        let fault = deck.swap_remove(rng.usize(..deck.len()));
        // Every fourth ends in the middle of the takeover.
        let length = (rng.u8(..4) == 0).then(|| Duration::from_millis(rng.u64(500..2500)));
        println!("seed {seed}: {fault:?} on gw-{active}, cut short: {length:?}");
        let before = healthy_starts(&site);
        fault.begin(&mut site, active);
        match length {
            Some(length) => std::thread::sleep(length),
            None => {
                testkit::eventually!(
                    || healthy_starts(&site) > before,
                    "no start after {fault:?}"
                );
                assert_served(&site, &mut monitor);
            }
        }
        fault.end(&site, active);
        site.boot();
        assert_served(&site, &mut monitor);
        active = site.await_healthy(|_| true);
        done.push(fault);
    }
    done
}

fn healthy_starts(site: &Site) -> usize {
    let logs = site.nodes.values().map(Process::log);
    logs.map(|log| log.matches("program is healthy").count())
        .sum()
}

/// A neighbour that remembers the former machine reaches both addresses, sooner than it would by asking again.
fn assert_served(site: &Site, monitor: &mut Monitor) {
    for address in ADDRESSES {
        let is_served = testkit::wait_for(time_limit(Duration::from_secs(5)), || {
            mosquitto::has_retained(site, address, "kept")
        });
        assert!(monitor.assert_never_twice(site, address) > 0);
        assert!(is_served, "no retained message at {address}");
    }
}
