//! `RaftNode::consume` with a blocked thread, and with brokers that refuse it something.

use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, Mqtt, RaftNode};
use testkit::{Broker, SlowPath, TempDir, Text, require_mosquitto};
use tokio::sync::mpsc;

use crate::common::consumers::{
    forward, health_when, next_text, observe, send, stop, until_subscribed,
};
use crate::common::{SOON, mqtt, until, within};

/// Long enough that a busy machine causes no failover.
const LEASE: Duration = Duration::from_secs(3);

pub(super) async fn lone_node(mqtt: Mqtt, dir: &TempDir) -> RaftNode {
    let node = RaftNode::initialize(mqtt, "a")
        .voters(["a"])
        .insecure()
        .election_timeout(LEASE);
    node.data_dir(dir.path()).start().await.unwrap()
}

/// The consumer's own connection stays up, so only the lease can stop the publish and the acknowledgement.
#[tokio::test]
async fn a_handler_that_outlasts_its_lease_neither_publishes_nor_acknowledges() {
    let mut cluster = TestCluster::start_with(["a", "b"], |url, name| {
        Ok(RaftNode::initialize(mqtt(url), name).election_timeout(LEASE))
    })
    .await;
    let (client, mut out) = observe(cluster.url()).await;
    let node = cluster.leader().await;
    let other = if node.name() == "a" { "b" } else { "a" };
    let (result, mut results) = mpsc::unbounded_channel();
    let consuming = node.consume("test", ["in"], async |_, out| {
        cluster.kill(other);
        assert!(testkit::wait_for(SOON, || !node.is_leader()));
        result.send(out.publish("out", "late").await).unwrap();
        Ok::<(), Error>(())
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        late = async {
            until_subscribed(&node, &["in"]).await;
            client.publish("in", "1").await.unwrap();
            within(SOON, results.recv()).await.unwrap()
        } => assert!(late.is_err()),
    }
    forward(cluster.restart(other).await, &["in"]);
    assert_eq!(next_text(&mut out).await, "1");
}

#[cfg(unix)]
#[tokio::test]
async fn a_failure_amid_a_long_backlog_repeats_only_its_own_message() {
    require_mosquitto!();
    const BACKLOG: usize = 8_000;
    let (broker, dir) = (
        Broker::builder().line("max_queued_messages 10000").start(),
        testkit::temp_dir(),
    );
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let (client, mut out) = observe(&broker.url()).await;
    let consumer = forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    stop(consumer).await;
    send(&client, 0..1_000).await;
    client.publish("in", "poison").await.unwrap();
    send(&client, 1_000..BACKLOG as u64).await;
    within(SOON, forward(node.clone(), &["in"]))
        .await
        .unwrap()
        .unwrap_err();
    for number in 0..1_000 {
        assert_eq!(next_text(&mut out).await, number.to_string());
    }
    let again = node.consume("test", ["in"], async |it, _| {
        Err(Error::Refused(it.text().into()))
    });
    assert_eq!(within(SOON, again).await.unwrap_err().to_string(), "poison");
}

#[tokio::test]
async fn a_message_whose_output_is_refused_is_kept() {
    require_mosquitto!();
    let broker = Broker::builder()
        .acl("topic readwrite raft/#\ntopic readwrite in\n")
        .start();
    let dir = testkit::temp_dir();
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let consumer = forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    node.messaging().publish("in", "1").await.unwrap();
    let error = within(SOON, consumer).await.unwrap().unwrap_err();
    error.to_string().assert_contains("refused \"out\"");
    let again = within(SOON, forward(node, &["in"]))
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(again.to_string(), error.to_string());
}

#[tokio::test]
async fn a_broker_that_hangs_up_on_a_filter_ends_the_consumer() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let path = SlowPath::hanging_up_at(
        broker.port(),
        |packet| packet.windows(9).any(|it| it == b"forbidden"),
        &[],
    );
    let node = lone_node(mqtt(&path.url()), &dir).await;
    let error = within(SOON, forward(node, &["forbidden"]))
        .await
        .unwrap()
        .unwrap_err();
    error
        .to_string()
        .assert_contains("allows subscriptions to [\"forbidden\"]");
}

#[tokio::test]
async fn brokers_that_cannot_serve_a_consumer_are_refused() {
    require_mosquitto!();
    let strict = Broker::builder()
        .user("ann", "secret")
        .line("use_username_as_clientid true")
        .start();
    let (one, other) = (Broker::start(), Broker::start());
    for (settings, words) in [
        (
            mqtt(&strict.url()).credentials("ann", "secret"),
            "only one for each user",
        ),
        (
            mqtt(&one.url()).and(mqtt(&other.url())),
            "exactly one broker",
        ),
    ] {
        let dir = testkit::temp_dir();
        let consumer = forward(lone_node(settings, &dir).await, &["in"]);
        within(SOON, consumer)
            .await
            .unwrap()
            .unwrap_err()
            .to_string()
            .assert_contains(words);
    }
}

#[tokio::test]
async fn a_consumer_that_cannot_reach_its_session_is_reported_and_backs_off() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let is_its_connect = |packet: &[u8]| packet.windows(14).any(|it| it == b"consumer-test-");
    let path = SlowPath::hanging_up_at(broker.port(), is_its_connect, &[]);
    let node = lone_node(mqtt(&path.url()), &dir).await;
    forward(node.clone(), &["in"]);
    let health = health_when(&node, |it| {
        it.consumers.iter().any(|it| it.state == "unreachable")
    })
    .await;
    assert!(!health.is_ok() && !health.is_node_ok);
    until(SOON, "a back-off", || {
        node.status()
            .trouble
            .is_some_and(|it| it.contains("failed lately"))
    })
    .await;
}
