//! Measures the MQTT packets per second of thirty idle nodes, using the broker's counters.

use std::path::Path;
use std::time::Duration;

use raft_over_mqtt::presence::Observer;
use testkit::Nodes;

use crate::counters::{Counters, PACKETS};
use crate::setup::{VOTERS, background_runtime, quiet_broker, voters};

const OBSERVERS: usize = 27;

/// Time for the work after a join: statuses, the roll, the members' own presence.
const SETTLE: Duration = Duration::from_secs(20);

/// The kind of the nodes without a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    /// There and nothing more (`Observer`), as the nodes of the npm package are.
    Present,
    /// Nodes that hold the state and hear every append and heartbeat.
    Holding,
}

/// Measures each kind for so many seconds and prints.
pub(crate) fn print(dir: &Path, seconds: usize) {
    println!("{VOTERS} voters and {OBSERVERS} others, idle for {seconds} s");
    for (others, name) in [
        (Others::Present, "others are there and nothing more"),
        (Others::Holding, "others hold the state"),
    ] {
        let dir = dir.join(format!("{others:?}"));
        std::fs::create_dir(&dir).expect("create a directory");
        let [received, sent] = measure(&dir, others, Duration::from_secs(seconds as u64));
        println!("  {name}: {received:.1} packets/s to the broker, {sent:.1} out of it");
    }
}

/// Packets a second to the broker and out of it.
fn measure(dir: &Path, others: Others, duration: Duration) -> [f64; 2] {
    let mosquitto = quiet_broker().line("sys_interval 1").start();
    let mut nodes = voters(dir, &mosquitto);
    let names = (1..=OBSERVERS).map(|n| format!("observer-{n}"));
    if others == Others::Holding {
        for name in names.clone() {
            nodes.add(&name);
        }
    }
    nodes.start_all();
    nodes.settled();
    let runtime = background_runtime();
    let _inside = runtime.enter();
    let start = |name: String| {
        let (mqtt, key) = (nodes.mqtt.clone(), nodes.key.clone());
        Observer::start(mqtt, "raft", Nodes::CLUSTER, &name, key, []).expect("an observer")
    };
    let present = names.filter(|_| others == Others::Present).map(start);
    let _present: Vec<Observer> = present.collect();
    std::thread::sleep(SETTLE);
    let before = Counters::read(&mosquitto, PACKETS);
    std::thread::sleep(duration);
    Counters::read(&mosquitto, PACKETS).rates_since(&before)
}
