//! Runs `mqraft bench failover` on each kind of broker.
//!
//! The leader is killed, asked to hand over, or stopped with SIGTERM.

use serde_json::Value;
use testkit::{Nats, RabbitMq, nats_or_skip, rabbitmq_or_skip};

use crate::command;
use crate::setup::quiet_broker;
use crate::table::Table;

/// Measures `kills` kills and as many releases of each kind, and prints.
pub(crate) fn print(kills: usize) {
    let mosquitto = quiet_broker().start();
    let url = mosquitto.url();
    let rows = command::bench(&format!(
        "failover --broker {url} --kills {kills} --transfers {kills} --stops {kills}"
    ));
    let mut table = Table::of_times();
    for (key, name) in [
        ("elected", "kill -9 to: another leads"),
        ("first_commit", "  first commit"),
        ("exclusive", "  exclusive"),
        ("transfer", "request to hand over to: exclusive"),
        ("transfer_gap", "  old claim given up to new one"),
        ("stop", "SIGTERM to: exclusive"),
        ("stop_gap", "  old claim given up to new one"),
    ] {
        table.row(name, times(&rows[key]));
    }
    println!("{kills} of each");
    table.print();
    elsewhere(&url, kills.div_ceil(5));
}

/// Kills with small packets, with heartbeats a quarter as often, and on the brokers that report a lost connection
/// differently from Mosquitto.
fn elsewhere(usual_url: &str, kills: usize) {
    let mut table = Table::of_times();
    let mut measure = |name: &str, url: &str, flags: &str| {
        let words = format!("failover --broker {url} --kills {kills} --transfers 0 {flags}");
        let rows = command::bench(&words);
        let commit = times(&rows["first_commit"]);
        table.row(&format!("{name}: first commit"), commit);
        table.row("  exclusive", times(&rows["exclusive"]));
    };
    let small = quiet_broker().line("max_packet_size 4096").start();
    measure("packets of 4 KiB", &small.url(), "");
    measure("--election-timeout 4s", usual_url, "--election-timeout 4s");
    if rabbitmq_or_skip() {
        measure("RabbitMQ", &RabbitMq::start().url(), "");
    }
    if nats_or_skip() {
        measure("NATS", &Nats::start().url(), "");
    }
    println!("\nkill -9 elsewhere, {kills} of each");
    table.print();
}

/// The cells of a row; empty if it has no samples.
fn times(row: &Value) -> Vec<String> {
    let cell = |key| {
        row[key]
            .as_f64()
            .map_or_else(String::new, |ms| format!("{ms:.3}"))
    };
    ["p50_ms", "p90_ms", "p99_ms", "max_ms"].map(cell).into()
}
