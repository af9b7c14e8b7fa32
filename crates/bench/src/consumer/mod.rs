//! Measures `RaftNode::consume`: its rate beside plain clients and over a distant broker, its pause after a kill, and its memory.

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
const PAYLOAD: [u8; 256] = [b'x'; 256];
const SENDERS: usize = 20;

const NEARBY: Duration = Duration::ZERO;
const DISTANT: Duration = Duration::from_millis(100);

pub(crate) fn run(rounds: usize) -> ExitCode {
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
        let runs = [10 * BACKLOG, BACKLOG].map(|count| drain(version, count, NEARBY));
        let name = format!("messages a second with ten times the backlog, MQTT {version}");
        compare(&name, &[runs.map(|it| it.0)], per_second);
        let peaks = runs.map(|it| it.1);
        let name = format!("peak MiB with ten times the backlog, MQTT {version}");
        holds &= compare(&name, &[peaks], |it| format!("{it:.1}")) <= 1.2;
    }
    table.print();
    ExitCode::from(u8::from(!holds))
}

/// Lets a forwarder work off a backlog. Returns the messages a second, and its peak memory in MiB.
fn drain(kind: &str, count: usize, round_trip: Duration) -> (f64, f64) {
    let mut plant = Plant::new();
    if round_trip > NEARBY {
        plant.port = SlowPath::to(plant.port, round_trip / 2).port();
    }
    let process = plant.start(kind, "0");
    plant.leader();
    // rumqttc cannot resume the session of an earlier process.
    process.signal(Signal::STOP);
    plant.fill(count);
    let mut collector = plant.collector();
    process.signal(Signal::CONT);
    let arrivals = std::iter::repeat_with(|| {
        collector
            .receive(PATIENCE)
            .unwrap_or_else(|| panic!("{kind}: {}", process.log()))
    });
    let mut sizes = arrivals
        .map(|it| it.payload.len() / PAYLOAD.len())
        .filter(|it| *it > 0);
    let rest = count - sizes.next().unwrap();
    let (begun, mut arrived) = (Instant::now(), 0);
    while arrived < rest {
        arrived += sizes.next().unwrap();
    }
    (
        rest as f64 / begun.elapsed().as_secs_f64(),
        Usage::of(process.child.id()).peak_mib,
    )
}

/// The time from a kill of the leader until its successor has forwarded a message.
fn pause() -> Duration {
    let plant = Plant::new();
    let mut processes = ["0", "1", "2"].map(|name| plant.start("5", name));
    processes
        .iter()
        .for_each(|it| it.expect_log("three voters"));
    let (leader, mut collector) = (plant.leader(), plant.collector());
    let begun = Instant::now();
    processes[leader].kill();
    plant.fill(SENDERS);
    while collector.receive(PATIENCE).unwrap().payload.len() != PAYLOAD.len() {}
    begun.elapsed()
}

struct Plant {
    broker: Broker,
    /// The port that the forwarders connect to.
    port: u16,
    home: TempDir,
}

impl Plant {
    fn new() -> Plant {
        let port = testkit::free_port();
        let settings = "allow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 1000000\nmax_inflight_messages 256";
        let broker = Broker::mosquitto(port, &format!("listener {port} 127.0.0.1\n{settings}\n"));
        Plant {
            broker,
            port,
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
        let senders = std::iter::repeat_n(sensor, SENDERS).map(|sensor| async move {
            for _ in 0..count / SENDERS {
                sensor.publish("in", PAYLOAD).await.unwrap();
            }
        });
        testkit::runtime()
            .block_on(async { tokio::task::JoinSet::from_iter(senders).join_all().await });
    }
}
