//! Numbered messages pass three forwarding processes, whose leader suffers one seeded fault after the other.

use std::collections::{BTreeMap, HashSet};

use raft_over_mqtt::config::Version;
use rustix::process::Signal;
use testkit::{Broker, Budget, Nats, Process, RabbitMq, Rng, logs_of, require_mosquitto, sized};
use tokio::sync::{mpsc, watch};

use super::plant::{
    Cable, DEADLINE, Forwarded, ROUND, SLOW, collect, health, order, start_forwarder,
};
use crate::common::consumers::send;
use crate::common::{mqtt, until};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    /// The leader reconnects, and its CONNECT arrives only when its successor is at work.
    LateConnect,
    HandOver,
    Freeze,
    Cut,
    Shutdown,
    BrokerRestart,
    /// For a broker that loses what is published during its shutdown.
    IdleBrokerRestart,
    /// The program changes its behaviour, as `plant.rs` describes.
    Mode(&'static str),
}

pub(super) const FAULTS: [Fault; 7] = [
    Fault::Kill,
    Fault::LateConnect,
    Fault::HandOver,
    Fault::Freeze,
    Fault::Cut,
    Fault::Shutdown,
    Fault::BrokerRestart,
];

impl Fault {
    pub(super) async fn strike(
        self,
        process: &mut Process,
        cable: &Cable,
        restart_broker: impl FnOnce(),
    ) {
        match self {
            Fault::Kill => process.kill(),
            Fault::Freeze => process.signal(Signal::STOP),
            Fault::Cut => cable.cut(),
            Fault::LateConnect => {
                cable.cut();
                cable.resets.send_replace(());
            }
            Fault::HandOver => order(process, "hand over").await,
            Fault::Shutdown => {
                process.child.stdin = None;
                process.expect_exit(0);
            }
            Fault::BrokerRestart | Fault::IdleBrokerRestart => restart_broker(),
            Fault::Mode(mode) => order(process, mode).await,
        }
    }

    pub(super) async fn heal(
        self,
        process: &mut Process,
        cable: &Cable,
        start: impl FnOnce() -> Process,
    ) {
        match self {
            Fault::Kill | Fault::Shutdown => *process = start(),
            Fault::Freeze => process.signal(Signal::CONT),
            Fault::Mode(_) => order(process, "normal").await,
            _ => cable.mend(),
        }
    }
}

/// How often each kind of fault has led to something.
type Counts = BTreeMap<Fault, u64>;

#[derive(Debug, Default)]
struct Findings {
    repeated: Counts,
    unmarked: Counts,
    out_of_order: Counts,
    after_successor: Counts,
}

impl Findings {
    fn assert_all_promises(&self) {
        assert!(
            self.unmarked.is_empty()
                && self.out_of_order.is_empty()
                && self.after_successor.is_empty(),
            "{self:?}"
        );
    }
}

struct Plant {
    processes: Vec<Process>,
    reports: mpsc::UnboundedReceiver<Forwarded>,
    seen: HashSet<u64>,
    /// The latest publish with the highest token.
    latest: Forwarded,
    findings: Findings,
}

impl Plant {
    /// Judges publishes until `count` different numbers have arrived.
    async fn receive(&mut self, count: u64, fault: Fault) {
        while (self.seen.len() as u64) < count {
            let Ok(Some(it)) = tokio::time::timeout(DEADLINE, self.reports.recv()).await else {
                let lost = Vec::from_iter((0..count).filter(|it| !self.seen.contains(it)));
                panic!("{fault:?} lost {lost:?}\n{}", logs_of(&self.processes));
            };
            let is_next = it.number == self.seen.len() as u64;
            let is_first = self.seen.insert(it.number);
            for (has_happened, counts) in [
                (!is_first, &mut self.findings.repeated),
                (!is_first && !it.is_marked, &mut self.findings.unmarked),
                (is_first && !is_next, &mut self.findings.out_of_order),
                (
                    it.token < self.latest.token,
                    &mut self.findings.after_successor,
                ),
            ] {
                if has_happened {
                    *counts.entry(fault).or_default() += 1;
                }
            }
            if it.token >= self.latest.token {
                self.latest = it;
            }
        }
    }
}

/// Panics if a message is lost.
async fn run(
    port: u16,
    version: Version,
    faults: &[Fault],
    mut restart_broker: impl FnMut(),
) -> Findings {
    let budget = Budget::start(faults.len() as u64);
    let mut rng = Rng::with_seed(testkit::seed());

    let (url, home) = (format!("mqtt://127.0.0.1:{port}"), testkit::temp_dir());
    let ((reporter, reports), is_subscribed) =
        (mpsc::unbounded_channel(), watch::Sender::new(false));
    tokio::spawn(collect(
        url.clone(),
        version,
        reporter,
        is_subscribed.clone(),
    ));
    until(DEADLINE, "the collector", || *is_subscribed.borrow()).await;
    let cables = [
        Cable::to(port).await,
        Cable::to(port).await,
        Cable::to(port).await,
    ];
    let start = |machine: usize| start_forwarder(&cables[machine], version, machine, home.path());
    let mut plant = Plant {
        processes: (0..3).map(start).collect(),
        reports,
        seen: HashSet::new(),
        latest: Forwarded::default(),
        findings: Findings::default(),
    };
    let sensor = mqtt(&url).version(version).keep_alive(DEADLINE).messaging();
    let mut tried = std::collections::BTreeSet::new();
    let (mut deck, mut rounds) = (Vec::new(), 0);
    while budget.allows(rounds) {
        if deck.is_empty() {
            deck.extend_from_slice(faults);
            rng.shuffle(&mut deck);
        }
        let (first, fault) = (rounds * ROUND, deck.remove(0));
        rounds += 1;
        for process in &mut plant.processes {
            order(process, "wait for three voters").await;
        }
        send(&sensor, first..first + 250).await;
        // A fault strikes amid quick messages, or during the slow one.
        let moment = match fault {
            Fault::IdleBrokerRestart => 250,
            _ if tried.insert(fault) => SLOW,
            _ => rng.u64(1..2 * SLOW).min(SLOW),
        };
        plant.receive(first + moment, fault).await;
        // A round trip, in which an acknowledgement that is too early would reach the broker.
        sensor.publish("other", "").await.unwrap();
        let leader = plant.latest.machine;
        let (process, cable) = (&mut plant.processes[leader], &cables[leader]);
        fault.strike(process, cable, &mut restart_broker).await;
        send(&sensor, first + 250..first + ROUND).await;
        // The former leader returns while its successor is at work.
        plant.receive(first + 260, fault).await;
        fault
            .heal(&mut plant.processes[leader], cable, || start(leader))
            .await;
        plant.receive(first + ROUND, fault).await;
    }
    for process in &mut plant.processes {
        let (_, lost) = health(process).await;
        let log = process.log();
        assert!(
            lost == 0 && !log.contains("queues nothing"),
            "a false alarm: {log}"
        );
    }
    println!(
        "{} messages passed {rounds} faults: {:?}",
        plant.seen.len(),
        plant.findings
    );
    plant.findings
}

/// Starts a Mosquitto with persistence, whose access list hides `$SYS`.
pub(super) fn anonymous_mosquitto() -> Broker {
    let broker = Broker::builder().persistence(true).nodelay(true);
    // After a restart, Mosquitto 2.0 applies no `topic` line to an anonymous session until that has reconnected.
    broker.acl("pattern readwrite #\n").start()
}

async fn on_mosquitto(version: Version) {
    require_mosquitto!();
    let mut broker = anonymous_mosquitto();
    run(broker.port(), version, &FAULTS, || {
        broker.terminate();
        broker.restart();
    })
    .await
    .assert_all_promises();
}

#[tokio::test(flavor = "multi_thread")]
async fn mosquitto_with_mqtt_5() {
    on_mosquitto(Version::V5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mosquitto_with_mqtt_311() {
    on_mosquitto(Version::V311).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_embedded_broker() {
    let broker = raft_over_mqtt::broker::EmbeddedBroker::start()
        .await
        .unwrap();
    run(
        broker.port(),
        Version::V5,
        &FAULTS[..sized(3, 6)],
        || unreachable!(),
    )
    .await
    .assert_all_promises();
}

/// RabbitMQ 3.10 serves the new connection before it has closed the old one, so it does not keep the order.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/release brokers"]
async fn rabbitmq() {
    if testkit::rabbitmq_or_skip() {
        let mut broker = RabbitMq::start();
        let findings = run(broker.port(), Version::V311, &FAULTS, || {
            broker.terminate();
            broker.restart();
        })
        .await;
        assert!(findings.unmarked.is_empty() && findings.after_successor.is_empty());
    }
}

/// NATS repeats a message only after `ack_wait`, so it does not keep the order. Versions 2.9 and 2.10 fail a long run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/release brokers"]
async fn nats() {
    if testkit::nats_or_skip() {
        let mut broker = Nats::start_with("ack_wait: \"3s\"");
        let faults = [&FAULTS[..6], &[Fault::IdleBrokerRestart]].concat();
        let findings = run(broker.port(), Version::V311, &faults, || {
            broker.terminate();
            broker.restart();
        })
        .await;
        assert!(findings.after_successor.is_empty());
    }
}
