//! Tests `RaftNode::elect` with real processes, brokers and blocked threads.

mod default_dir;
mod events;
mod keys;
mod surroundings;
mod writer;

use std::future::pending;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{ErrorKind, NodeBuilder, RaftNode};
use testkit::TempDir;

use crate::common::{NAMES, SOON, until, within};
use events::Site;

/// Makes a test of each event. The nodes are processes that run the same test, and turn into nodes at its start.
macro_rules! events {
    ($($name:ident: $event:expr;)*) => {$(
        #[test]
        fn $name() {
            events::become_node_if_asked();
            let event: fn(Site) -> Duration = $event;
            event(Site::new(&["--exact", concat!("elect::", stringify!($name)), "--nocapture"]));
        }
    )*};
}

events! {
    the_next_best_of_three_leads_after_a_kill: |site| site.leader_is_killed(3);
    the_other_of_two_leads_after_a_kill: |site| site.leader_is_killed(2);
    the_last_of_three_leads: Site::last_of_three;
    the_only_node_to_return_from_a_power_cut_leads: Site::one_returns_from_a_power_cut;
    a_better_fourth_node_leads: Site::better_fourth_joins;
    six_clear_changes_are_followed: Site::six_clear_changes;
    the_best_node_leads_again_after_an_outage: Site::broker_is_away;
}

fn electing(url: &str, name: &str, dir: &TempDir) -> NodeBuilder {
    let node = RaftNode::elect(url, name).unwrap();
    node.data_dir(dir.path().join(name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_blocks_its_thread_gives_up_the_lead_when_it_returns() {
    let timeout = Duration::from_millis(500);
    let cluster = TestCluster::start_with(NAMES, move |url, name| {
        let node = RaftNode::elect(url, name)?.stall_timeout(timeout);
        Ok(node.metric(name["gw-".len()..].parse().unwrap()))
    })
    .await;
    let nodes = cluster.nodes();
    drop(within(2 * SOON, nodes[0].leadership()).await.unwrap());
    let (taken_over, is_taken_over) = std::sync::mpsc::channel();
    let next = nodes[1].lead(async move |_| taken_over.send(()).unwrap());
    tokio::spawn(next);
    let blocking = nodes[0].lead(async |_| is_taken_over.recv_timeout(8 * timeout).is_ok());
    assert!(!blocking.await.unwrap(), "another node worked meanwhile");
    until(SOON, "a successor", || is_taken_over.try_recv().is_ok()).await;
}

#[tokio::test]
async fn a_bad_url_or_a_remote_broker_without_a_key_is_refused() {
    let refusal = RaftNode::elect("http://127.0.0.1", "gw-1").unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::Invalid);
    let remote = RaftNode::elect("mqtt://broker.example", "gw-1").unwrap();
    let refusal = format!("{:?}", remote.verify().unwrap_err());
    assert!(
        refusal.contains("cluster key") && refusal.ends_with("with `keys`"),
        "{refusal}"
    );
}

#[test]
fn a_node_without_a_logger_warns_on_stderr() {
    const BROKER: &str = "MQRAFT_TEST_ABSENT_BROKER";
    if let Ok(url) = std::env::var(BROKER) {
        return testkit::runtime().block_on(async {
            let quiet = RaftNode::elect(&url, "quiet")
                .unwrap()
                .stderr_warnings(false);
            let logged = RaftNode::elect(&url, "logged")
                .unwrap()
                .log_function(|_| {});
            let mut nodes = Vec::new();
            for node in [quiet, logged] {
                let node = node.start().await.unwrap();
                let has_warned = || node.log_lines(0).iter().any(|line| line.level == "warn");
                until(SOON, "a warning", has_warned).await;
                nodes.push(node);
            }
            nodes.push(
                RaftNode::elect(&url, "plain")
                    .unwrap()
                    .start()
                    .await
                    .unwrap(),
            );
            within(SOON, pending()).await
        });
    }
    let (home, port) = (testkit::temp_dir(), testkit::free_port());
    let mut program = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "elect::a_node_without_a_logger_warns_on_stderr",
            "--nocapture",
        ])
        .env(BROKER, format!("mqtt://127.0.0.1:{port}"))
        .env("XDG_STATE_HOME", home.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let first = BufReader::new(program.stderr.take().unwrap())
        .lines()
        .next();
    program.kill().unwrap();
    program.wait().unwrap();
    let first = first.unwrap().unwrap();
    assert!(first.starts_with("raft-over-mqtt: plain: "), "{first}");
    assert!(first.contains(&port.to_string()), "{first}");
    let folder = format!("raft-over-mqtt/raft_default@127.0.0.1-{port}/plain");
    assert!(home.path().join(folder).is_dir());
    #[cfg(unix)]
    let mode = std::os::unix::fs::MetadataExt::mode(
        &home.path().join("raft-over-mqtt").metadata().unwrap(),
    );
    #[cfg(unix)]
    assert_eq!(mode & 0o777, 0o700);
}
