//! Tests `RaftNode::elect`, including leader work that fails, hangs or runs through an outage.

mod events;
mod keys;
mod surroundings;
mod work;
mod writer;

use std::future::pending;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{ErrorKind, NodeBuilder, RaftNode};
use testkit::{Broker, SlowPath, TempDir};
use tokio::sync::oneshot;

use crate::common::{NAMES, SOON, mqtt, start_all, until, voter, within};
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

/// Three nodes, of which the first is the best and leads.
struct Three {
    broker: Broker,
    _dir: TempDir,
    nodes: Vec<RaftNode>,
}

impl Three {
    async fn start(node: impl Fn(&str, &str, &TempDir) -> NodeBuilder) -> Three {
        let (broker, dir) = (Broker::start(), testkit::temp_dir());
        let metric = |name: &str| 10.0 * name[3..].parse::<f64>().unwrap();
        let url = broker.url();
        let nodes = start_all(NAMES, |name| node(&url, name, &dir).metric(metric(name))).await;
        let three = Three {
            broker,
            _dir: dir,
            nodes,
        };
        let has_votes = |node: &RaftNode| node.status().voters.len() == 3;
        until(SOON, "three votes", || three.nodes.iter().all(has_votes)).await;
        three.led_by(0).await;
        three
    }

    async fn led_by(&self, index: usize) {
        drop(
            within(2 * SOON, self.nodes[index].leadership())
                .await
                .unwrap(),
        );
    }
}

fn electing(url: &str, name: &str, dir: &TempDir) -> NodeBuilder {
    let node = RaftNode::elect(url, name).unwrap();
    node.data_dir(dir.path().join(name))
}

fn listed(url: &str, name: &str, dir: &TempDir) -> NodeBuilder {
    voter(mqtt(url), name, dir)
}

#[tokio::test(flavor = "multi_thread")]
async fn work_that_returns_an_error_gives_up_the_lead_until_it_is_started_again() {
    let three = Three::start(electing).await;
    let best = &three.nodes[0];
    let failed = best.lead(async |_| Err::<(), _>("the port is gone")).await;
    assert_eq!(failed.unwrap(), Err("the port is gone"));
    three.led_by(1).await;
    assert_eq!(best.metric(), 10.0);
    let done = within(2 * SOON, best.lead(async |_| Ok::<_, ()>(7))).await;
    assert_eq!(done.unwrap(), Ok(7));
    // A step-down of no length shows what the driver has made of the normal end.
    best.step_down(Duration::ZERO).await.unwrap();
    assert_eq!(best.leader_metric(), Some(10.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn work_that_panics_gives_up_the_lead() {
    let three = Three::start(listed).await;
    let work = three.nodes[0].lead(async move |_| panic!("a bug in the work"));
    assert!(tokio::spawn(work).await.unwrap_err().is_panic());
    three.led_by(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_blocks_its_thread_gives_up_the_lead() {
    let timeout = Duration::from_millis(500);
    let three =
        Three::start(|url, name, dir| electing(url, name, dir).stall_timeout(timeout)).await;
    let (taken_over, is_taken_over) = std::sync::mpsc::channel();
    let next = three.nodes[1].lead(async move |_| taken_over.send(()).unwrap());
    tokio::spawn(next);
    let blocking = three.nodes[0].lead(async |_| is_taken_over.recv_timeout(SOON).is_ok());
    assert!(blocking.await.unwrap(), "no other node took over");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_steps_down_leads_again_afterwards() {
    let three = Three::start(electing).await;
    three.nodes[0].step_down(Duration::MAX).await.unwrap();
    three.led_by(1).await;
    three.nodes[0]
        .step_down(Duration::from_millis(200))
        .await
        .unwrap();
    three.led_by(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_keeps_trying_its_failed_work() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = electing(&broker.url(), "gw-1", &dir).start().await.unwrap();
    for _ in 0..3 {
        let tried = within(SOON, node.lead(async |_| Err::<(), _>(()))).await;
        assert_eq!(tried.unwrap(), Err(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn work_goes_on_through_a_restart_of_the_broker_with_a_long_failover_time() {
    let failover = Duration::from_secs(30);
    let mut three =
        Three::start(|url, name, dir| electing(url, name, dir).failover(failover)).await;
    let leadership = three.nodes[0].leadership().await.unwrap();
    let (restarted, is_restarted) = oneshot::channel();
    let lost = tokio::spawn(async move {
        tokio::select! {
            () = leadership.lost() => true,
            _ = is_restarted => false,
        }
    });
    three.broker.terminate();
    until(SOON, "the outage", || !three.nodes[0].status().connected).await;
    three.broker.restart();
    within(SOON, three.nodes[2].put("after", "the outage"))
        .await
        .unwrap();
    let _ = restarted.send(());
    assert!(!lost.await.unwrap(), "the leader's work was dropped");
}

#[tokio::test(flavor = "multi_thread")]
async fn over_a_distant_broker_the_lease_is_long_and_the_log_says_why() {
    let (mut broker, dir) = (Broker::start(), testkit::temp_dir());
    let url = SlowPath::to(broker.port(), Duration::from_millis(40)).url();
    let node = electing(&url, "gw-1", &dir).start().await.unwrap();
    let leadership = within(2 * SOON, node.leadership()).await.unwrap();
    let is_long = || node.status().lease >= Some(Duration::from_secs(5));
    until(SOON, "the long lease", is_long).await;
    let mut lines = node.log_lines(0).into_iter().map(|line| line.message);
    assert!(lines.any(|it| it.contains("round trip to the broker") && it.contains("`failover`")));
    if testkit::is_full() {
        broker.terminate();
        until(SOON, "the outage", || !node.status().connected).await;
        broker.restart();
        let lost = tokio::time::timeout(Duration::from_secs(6), leadership.lost());
        assert!(lost.await.is_err(), "the leader's work was dropped");
    }
}

#[tokio::test]
async fn a_request_continues_when_its_node_moves_to_a_new_cluster() {
    let mut cluster = TestCluster::start_with(NAMES, |url, name| RaftNode::elect(url, name)).await;
    NAMES[..2].iter().for_each(|name| cluster.kill(name));
    let kv = cluster.node(NAMES[2]).kv().with_timeout(2 * SOON);
    assert_eq!(kv.get("door").await.unwrap(), None);
}

#[tokio::test]
async fn a_node_that_has_lost_to_a_take_over_acknowledges_no_write_that_it_sets_aside() {
    let mut cluster = TestCluster::start_with(NAMES, |url, name| RaftNode::elect(url, name)).await;
    for node in cluster.nodes() {
        node.kv()
            .with_timeout(SOON)
            .put_str(node.name(), "")
            .await
            .unwrap();
        node.shutdown().await.unwrap();
    }
    let winner = cluster.restart(NAMES[0]).await;
    winner.take_over().await.unwrap();
    cluster.restart(NAMES[1]).await;
    cluster
        .wait_until(|| winner.status().voters.len() == 2)
        .await;
    let loser = cluster.restart(NAMES[2]).await;
    let has_heard = || {
        loser
            .log_lines(0)
            .iter()
            .any(|it| it.message.contains("histor"))
    };
    cluster.wait_until(has_heard).await;
    let put = loser.kv().with_timeout(SOON).put("late", "").await;
    let found = winner.kv().with_timeout(SOON).get("late").await.unwrap();
    assert!(found.is_some() || put.is_err());
}

#[tokio::test]
async fn a_node_that_returns_without_its_keys_warns() {
    let (broker, dir, wrong) = (Broker::start(), testkit::temp_dir(), testkit::temp_dir());
    let node = electing(&broker.url(), "gw-1", &dir).start().await.unwrap();
    node.kv()
        .with_timeout(SOON)
        .put("door", "open")
        .await
        .unwrap();
    node.shutdown().await.unwrap();
    let node = electing(&broker.url(), "gw-1", &wrong)
        .start()
        .await
        .unwrap();
    let has_warned = || {
        node.log_lines(0)
            .iter()
            .any(|it| it.message.contains("this node stored keys"))
    };
    until(SOON, "a warning", has_warned).await;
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
