//! Measures presence with ten thousand observers on one Mosquitto.
//!
//! It reports the cost of their arrival and of an idle minute, how quickly a dead observer is
//! detected, and whether a broker restart removes a live one.
//!
//! The observers are the processes of `mqraft bench presence`. That command works on any broker, so it can neither
//! restart one nor read its counters.

use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use raft_over_mqtt::kv::{KeyEvent, KeyRange, Kv, RangeRequest, Watch};
use testkit::{Nodes, Process, Usage};

use crate::command::program;
use crate::counters::{Counters, PUBLISHES};
use crate::setup::{Setup, VOTERS, quiet_broker};
use crate::table::{milliseconds, percentiles};

/// Observers in one process, which has a limited number of descriptors.
const IN_ONE: usize = 2_500;
const QUIET: Duration = Duration::from_mins(1);
const PATIENCE: Duration = Duration::from_mins(3);

/// The agreed nodes are the keys below this prefix.
const NODES: &str = "_/node/";

/// Measures `count` observers and prints.
pub(crate) fn print(dir: &std::path::Path, count: usize) {
    let broker = quiet_broker().nodelay(true).persistence(true);
    let broker = broker.line("sys_interval 1").line("max_queued_messages 0");
    let setup = Setup::on(broker.start(), dir, false);
    let (kv, leader) = (setup.client().kv(), setup.leader().0);
    let mut fleet = Fleet {
        setup,
        kv,
        leader,
        count,
    };
    fleet.await_agreed(VOTERS);
    sleep(Duration::from_secs(3));
    println!("{count} observers, {VOTERS} voters, one Mosquitto");
    let mib = fleet.sample().leader.resident_mib;
    println!("before          leader RSS {mib:.0} MiB");
    let _observers = fleet.join();
    fleet.stay_quiet();
    fleet.kill_some();
    fleet.restart_broker();
}

struct Fleet {
    setup: Setup,
    kv: Kv,
    /// The node that led at the start.
    leader: usize,
    count: usize,
}

/// All counters at one moment.
struct Sample {
    publishes: Counters,
    leader: Usage,
    broker: Usage,
    revision: u64,
}

impl Sample {
    fn leader_since(&self, before: &Sample) -> String {
        let seconds = self
            .leader
            .processor
            .saturating_sub(before.leader.processor);
        let (seconds, mib) = (seconds.as_secs_f64(), self.leader.resident_mib);
        format!("leader {seconds:.1} s of CPU, RSS {mib:.0} MiB")
    }
}

impl Fleet {
    fn join(&self) -> Vec<Process> {
        let before = self.sample();
        let start = |from| self.start(&format!("o{from}"), IN_ONE.min(self.count - from));
        let observers = (0..self.count).step_by(IN_ONE).map(start).collect();
        let took = self.await_agreed(VOTERS + self.count).as_secs_f64();
        sleep(Duration::from_secs(1));
        let after = self.sample();
        let publishes = after.publishes.since(&before.publishes);
        let [received, sent] = publishes.map(|all| all / self.count as f64);
        println!(
            "join            all agreed on after {took:.1} s in {} entries; {received:.1} publishes each into the broker, {sent:.1} out of it; {}",
            after.revision - before.revision,
            after.leader_since(&before),
        );
        observers
    }

    fn stay_quiet(&self) {
        sleep(Duration::from_secs(5));
        let (before, began) = (self.sample(), Instant::now());
        sleep(QUIET);
        let (after, elapsed) = (self.sample(), began.elapsed());
        let [received, sent] = after.publishes.rates_since(&before.publishes);
        println!(
            "quiet, 60 s     {received:.1} publishes/s into the broker, {sent:.1} out of it, {} entries; leader {:.2} % of a core, RSS {:.0} MiB; broker {:.2} %, {:.0} MiB",
            after.revision - before.revision,
            after.leader.processor_since(&before.leader, elapsed),
            after.leader.resident_mib,
            after.broker.processor_since(&before.broker, elapsed),
            after.broker.resident_mib,
        );
    }

    fn kill_some(&self) {
        let kill = |number| {
            let name = format!("lone{number}");
            let (mut lone, watch) = self.start_one_more(&name);
            lone.kill();
            let (took, others) = self.await_departure(watch, &name);
            assert_eq!(others, 0, "no other observer died");
            took
        };
        let [median, most] = percentiles((0..5).map(kill).collect(), [50, 100]).map(milliseconds);
        println!(
            "kill -9 of one  known to a client after {median} ms at the median of 5, {most} at most"
        );
    }

    /// The broker restarts, and one observer dies with it.
    fn restart_broker(&mut self) {
        let (mut lone, watch) = self.start_one_more("last");
        let before = self.sample();
        self.setup.mosquitto.kill();
        lone.kill();
        sleep(Duration::from_secs(2));
        self.setup.mosquitto.restart();
        let (took, others) = self.await_departure(watch, "last");
        let all = VOTERS + self.count;
        let settled = (took + self.await_agreed(all)).as_secs_f64();
        sleep(Duration::from_secs(30));
        let ((there, _), after) = (self.agreed().expect("a read"), self.sample());
        let [received, sent] = after.publishes.counts;
        println!(
            "broker restart  the one that died with it removed after {:.1} s, {others} others; {all} there after {settled:.1} s, {there} half a minute later; {received} publishes into the broker, {sent} out of it; {}",
            took.as_secs_f64(),
            after.leader_since(&before),
        );
    }

    fn sample(&self) -> Sample {
        Sample {
            publishes: Counters::read(&self.setup.mosquitto, PUBLISHES),
            leader: self.setup.nodes.all[self.leader].usage(),
            broker: Usage::of(self.setup.mosquitto.pid()),
            revision: self.agreed().expect("a read").1,
        }
    }

    /// Starts a process with the observers `name-1` to `name-count`.
    fn start(&self, name: &str, count: usize) -> Process {
        let mut command = Command::new(program());
        command
            .args(["__observers", "--name", name, "--count", &count.to_string()])
            .args(["--cluster", Nodes::CLUSTER, "--broker", &self.setup.url()])
            .arg("--key-file")
            .arg(self.setup.nodes.key_file());
        // The process ends with its stdin.
        Process::start_with(command, |command| command.stdin(Stdio::piped()))
    }

    /// Starts one observer, waits for its arrival, and watches the nodes from then on.
    fn start_one_more(&self, name: &str) -> (Process, Watch) {
        let lone = self.start(name, 1);
        self.await_agreed(VOTERS + self.count + 1);
        let (_, revision) = self.agreed().expect("a read");
        let watch = self.kv.watch(KeyRange::Prefix(NODES.into()), revision + 1);
        (lone, watch)
    }

    /// The number of agreed nodes, and the revision.
    fn agreed(&self) -> Option<(usize, u64)> {
        let mut request = RangeRequest::all(KeyRange::Prefix(NODES.into()));
        request.count_only = true;
        let reading = self.setup.runtime.block_on(self.kv.range(request)).ok()?;
        Some((reading.count? as usize, reading.revision))
    }

    /// Returns how long it took until so many nodes were agreed on.
    fn await_agreed(&self, count: usize) -> Duration {
        let began = Instant::now();
        while self.agreed().is_none_or(|(there, _)| there != count) {
            assert!(began.elapsed() < PATIENCE, "{:?} of {count}", self.agreed());
            sleep(Duration::from_millis(100));
        }
        began.elapsed()
    }

    /// Returns how long it took until the observer of process `name` was removed, and how many others were.
    fn await_departure(&self, mut watch: Watch, name: &str) -> (Duration, usize) {
        let (began, mut others) = (Instant::now(), std::collections::BTreeSet::new());
        loop {
            let next = async { tokio::time::timeout(PATIENCE, watch.next()).await };
            let event = self.setup.runtime.block_on(next).expect("a departure");
            if let KeyEvent::Delete { key, .. } = event.expect("a watch") {
                if key == format!("{NODES}{name}-1") {
                    return (began.elapsed(), others.len());
                }
                others.insert(key);
            }
        }
    }
}
