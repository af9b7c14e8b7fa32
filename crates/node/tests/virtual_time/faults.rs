//! Each fault of a `TestCluster` has the effect that its documentation promises.

use std::time::Duration;

use raft_over_mqtt::messaging::PublishOptions;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, Mqtt, RaftNode};
use tokio::time::{Instant, sleep, timeout};

use crate::setup::follower;

const NAMES: [&str; 3] = ["a", "b", "c"];
const SECOND: Duration = Duration::from_secs(1);

/// Returns how long it takes until the condition holds.
async fn time_until(cluster: &TestCluster, condition: impl FnMut() -> bool) -> Duration {
    let started = Instant::now();
    cluster.wait_until(condition).await;
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_its_lease_through_virtual_minutes() {
    let cluster = TestCluster::start(NAMES).await;
    let leadership = cluster.leader().await.leadership().await.unwrap();
    assert!(timeout(120 * SECOND, leadership.lost()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_link_has_its_round_trip() {
    let mut cluster = TestCluster::new(["a"], |url, name| RaftNode::elect(url, name));
    cluster.link("a").set_round_trip(Duration::from_millis(80));
    let mqtt = cluster.restart("a").await.messaging().clone();
    mqtt.publish("connect", "first").await.unwrap();

    let started = Instant::now();
    mqtt.publish("door", "open").await.unwrap();
    assert_eq!(started.elapsed(), Duration::from_millis(80));
}

#[tokio::test(start_paused = true)]
async fn a_stall_delays_messages_and_loses_none() {
    let cluster = TestCluster::start(NAMES).await;
    let mut inbox = cluster
        .node("a")
        .messaging()
        .subscribe("door")
        .await
        .unwrap();
    cluster.link("a").stall();
    let sender = cluster.node("b");
    sender.messaging().publish("door", "open").await.unwrap();
    assert!(timeout(SECOND, inbox.next()).await.is_err());

    cluster.link("a").resume();
    let message = timeout(SECOND, inbox.next()).await.unwrap().unwrap();
    assert_eq!(message.text(), "open");
}

#[tokio::test(start_paused = true)]
async fn a_reset_is_noticed_at_once_and_silence_after_a_timeout() {
    let cluster = TestCluster::start(NAMES).await;
    let node = follower(&cluster).await;
    let link = cluster.link(node.name());
    let is_connected = || node.status().connected;

    link.reset();
    assert!(time_until(&cluster, || !is_connected()).await < SECOND / 50);
    cluster.wait_until(is_connected).await;

    link.go_silent();
    assert!(time_until(&cluster, || !is_connected()).await > SECOND / 2);
    assert!(time_until(&cluster, is_connected).await < SECOND);
}

#[tokio::test(start_paused = true)]
async fn the_broker_publishes_a_will_at_once_after_a_kill_and_late_after_a_power_cut() {
    let mut cluster = TestCluster::start(NAMES).await;
    let observer = Mqtt::new(cluster.url()).unwrap().messaging();
    sleep(10 * SECOND).await;
    let mut statuses = observer.subscribe("raft/+/nodes/+/status").await.unwrap();
    let mut time_until_will = async |name: &str| {
        let (started, topic) = (Instant::now(), format!("/{name}/status"));
        loop {
            let status = statuses.next().await.unwrap();
            if !status.retained && status.topic.ends_with(&topic) {
                return started.elapsed();
            }
        }
    };

    cluster.kill("a");
    assert!(time_until_will("a").await < SECOND / 50);
    cluster.cut_power("b");
    assert!(time_until_will("b").await > SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_kill_ends_the_program_and_closes_the_handles() {
    let mut cluster = TestCluster::start(NAMES).await;
    let node = cluster.leader().await;
    let program = cluster.spawn(node.name(), std::future::pending::<()>());

    cluster.kill(node.name());
    assert!(program.await.unwrap_err().is_cancelled());
    assert!(!node.is_leader());
    assert!(matches!(node.get("door").await, Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_node_restarts_with_its_keys_unless_its_disk_was_wiped() {
    let mut cluster = TestCluster::start(["a"]).await;
    cluster.node("a").put("door", "open").await.unwrap();

    cluster.cut_power("a");
    let node = cluster.restart("a").await;
    assert_eq!(node.get("door").await.unwrap(), Some("open".into()));

    cluster.wipe_disk("a");
    cluster.restart("a").await;
    assert_eq!(cluster.leader().await.get("door").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_broker_restarts_with_or_without_its_data() {
    let mut cluster = TestCluster::start(["a"]).await;
    let mqtt = Mqtt::new(cluster.url()).unwrap().messaging();
    let retain = PublishOptions::default().retain(true);
    mqtt.publish_with("door", "open", retain).await.unwrap();
    let is_retained = async |cluster: &TestCluster| {
        let mqtt = Mqtt::new(cluster.url()).unwrap().messaging();
        let mut inbox = mqtt.subscribe("door").await.unwrap();
        timeout(SECOND, inbox.next()).await.is_ok()
    };

    cluster.stop_broker_keeping_data().await;
    let node = cluster.node("a");
    cluster.wait_until(|| !node.status().connected).await;
    cluster.start_broker().await;
    assert!(is_retained(&cluster).await);

    cluster.stop_broker().await;
    cluster.start_broker().await;
    assert!(!is_retained(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_stops_before_its_successor_starts() {
    let cluster = TestCluster::start(NAMES).await;
    let first = cluster.leader().await;
    cluster.cut_off(first.name());
    let second = cluster.leader().await;
    assert!(!first.is_leader());

    second.put("door", "open").await.unwrap();
    cluster.reconnect(first.name());
    assert_eq!(first.get("door").await.unwrap(), Some("open".into()));
    let kv = cluster.client().await.kv();
    assert_eq!(kv.get_str("door").await.unwrap(), Some("open".into()));
}

#[test]
fn one_seed_gives_the_same_ids_and_times() {
    let run = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let node = TestCluster::start(["a"]).await.node("a");
            node.log_lines(0)
                .into_iter()
                .map(|it| (it.at, it.message))
                .collect::<Vec<_>>()
        })
    };
    let first = run();
    assert!(!first.is_empty());
    assert_eq!(first, run());
}

#[tokio::test]
#[should_panic(expected = "pause it first")]
async fn a_clock_that_is_paused_too_late_is_named() {
    let cluster = TestCluster::new(["a"], |url, name| RaftNode::elect(url, name));
    tokio::time::pause();
    cluster.leader().await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "its program has ended")]
async fn a_failed_wait_names_a_program_that_has_ended() {
    let cluster = TestCluster::start_with(["a"], |url, name| RaftNode::elect(url, name)).await;
    cluster.spawn("a", async { Err::<(), _>("no configuration") });
    cluster.wait_for_consumer("counter").await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_allows_for_a_long_failover_time() {
    let started = Instant::now();
    let elect = |url: &str, name: &str| Ok(RaftNode::elect(url, name)?.failover(600 * SECOND));
    TestCluster::start_with(["a"], elect).await;
    assert!(started.elapsed() > 300 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_a_test_hold_for_clients_and_added_nodes() {
    let key = raft_over_mqtt::generate_cluster_key().expect("random bytes");
    let mut cluster = TestCluster::start_with(NAMES, move |url, name| {
        Ok(RaftNode::initialize(Mqtt::new(url)?, name)
            .auto()
            .cluster("plant-a")
            .cluster_key(key.clone()))
    })
    .await;
    assert_eq!(cluster.leader().await.status().voters.len(), 3);
    let kv = cluster.client().await.kv();
    kv.put("door", "open").await.expect("a leader");
    let d = cluster.add("d").await;
    assert_eq!(d.get("door").await.expect("a leader"), Some("open".into()));
}
