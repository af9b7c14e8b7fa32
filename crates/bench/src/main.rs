//! The project's benchmarks, which use a real local Mosquitto and real disks.
//!
//! They compare the product with etcd, NATS and keepalived, and with the *floor*: the cost of the
//! broker and the disk alone. docs/bench.md has the results.
//!
//! ```console
//! $ just bench             # commits, then idle
//! $ just bench failover    # or any other of these:
//! ```
//!
//! | | |
//! |---|---|
//! | `commits` | latency and throughput at the leader, at a follower, from other processes |
//! | `failover` | a leader is killed, or hands over: the first commit and the next exclusive leader |
//! | `election` | `RaftNode::elect`: the time until the right node leads, event by event |
//! | `downtime` | `RaftNode::elect`: the seconds without work beside their floor: exit code 1 if two nodes work at once; `--only TEXT` selects events, and `--old FOLDER` adds version 1.2.1 |
//! | `site` | the last table of `election` alone: 3, 20 and 200 nodes start at once; `--only TEXT` selects rows |
//! | `consumer` | `RaftNode::consume`: exit code 1 below 0.8 of a plain forwarder's rate, if a kill costs 1.2 elections, if memory grows, or if exact counters are slow; `--only counters` measures just those |
//! | `silence` | a leader vanishes without a word: the first commit after its last heartbeat |
//! | `brokers` | one of two brokers is killed: how long nothing is committed |
//! | `volume` | bytes that the leader sends for each byte committed |
//! | `traffic` | packets a second of thirty idle nodes |
//! | `keepalived` | a service beside keepalived, fault by fault: exit code 1 if it is slower than promised, or runs twice |
//! | `everyday` | a pair beside keepalived through everyday events: exit code 1 if it needs an operator, or the broker or the standby interrupts it |
//! | `steady` | a service with `--failover 2s` for `--rounds` minutes: exit code 1 if it is restarted or moved |
//! | `metered` | bytes a month of idle machines with `--failover 2m`: exit code 1 above 150 MB |
//! | `services` | thirty idle services on a pair: exit code 1 above the sessions of one, 40 publishes a second or 80 MiB |
//! | `upkeep` | traffic, writes and processor time of `--sync-dir` for SQLite and for unchanged files |
//! | `files` | time, memory, pauses and traffic of `--sync-dir`: exit code 1 above what is promised |
//! | `presence` | `--rounds` observers arrive, idle, die, and outlast a restart of the broker |
//! | `idle` | the cost of an idle node |
//! | `size` | memory, restarts, snapshots, watches, leases, observers: at the usual size and at ten times it |
//! | `state-machine` | `--rounds` commands beside plain puts: exit code 1 below half their rate, or if memory or disk grow |
//! | `soak` | an even load for `--rounds` minutes: exit code 1 if anything grows, comes late or is lost |
//!
//! `just profile=dist bench` measures the program as it is shipped. `keepalived` and `everyday` need keepalived, and
//! `everyday` also curl and Python.
//!
//! `--rounds N` sets the number of samples. `size --only watches` takes one line, and
//! `commits --only sealed,etcd` the rows with either word;
//! `soak --kill-every 5m` kills a node now and then. `keepalived` and `steady` take `--speed setup`, `defaults`, `2s` or
//! `fastest`. `BENCH_PROGRAM=/path/to/mqraft` starts nodes of
//! another build. Machines are noisy: the contenders take turns within one run, and the figures are medians
//! over the rounds.

mod brokers;
mod command;
mod commits;
mod consumer;
mod counters;
mod downtime;
#[allow(
    unused_imports,
    unreachable_pub,
    reason = "shared with the daemon, which exports and tests it"
)]
#[path = "../../daemon/src/settings/duration.rs"]
mod duration;
mod election;
mod etcd;
mod failover;
mod floor;
mod idle;
mod jetstream;
mod peer;
mod presence;
mod product;
mod service;
mod setup;
mod silence;
mod size;
mod soak;
mod state_machine;
mod table;
mod traffic;
mod volume;

use std::process::ExitCode;

use duration::Span;
use service::speed::Speed;
use testkit::TempDir;

fn main() -> ExitCode {
    election::events::become_node_if_asked();
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    if let ["site-node", broker, name, metric, key] = words.as_slice() {
        election::sizes::run_node(broker, name, metric, *key == "true");
    }
    if let ["forwarder", kind, port, name] = words.as_slice() {
        consumer::forwarder::run(kind, port.parse().expect("a port"), name);
    }
    if let ["worker", url, name] = words.as_slice() {
        downtime::worker::run(url, name).expect("the node runs");
        return ExitCode::SUCCESS;
    }
    if let ["client", url, frames, clients, millis] = words.as_slice() {
        product::client(url, frames, clients, millis);
        return ExitCode::SUCCESS;
    }
    if let ["latencies", url, frames, commits] = words.as_slice() {
        product::print_latencies(url, frames, commits.parse().expect("a number"));
        return ExitCode::SUCCESS;
    }
    // `cargo test --benches` runs this too; it then only shows that it compiles.
    if !words.contains(&"--bench") || !testkit::mosquitto_or_skip() {
        return ExitCode::SUCCESS;
    }
    let rounds =
        after(&words, "--rounds").map(|word| word.parse().expect("--rounds wants a number"));
    let speed = Speed::named(after(&words, "--speed"));
    // Beside the build: the system's temporary directory is often in memory, where a sync is free.
    let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("create a directory");
    match words[0] {
        "commits" => commits::print(dir.path(), rounds.unwrap_or(5), after(&words, "--only")),
        "failover" => failover::print(rounds.unwrap_or(200)),
        "election" => election::print(rounds.unwrap_or(5)),
        "site" => election::sizes::print(rounds.unwrap_or(3), after(&words, "--only")),
        "downtime" => {
            return downtime::run(dir.path(), after(&words, "--only"), after(&words, "--old"));
        }
        "consumer" => return consumer::run(rounds.unwrap_or(5), after(&words, "--only")),
        "silence" => silence::print(dir.path(), rounds.unwrap_or(100)),
        "brokers" => brokers::print(dir.path(), rounds.unwrap_or(20)),
        "volume" => volume::print(),
        "traffic" => traffic::print(dir.path(), rounds.unwrap_or(60)),
        "keepalived" => {
            return service::keepalived::run(
                dir.path(),
                rounds.unwrap_or(10),
                after(&words, "--only"),
                speed,
            );
        }
        "everyday" => {
            let only = after(&words, "--only");
            return service::everyday::run(dir.path(), rounds.unwrap_or(1), only);
        }
        "upkeep" => return service::upkeep::run(dir.path()),
        "files" => return service::files::run(dir.path(), rounds.unwrap_or(3)),
        "services" => return service::many::run(dir.path(), rounds.unwrap_or(30)),
        "steady" => return service::steady::run(dir.path(), rounds.unwrap_or(60), speed),
        "metered" => return service::metered::run(dir.path(), rounds.unwrap_or(900)),
        "presence" => presence::print(dir.path(), rounds.unwrap_or(10_000)),
        "idle" => idle::print(dir.path()),
        "size" => size::print(dir.path(), rounds.unwrap_or(3), after(&words, "--only")),
        "state-machine" => {
            return state_machine::run(dir.path(), rounds.unwrap_or(1_000_000) as u64);
        }
        "soak" => {
            let every = after(&words, "--kill-every");
            let every = every.map(|word| word.parse::<Span>().expect("a time").0);
            if !soak::run(dir.path(), rounds.unwrap_or(30), every) {
                return ExitCode::FAILURE;
            }
        }
        "--bench" | "--rounds" => {
            commits::print(dir.path(), rounds.unwrap_or(5), None);
            idle::print(dir.path());
        }
        unknown => panic!("no figure is called {unknown}"),
    }
    ExitCode::SUCCESS
}

/// The word behind a flag.
fn after<'a>(words: &[&'a str], flag: &str) -> Option<&'a str> {
    let at = words.iter().position(|word| *word == flag)?;
    let word = words.get(at + 1).filter(|word| !word.starts_with("--"));
    Some(word.unwrap_or_else(|| panic!("{flag} wants a value")))
}
