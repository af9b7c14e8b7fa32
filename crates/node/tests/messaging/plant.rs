//! The parts of the test in `faults.rs`: forwarding processes, their cables, and a collector.

use std::collections::HashSet;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use mqtt::{Event, Options, Persistence, Qos, SessionSetup};
use raft_over_mqtt::RaftNode;
use raft_over_mqtt::config::Version;
pub(super) use testkit::Cable;
use testkit::{Process, wait_for_answer, wait_for_async};
use tokio::sync::{mpsc, watch};

use crate::common::mqtt;

/// Holds `BROKER VERSION NUMBER` in a process that is to be a forwarder.
const ARGUMENTS: &str = "MQRAFT_TEST_FORWARDER";

/// The messages of each round, which fit into Mosquitto's default queue.
pub(super) const ROUND: u64 = 500;

/// The message of each round that takes long to handle.
pub(super) const SLOW: u64 = 200;

pub(super) const DEADLINE: Duration = Duration::from_secs(120);

#[test]
#[ignore = "a process of the tests in faults.rs"]
fn process() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else {
        return;
    };
    let [broker, version, machine] = arguments.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{ARGUMENTS} holds three words");
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let settings = mqtt(broker).version(version.parse().unwrap());
    let node = RaftNode::elect(settings, format!("gw-{machine}")).unwrap();
    let node = runtime
        .block_on(node.log_function(|line| eprintln!("{line}")).start())
        .unwrap();
    let mode = watch::Sender::new(String::new());
    let forwarder = runtime.spawn(forward(node.clone(), machine.to_owned(), mode.subscribe()));
    runtime.spawn(echo(node.clone(), mode.subscribe()));
    for order in std::io::stdin().lines().map(Result::unwrap) {
        assert!(
            runtime.block_on(wait_for_answer(DEADLINE, async || match &*order {
                "hand over" => node.admin().transfer(None).await.is_ok(),
                "wait for three voters" => is_whole(&node).await,
                "health" => {
                    let health = node.health().await.unwrap();
                    let lost: u64 = health.consumers.iter().map(|it| it.lost).sum();
                    println!("health {} {lost} {}", health.is_ok(), health.verdict);
                    true
                }
                _ => mode.send(order.clone()).is_ok(),
            }))
        );
        println!("done");
    }
    runtime.block_on(node.shutdown()).unwrap();
    runtime.block_on(forwarder).unwrap();
}

/// A second consumer, which does not run in the mode `cancel`.
async fn echo(node: RaftNode, mut mode: watch::Receiver<String>) {
    while mode.wait_for(|it| it != "cancel").await.is_ok() {
        tokio::select! {
            ended = node.consume("echo", ["ping"], async |it, out| out.publish("pong", it.payload).await) => return ended.unwrap(),
            _ = mode.wait_for(|it| it == "cancel") => {}
        }
    }
}

/// The handler waits in the mode `hang`, and takes long for every message in the mode `slow`.
async fn forward(node: RaftNode, machine: String, mut mode: watch::Receiver<String>) {
    let mut serial = 0;
    let consuming = node.consume("test", ["in"], async move |message, out| {
        // Stands for work, so that a fault strikes between receiving and publishing.
        let is_slow = *mode.wait_for(|it| it != "hang").await.unwrap() == "slow"
            || message.text().parse::<u64>().unwrap() % ROUND == SLOW;
        tokio::time::sleep(Duration::from_micros(if is_slow { 200_000 } else { 100 })).await;
        serial += 1;
        let (number, marked) = (message.text(), u8::from(message.redelivered));
        out.publish(
            "out",
            format!("{number} {machine} {} {marked} {serial}", out.token()),
        )
        .await
    });
    consuming.await.unwrap();
}

async fn is_whole(node: &RaftNode) -> bool {
    let members = node
        .admin()
        .members()
        .await
        .map(|it| it.members)
        .unwrap_or_default();
    members
        .iter()
        .filter(|it| it.voter && it.heard && it.caught_up)
        .count()
        == 3
        && matches!(node.get("_/consumer/test").await, Ok(Some(_)))
}

pub(super) fn start_forwarder(
    cable: &Cable,
    version: Version,
    machine: usize,
    home: &Path,
) -> Process {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "--exact",
            "messaging::plant::process",
            "--ignored",
            "--nocapture",
        ])
        .env(ARGUMENTS, format!("{} {version:?} {machine}", cable.url()))
        .env("XDG_STATE_HOME", home);
    Process::start_with(command, |it| it.stdin(Stdio::piped()))
}

pub(super) async fn order(process: &mut Process, order: &str) {
    let count = |process: &Process| process.stdout().matches("done").count();
    let before = count(process);
    let written = writeln!(process.child.stdin.as_ref().unwrap(), "{order}");
    assert!(written.is_ok(), "it has ended: {}", process.log());
    assert!(
        wait_for_async(DEADLINE, || count(process) > before).await,
        "{order}: {}",
        process.log()
    );
}

/// Returns whether the verdict is ok, and how many messages are reported as lost.
pub(super) async fn health(process: &mut Process) -> (bool, u64) {
    order(process, "health").await;
    let output = process.stdout();
    let mut words = output.rsplit("health ").next().unwrap().split(' ');
    (
        words.next() == Some("true"),
        words.next().unwrap().parse().unwrap(),
    )
}

/// One publish of a forwarder.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forwarded {
    pub(super) number: u64,
    pub(super) machine: usize,
    pub(super) token: u64,
    pub(super) is_marked: bool,
}

/// Reports each publish on `out` once, in the broker's order, and across its restarts.
pub(super) async fn collect(
    url: String,
    version: Version,
    reports: mpsc::UnboundedSender<Forwarded>,
    is_subscribed: watch::Sender<bool>,
) {
    let mut options = Options::new(url.parse().unwrap());
    (options.version, options.inbound_queue) = (version, usize::MAX);
    (options.keep_alive, options.backoff_max) = (DEADLINE, options.backoff_min);
    options.persistence = Some(Persistence::new(10 * DEADLINE, 1_024));
    let mut seen = HashSet::new();
    loop {
        let (publisher, mut events) = mqtt::connect(options.clone(), |_| {
            SessionSetup::without_will("collector", Vec::new())
        })
        .unwrap();
        publisher
            .subscribe([("out".to_owned(), Qos::AtLeastOnce)])
            .unwrap();
        while let Some(event) = events.next().await {
            if let Event::Subscribed { .. } = event {
                is_subscribed.send_replace(true);
            }
            let Event::Message(message) = event else {
                continue;
            };
            publisher.acknowledge(message.packet_id.unwrap());
            let words: Vec<u64> = str::from_utf8(&message.payload)
                .unwrap()
                .split(' ')
                .map(|it| it.parse().unwrap())
                .collect();
            if seen.insert(message.payload) {
                let _ = reports.send(Forwarded {
                    number: words[0],
                    machine: words[1] as usize,
                    token: words[2],
                    is_marked: words[3] == 1,
                });
            }
        }
    }
}
