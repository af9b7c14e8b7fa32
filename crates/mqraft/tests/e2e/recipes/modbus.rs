//! A Modbus collector whose SQLite buffer moves while its broker is out of reach.

use std::collections::BTreeSet;

use serde_json::Value;
use testkit::Process;

use super::site::{BROKER, DEVICE, MACHINES, Site, other};

/// One reading a second for the 5 s of `sync-age`, and the one under way.
const LOST_IN_A_CRASH: u64 = 6;

/// Waits for so many further reads, and returns the number of the last.
fn await_reads(meter: &Process, more: u64) -> u64 {
    let reads = || meter.stdout().lines().count() as u64;
    let goal = reads() + more;
    meter.expect_soon(|| reads() >= goal);
    reads()
}

fn delivered(subscriber: &Process) -> BTreeSet<u64> {
    let number = |line: &str| serde_json::from_str::<Value>(line).ok()?["registers"][0].as_u64();
    let lines = subscriber.stdout();
    lines.lines().filter_map(number).collect()
}

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn buffered_readings_survive_a_move_an_outage_and_a_power_loss() {
    let mut site = Site::new("modbus", &["collector.py"], &[0]);
    let broker = site.devices_broker();
    let subscriber = site.spawn(0, &format!("mosquitto_sub -h {BROKER} -q 1 -t plant/meter"));
    broker.expect_log("SUBACK");
    let meter = site.python("meter.py", DEVICE);
    for machine in MACHINES {
        site.must(machine, &format!("ip route add blackhole {BROKER}"));
    }
    let first = site.boot();
    await_reads(&meter, 3);
    site.move_to(other(first));

    let cluster = testkit::Lan::address(0);
    for machine in MACHINES {
        site.must(machine, &format!("ip route add blackhole {cluster}"));
    }
    await_reads(&meter, 5);
    // The active machine first, or the standby might take the service.
    site.must(other(first), &format!("ip route del blackhole {cluster}"));
    site.await_healthy_on(other(first));
    site.must(first, &format!("ip route del blackhole {cluster}"));
    assert_eq!(site.boot(), other(first));

    let crash = await_reads(&meter, LOST_IN_A_CRASH + 2);
    site.power_off(other(first));
    let last = await_reads(&meter, 3);
    assert_eq!(subscriber.stdout(), "");
    site.must(first, "ip route flush type blackhole");
    subscriber.expect_soon(|| delivered(&subscriber).contains(&last));

    let delivered = delivered(&subscriber);
    let lost: Vec<u64> = (1..=last)
        .filter(|read| !delivered.contains(read))
        .collect();
    println!("{last} readings, power lost after number {crash}; missing: {lost:?}");
    let may_be_lost = crash + 1 - LOST_IN_A_CRASH..=crash + 1;
    assert!(lost.iter().all(|read| may_be_lost.contains(read)));
}
