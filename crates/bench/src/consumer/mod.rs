//! Measures `RaftNode::consume`: its rate beside plain clients and over a distant broker, its pause after a kill, its memory,
//! and the rate of exact counters.

pub(crate) mod forwarder;

use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use raft_over_mqtt::Mqtt;
use rustix::process::Signal;
use testkit::{Broker, PATIENCE, PlainClient, Process, SlowPath, TempDir, Usage};

use crate::election::events::Site;
use crate::table::{Table, median, per_second};

/// The usual backlog, in messages.
const BACKLOG: usize = 20_000;
/// The size of a payload, which is the message's number and spaces.
const PAYLOAD: usize = 256;
const SENDERS: usize = 20;

/// The limits of a listener's buffer and of its connection's queue, together.
const BUFFERS_MIB: f64 = 96.0;

const NEARBY: Duration = Duration::ZERO;
const DISTANT: Duration = Duration::from_millis(100);

const DEVICES: usize = 10_000;
/// The round trips for the exact counters, and the messages a second that they must reach.
const COUNTER_TARGETS: [(Duration, f64); 2] =
    [(NEARBY, 2_000.0), (Duration::from_millis(80), 250.0)];

pub(crate) fn run(rounds: usize, only: Option<&str>) -> ExitCode {
    let holds = match only {
        None => forwarders(rounds) & counters(rounds),
        Some("forwarders") => forwarders(rounds),
        Some("counters") => counters(rounds),
        Some(other) => panic!("--only wants forwarders or counters, not {other}"),
    };
    ExitCode::from(u8::from(!holds))
}

fn counters(rounds: usize) -> bool {
    let (mut table, mut holds) = (Table::new(&["messages a second", "target"]), true);
    for (round_trip, target) in COUNTER_TARGETS {
        let rates = (0..rounds).map(|_| resume("counter", DEVICES, round_trip).0);
        let rate = median(rates.collect()).unwrap();
        let name = format!(
            "exact counters for each device, at a round trip of {} ms",
            round_trip.as_millis()
        );
        table.row(&name, vec![per_second(rate), per_second(target)]);
        holds &= rate >= target;
    }
    table.print();
    holds
}

fn forwarders(rounds: usize) -> bool {
    let (mut rates, mut pauses) = (Vec::new(), Vec::new());
    let (mut batched, mut distant) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        batched.push(["writer", "plain-writer"].map(|kind| drain(kind, BACKLOG, NEARBY).0));
        distant.push(["5", "plain"].map(|kind| drain(kind, BACKLOG / 2, DISTANT).0));
        rates.push(["5", "plain"].map(|kind| drain(kind, BACKLOG, NEARBY).0));
        pauses.push([pause(), Site::new(&[]).leader_is_killed(3)].map(|it| it.as_secs_f64()));
    }
    let mut table = Table::new(&["consumer", "reference", "ratio"]);
    let mut compare = |name: &str, pairs: &[[f64; 2]], show: fn(f64) -> String| {
        let [ours, other] =
            [0, 1].map(|at| median(pairs.iter().map(|it| it[at]).collect()).unwrap());
        table.row(
            name,
            vec![show(ours), show(other), format!("{:.2}", ours / other)],
        );
        ours / other
    };
    let mut holds = compare(
        "messages a second, beside plain rumqttc",
        &rates,
        per_second,
    ) >= 0.8;
    holds &= compare(
        "the same in batches of 100, at 20 ms each",
        &batched,
        per_second,
    ) >= 0.9;
    compare(
        "the same one by one, at a round trip of 100 ms",
        &distant,
        per_second,
    );
    holds &= median(distant.iter().map(|it| it[0]).collect()) >= Some(1_000.0);
    holds &= compare("seconds after a kill, beside the election", &pauses, |it| {
        format!("{it:.2}")
    }) <= 1.2;
    for version in ["5", "3.1.1"] {
        let runs = [10 * BACKLOG, BACKLOG].map(|count| resume(version, count, NEARBY));
        let name = format!("messages a second with ten times the backlog, MQTT {version}");
        compare(&name, &[runs.map(|it| it.0)], per_second);
        let peaks = runs.map(|it| it.1);
        let name = format!("peak MiB with ten times the backlog, MQTT {version}");
        holds &= compare(&name, &[peaks], |it| format!("{it:.1}")) <= 1.2;
    }
    let peaks = [10 * BACKLOG, BACKLOG].map(|count| drain("5", count, NEARBY).1);
    let name = "peak MiB with ten times the backlog in the nodes' buffers";
    compare(name, &[peaks], |it| format!("{it:.1}"));
    holds &= peaks[0] - peaks[1] <= BUFFERS_MIB;
    table.print();
    holds
}

/// Lets a forwarder work off a backlog. Returns the messages a second, and the highest peak memory of a process in MiB.
///
/// A consumer has two standbys. The backlog builds up while all processes are stopped, so they get it beside the leader.
fn drain(kind: &str, count: usize, round_trip: Duration) -> (f64, f64) {
    let plant = Plant::new(round_trip);
    let names = &["0", "1", "2"][..if kind.starts_with("plain") { 1 } else { 3 }];
    let processes = Vec::from_iter(names.iter().map(|name| plant.start(kind, name)));
    for process in processes.iter().filter(|_| names.len() > 1) {
        process.expect_log("three voters");
    }
    plant.leader();
    // rumqttc cannot resume the session of an earlier process.
    processes.iter().for_each(|it| it.signal(Signal::STOP));
    plant.fill(count);
    let collector = plant.collector();
    processes.iter().for_each(|it| it.signal(Signal::CONT));
    (rate(collector, count, &processes), peak_mib(&processes))
}

/// Like [`drain`], for a backlog that has built up at the broker while all three nodes were down.
fn resume(kind: &str, count: usize, round_trip: Duration) -> (f64, f64) {
    let plant = Plant::new(round_trip);
    let start = || ["0", "1", "2"].map(|name| plant.start(kind, name));
    // These create the cluster and the session.
    let first = start();
    first.iter().for_each(|it| it.expect_log("three voters"));
    plant.leader();
    drop(first);
    plant.fill(count);
    let (collector, processes) = (plant.collector(), start());
    (rate(collector, count, &processes), peak_mib(&processes))
}

fn peak_mib(processes: &[Process]) -> f64 {
    let peaks = processes.iter().map(|it| Usage::of(it.child.id()).peak_mib);
    peaks.fold(0.0, f64::max)
}

/// Returns the messages a second from the first output until `count` messages are forwarded.
fn rate(mut collector: PlainClient, count: usize, processes: &[Process]) -> f64 {
    let arrivals = std::iter::repeat_with(|| {
        collector
            .receive(PATIENCE)
            .unwrap_or_else(|| panic!("{}", testkit::logs_of(processes)))
    });
    let mut sizes = arrivals
        .map(|it| it.payload.len() / PAYLOAD)
        .filter(|it| *it > 0);
    let rest = count - sizes.next().unwrap();
    let (begun, mut arrived) = (Instant::now(), 0);
    while arrived < rest {
        arrived += sizes.next().unwrap();
    }
    rest as f64 / begun.elapsed().as_secs_f64()
}

/// The time from a kill of the leader until its successor has forwarded a message.
fn pause() -> Duration {
    let plant = Plant::new(NEARBY);
    let mut processes = ["0", "1", "2"].map(|name| plant.start("5", name));
    processes
        .iter()
        .for_each(|it| it.expect_log("three voters"));
    let (leader, mut collector) = (plant.leader(), plant.collector());
    let begun = Instant::now();
    processes[leader].kill();
    plant.fill(SENDERS);
    while collector.receive(PATIENCE).unwrap().payload.len() != PAYLOAD {}
    begun.elapsed()
}

struct Plant {
    broker: Broker,
    /// The port that the forwarders connect to.
    port: u16,
    home: TempDir,
}

impl Plant {
    fn new(round_trip: Duration) -> Plant {
        let port = testkit::free_port();
        let settings = "allow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 1000000\nmax_inflight_messages 256";
        let broker = Broker::mosquitto(port, &format!("listener {port} 127.0.0.1\n{settings}\n"));
        Plant {
            broker,
            port: match round_trip {
                NEARBY => port,
                _ => SlowPath::to(port, round_trip / 2).port(),
            },
            home: testkit::temp_dir(),
        }
    }

    fn start(&self, kind: &str, name: &str) -> Process {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["forwarder", kind, &self.port.to_string(), name]);
        command.env("XDG_STATE_HOME", self.home.path());
        Process::start(command, &self.home)
    }

    fn collector(&self) -> PlainClient {
        let mut collector = PlainClient::connect(&self.broker.url());
        collector.subscribe("out/+");
        collector
    }

    /// Waits until a process forwards, and returns its number.
    fn leader(&self) -> usize {
        let mut collector = self.collector();
        let forwarded = (0..300).find_map(|_| {
            collector.publish("in", "probe");
            collector.receive(Duration::from_millis(100))
        });
        forwarded.expect("a forwarder").topic["out/".len()..]
            .parse()
            .unwrap()
    }

    fn fill(&self, count: usize) {
        let sensor = Mqtt::new(&self.broker.url()).unwrap().messaging();
        let senders =
            std::iter::repeat_n(sensor, SENDERS)
                .enumerate()
                .map(|(first, sensor)| async move {
                    for number in (first..count).step_by(SENDERS) {
                        sensor
                            .publish("in", format!("{number:<PAYLOAD$}"))
                            .await
                            .unwrap();
                    }
                });
        testkit::runtime()
            .block_on(async { tokio::task::JoinSet::from_iter(senders).join_all().await });
    }
}
