//! Measures the memory, CPU time and disk writes of three idle `mqraft node` processes.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::command::program;
use crate::setup::{quiet_broker, voters};

const IDLE: Duration = Duration::from_secs(20);

/// Time for the work after an election: presence, and the next segment of the log.
const SETTLE: Duration = Duration::from_secs(3);

pub(crate) fn print(dir: &Path) {
    let mosquitto = quiet_broker().start();
    let mut nodes = voters(dir, &mosquitto);
    nodes.start_all();
    let leader = nodes.settled();
    std::thread::sleep(SETTLE);
    let before = nodes.usages();
    let started = Instant::now();
    std::thread::sleep(IDLE);
    let elapsed = started.elapsed();
    println!("\nidle for {} s, three processes:", IDLE.as_secs());
    for (at, (after, before)) in nodes.usages().iter().zip(&before).enumerate() {
        println!(
            "  {:<10} {:>5.1} MiB resident  {:>5.2} % of a core  {} bytes written",
            if at == leader { "leader" } else { "follower" },
            after.resident_mib,
            after.processor_since(before, elapsed),
            after.written - before.written
        );
    }
    let program = std::fs::metadata(program()).expect("the program");
    let mib = program.len() as f64 / f64::from(1 << 20);
    println!("  the program has {mib:.1} MiB");
}
