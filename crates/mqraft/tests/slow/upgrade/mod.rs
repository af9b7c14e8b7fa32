//! Tests a rolling upgrade from the last release under load, and the way back before its last step.
//!
//! ```text
//!  writer (library) ───────┐            ┌── gw-1   released ─▶ today's ─▶ released ─▶ today's
//!  panel (JSON requests) ──┼── broker ──┼── gw-2   the same, one after the other
//!  commands of both ───────┘            └── gw-3   released ────────────────────────▶ today's
//! ```
//!
//! `.ci/campaign upgrades` builds the released program and runs these tests.

#![cfg(target_os = "linux")]

mod pair;
mod panel;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::kv::KeyRange;
use raft_over_mqtt::{Client, Mqtt};
use rustix::process::Signal;
use serde_json::Value;
use testkit::recorded::{Gateways, LAST_RELEASE, released_program};
use testkit::writer::{Writer, key, value};
use testkit::{Answer, Bench, PATIENCE, Process, eventually, runtime, todays_program};

use panel::Panel;

const NODES: [&str; 3] = ["gw-1", "gw-2", "gw-3"];

const FLAGS: &str = "--requests --request-write door/ --mirror door/";

/// No write of the library's client may take longer while a node is replaced: twice what a cluster waits
/// for a silent leader.
const PAUSE: Duration = Duration::from_secs(2);

/// The size of values that fill logs quickly.
const BULK: usize = 60_000;

/// Whose program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    Released,
    Todays,
}

use Build::{Released, Todays};

/// The build that is installed in each round, and on how many machines. The way back is open until the last one has
/// today's.
const ROUNDS: [(Build, usize); 3] = [(Todays, 2), (Released, 2), (Todays, 3)];

/// Three voters, and both programs.
struct Site {
    bench: Bench,
    released: PathBuf,
    nodes: Vec<Process>,
}

/// Clients that use them all the time, and may see no failure.
struct Load {
    writer: Writer,
    panel: Panel,
    /// A command of each build that tells how the panel counts.
    watches: [Process; 2],
}

impl Site {
    fn start(released: PathBuf) -> Site {
        let program = |path: &Path| fs::read(path).expect("a program");
        assert!(
            program(&released) != program(todays_program()),
            "{released:?} is today's"
        );
        let mut site = Site {
            bench: Bench::start(),
            released,
            nodes: Vec::new(),
        };
        site.nodes = NODES.map(|id| site.start_node(Released, id)).into();
        site.bench.await_leader();
        site
    }

    fn put_under_load(&self) -> Load {
        let watch = format!("watch {} --exact --from 1", panel::KEY);
        Load {
            writer: Writer::start(&self.bench),
            panel: Panel::start(&self.bench),
            watches: [Released, Todays].map(|build| self.process(build, &watch)),
        }
    }

    fn start_node(&self, build: Build, id: &str) -> Process {
        self.process(build, self.bench.node(id, FLAGS).trim_end())
    }

    fn process(&self, build: Build, words: &str) -> Process {
        Process::start(self.command(build, words), &self.bench)
    }

    fn run(&self, build: Build, words: &str) -> Answer {
        Answer::of(self.command(build, words), &self.bench)
    }

    fn command(&self, build: Build, words: &str) -> Command {
        let flags = self.bench.insecure();
        let words = match words.split_once(" -- ") {
            Some((words, program)) => format!("{words} {flags} -- {program}"),
            None => format!("{words} {flags}"),
        };
        match build {
            Released => self.bench.command_of(&self.released, &words),
            Todays => self.bench.command(&words),
        }
    }

    /// Has each node save a snapshot, as the build that it runs does.
    fn outgrow_the_logs(&self) {
        let newest = |id| {
            let files = fs::read_dir(self.bench.path(id)).expect("a data directory");
            let names = files.map(|file| file.expect("a file").file_name());
            let snapshots = names.filter(|name| name.to_string_lossy().starts_with("snap-"));
            snapshots.max()
        };
        let before = NODES.map(newest);
        let saved = || {
            let now = NODES.map(newest);
            now.iter().zip(&before).all(|(now, before)| now > before)
        };
        let write = async |client: Client| {
            let (kv, end) = (client.kv(), Instant::now() + 2 * PATIENCE);
            for number in 0.. {
                if saved() {
                    break;
                }
                assert!(Instant::now() < end, "a node saves no snapshot");
                let put = kv.put(format!("bulk/{}", number % 8), vec![b'.'; BULK]);
                put.await.expect("it is written");
            }
        };
        self.with_client(write);
    }

    /// Ends a node as a service manager would, and starts a program of this build on its data directory.
    /// The longest write meanwhile.
    fn replace(&mut self, number: usize, build: Build, load: &Load) -> Duration {
        let id = NODES[number];
        load.writer.longest.store(0, Ordering::Relaxed);
        load.panel.take_longest();
        let old = &mut self.nodes[number];
        old.expect_exit_on(Signal::TERM, 0);
        self.nodes[number] = self.start_node(build, id);
        let (written, counted) = (load.writer.acknowledged(), load.panel.counted());
        let goes_on =
            || load.writer.acknowledged() > written + 50 && load.panel.counted() > counted + 1;
        eventually!(goes_on, "no more writes after {id}");
        let reached = self.applied().into_values().max();
        let is_back = || self.applied().get(id).copied() >= reached;
        self.nodes[number].expect_soon(is_back);
        let longest = Duration::from_micros(load.writer.longest.load(Ordering::Relaxed));
        let of_panel = load.panel.take_longest();
        let build = format!("{build:?}");
        println!("{id} {build:<8}  longest write {longest:>7.1?}, JSON request {of_panel:>7.1?}");
        assert!(longest < PAUSE, "a write took {longest:?}");
        longest
    }

    /// Ends a node, and starts this build on its data directory.
    fn restart(&mut self, number: usize, build: Build) {
        self.nodes[number].expect_exit_on(Signal::TERM, 0);
        self.nodes[number] = self.start_node(build, NODES[number]);
        self.nodes[number].expect_log("rejoined cluster");
    }

    /// Waits until all nodes have applied the same entries, with the same result.
    fn await_agreement(&self) {
        let agree = || {
            let applied = self.applied();
            applied.len() == NODES.len() && BTreeSet::from_iter(applied.values()).len() == 1
        };
        eventually!(agree, "{:?}", self.applied());
    }

    /// Whether a lease that the released command takes has a tagged id, which has 16 digits.
    fn grants_tagged(&self) -> bool {
        let granted = self.run(Released, "lease grant 60s --timeout 30s");
        granted.expect_exit(0).stdout.trim().len() == 16
    }

    /// How much each node that answers has applied, and the digest of that.
    fn applied(&self) -> BTreeMap<String, (u64, u64)> {
        let statuses = self.run(Todays, "status -o json").expect_exit(0).json();
        let number = |node: &Value, name| node[name].as_u64().expect("a number");
        let applied = |node: &Value| {
            let applied = (
                number(node, "applied_index"),
                number(node, "applied_digest"),
            );
            (node["node"].as_str().expect("a name").to_owned(), applied)
        };
        let statuses = statuses["nodes"].as_array().expect("a list of nodes");
        statuses.iter().map(applied).collect()
    }

    /// The commands of each build work with the nodes that there are, and with what the other's have done.
    fn try_commands(&self) {
        for (one, other) in [(Released, Todays), (Todays, Released)] {
            let ask = |build, words: &str| self.run(build, words).expect_exit(0).stdout;
            ask(one, &format!("put command {one:?}"));
            assert_eq!(ask(other, "get command").trim_end(), format!("{one:?}"));
            let seen = ask(other, "watch command --exact --initial --count 1");
            let expected = format!("\tput\tcommand\t{one:?}\n");
            assert!(seen.ends_with(&expected), "{seen}");

            let mut holder = self.process(one, "lock crane -- tail -f /dev/null");
            let is_held = || self.run(other, "lock crane --no-wait -- true").code == Some(1);
            holder.expect_soon(is_held);
            holder.signal(Signal::TERM);
            holder.exit_code();
            ask(other, "lock crane -- true");
        }
    }

    /// Nothing was lost, nothing was done twice, and all nodes hold the same.
    fn check(&self, load: Load) {
        let Load {
            writer,
            panel,
            watches,
        } = load;
        let (written, counted) = (writer.stop(), panel.stop());
        println!("{written} writes and {counted} JSON requests, none failed");
        self.await_agreement();

        let list = async |client: Client| {
            let prefix = |prefix: &'static str| KeyRange::Prefix(prefix.into());
            let kv = client.kv();
            let written = kv.list(prefix("key-")).await.expect("an answer");
            let count = kv.get(panel::KEY).await.expect("an answer");
            (written.pairs, count.expect("the panel's"))
        };
        let (pairs, count) = self.with_client(list);
        // The version of a key is how often it was written.
        let found = pairs
            .into_iter()
            .map(|pair| (pair.key, (pair.version, pair.value)));
        let found: BTreeMap<Bytes, _> = found.collect();
        assert_eq!(found.len() as u64, written);
        for n in 0..written {
            let once = (1, value(n).into());
            assert_eq!(found.get(key(n).as_bytes()), Some(&once), "{}", key(n));
        }
        let times = (count.version, count.value);
        assert_eq!(times, (counted, counted.to_string().into()));

        let expected: Vec<String> = (1..=counted).map(|number| number.to_string()).collect();
        for watch in watches {
            let seen = || {
                let lines = watch.stdout();
                let values = lines.lines().filter_map(|line| line.rsplit('\t').next());
                values.map(str::to_owned).collect::<Vec<_>>()
            };
            eventually!(
                || seen().len() >= expected.len(),
                "{} of {counted}: {}",
                seen().len(),
                watch.log()
            );
            assert_eq!(seen(), expected, "no change is missed or told twice");
        }
    }

    fn with_client<T>(&self, ask: impl AsyncFnOnce(Client) -> T) -> T {
        let mqtt = Mqtt::new(&self.bench.url()).expect("a URL");
        runtime().block_on(async {
            let ring = KeyRing::insecure();
            let client = Client::connect(mqtt, "raft", "default", ring, PATIENCE).await;
            ask(client.expect("a broker")).await
        })
    }
}

#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn released_nodes_are_replaced_under_load_and_come_back() {
    let mut site = Site::start(released_program());
    let load = site.put_under_load();
    let mut longest = Duration::ZERO;
    site.try_commands();
    for (build, count) in ROUNDS {
        site.outgrow_the_logs();
        for number in 0..count {
            longest = longest.max(site.replace(number, build, &load));
            site.try_commands();
        }
    }
    site.check(load);
    println!("longest write: {longest:.1?}");
}

#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_released_member_that_missed_the_upgrade_keeps_the_way_back_open() {
    let mut site = Site::start(released_program());
    site.await_agreement();
    site.nodes[2].expect_exit_on(Signal::TERM, 0);
    site.restart(0, Todays);
    site.restart(1, Todays);
    assert!(!site.grants_tagged());
    site.try_commands();

    site.nodes[2] = site.start_node(Released, NODES[2]);
    site.await_agreement();
    site.run(Todays, "transfer gw-3").expect_exit(0);
    site.try_commands();

    site.restart(2, Todays);
    eventually!(|| site.grants_tagged());
    site.try_commands();
    site.await_agreement();
    site.nodes[0].expect_exit_on(Signal::TERM, 0);
    let mut refused = site.start_node(Released, NODES[0]);
    refused.expect_log("format 2");
    refused.exit_code();
}

/// The released program imitates its predecessors with `--frame-version`.
#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn no_node_leads_beside_one_that_is_limited_to_older_frames() {
    for version in [1, 2] {
        let bench = Bench::start();
        let node = |id| format!("node --id {id} --data-dir {id} {}", bench.insecure());
        let new = bench.process(&format!("{} --voters new", node("new")));
        bench.await_leader();
        let words = format!("{} --frame-version {version}", node("old"));
        let mut old = Process::start(bench.command_of(&released_program(), &words), &bench);
        new.expect_log("Upgrade through 0.6.0");
        assert_ne!(bench.ask("put door open --timeout 3s").code, Some(0));
        old.kill();
        bench.ask_ok("put door open --timeout 30s");
    }
}

/// Two gateways are upgraded and taken back, and then upgraded with their witness. The program moves between the builds,
/// never runs twice, and its fencing tokens grow.
#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_program_moves_between_released_gateways_and_todays() {
    let (gateways, released) = (Gateways::restore(LAST_RELEASE), released_program());
    let mut machines = Gateways::MACHINES.map(|machine| gateways.start(&released, machine));
    let mut starts = 1;
    gateways.await_starts(starts, &machines);
    gateways.await_whole(&machines);
    for (build, count) in ROUNDS {
        let build = match build {
            Released => &released,
            Todays => todays_program(),
        };
        for (number, machine) in Gateways::MACHINES.into_iter().enumerate().take(count) {
            let old = &mut machines[number];
            old.signal(Signal::TERM);
            old.exit_code();
            starts += usize::from(old.log().contains("program started"));
            machines[number] = gateways.start(build, machine);
            gateways.await_starts(starts, &machines);
            gateways.await_whole(&machines);
        }
    }
    assert!(starts >= 4, "the program started {starts} times");
    let keys = gateways.ask("list").expect_exit(0).stdout;
    assert_eq!(keys, gateways.recorded_keys());
}
