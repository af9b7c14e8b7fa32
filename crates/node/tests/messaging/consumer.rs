//! `RaftNode::consume`, one promise at a time.

use std::time::Duration;

use raft_over_mqtt::messaging::{Messaging, PublishOptions, Qos, Subscription};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, ErrorKind, Mqtt, RaftNode, Result, Version};
use testkit::{Broker, SlowPath, TempDir, Text, require_mosquitto, sized, wait_for_answer};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::client::next_text;
use crate::common::{SOON, mqtt, until, within};

/// Long enough that a busy machine causes no failover.
const LEASE: Duration = Duration::from_secs(3);

pub(super) async fn cluster(names: &[&str], version: Version) -> TestCluster {
    TestCluster::start_with(names.to_vec(), move |url, name| {
        Ok(RaftNode::initialize(mqtt(url).version(version), name).election_timeout(LEASE))
    })
    .await
}

pub(super) async fn lone_node(mqtt: Mqtt, dir: &TempDir) -> RaftNode {
    let node = RaftNode::initialize(mqtt, "a")
        .voters(["a"])
        .insecure()
        .election_timeout(LEASE);
    node.data_dir(dir.path()).start().await.unwrap()
}

/// Forwards to `out`, and fails on the payload `poison`.
pub(super) fn forward(node: RaftNode, filters: &[&str]) -> JoinHandle<Result<()>> {
    let filters: Vec<String> = filters.iter().map(|it| it.to_string()).collect();
    tokio::spawn(async move {
        let topic = "out".to_owned();
        node.consume("test", filters, async move |message, out| {
            match &message.payload[..] {
                b"poison" => Err(Error::Refused("cannot parse".to_owned())),
                payload => out.publish(&topic, payload).await,
            }
        })
        .await
    })
}

pub(super) async fn until_subscribed(node: &RaftNode, filters: &[&str]) {
    let recorded = async || node.get_str("_/consumer/test").await.ok().flatten();
    assert!(wait_for_answer(SOON, async || recorded().await == Some(filters.join("\0"))).await);
}

pub(super) async fn observe(url: &str) -> (Messaging, Subscription) {
    let client = mqtt(url).messaging();
    let out = client.subscribe("out").await.unwrap();
    (client, out)
}

pub(super) fn has_warned(node: &RaftNode, words: &str) -> bool {
    node.log_lines(0)
        .iter()
        .any(|line| line.level == "warn" && line.message.contains(words))
}

pub(super) async fn stop(consumer: JoinHandle<Result<()>>) {
    consumer.abort();
    assert!(consumer.await.unwrap_err().is_cancelled());
}

/// Reports each message with its `redelivered` flag, and forwards it once the test drops the sender that comes with it.
fn forward_when_told(
    node: RaftNode,
    calls: mpsc::UnboundedSender<(String, bool, oneshot::Sender<()>)>,
) {
    tokio::spawn(async move {
        node.consume("test", ["in"], async move |message, out| {
            let (proceed, told) = oneshot::channel();
            let _ = calls.send((message.text().into_owned(), message.redelivered, proceed));
            let _ = told.await;
            out.publish("out", message.payload).await
        })
        .await
    });
}

#[tokio::test]
async fn a_hand_over_finishes_the_running_handler_and_a_kill_repeats_it() {
    let mut cluster = cluster(&["a", "b", "c"], Version::V311).await;
    let (client, mut out) = observe(cluster.url()).await;
    let (calls, mut called) = mpsc::unbounded_channel();
    cluster
        .nodes()
        .into_iter()
        .for_each(|node| forward_when_told(node, calls.clone()));
    let first = cluster.leader().await;
    until_subscribed(&first, &["in"]).await;
    client
        .publish_with("in", "1", PublishOptions::default().retain(true))
        .await
        .unwrap();
    let (text, redelivered, proceed) = within(SOON, called.recv()).await.unwrap();
    assert_eq!((&*text, redelivered), ("1", false));
    first.step_down(Duration::MAX).await.unwrap();
    cluster.wait_until(|| !first.is_leader()).await;
    client.publish("in", "2").await.unwrap();
    drop(proceed);
    let (text, _, _unfinished) = within(SOON, called.recv()).await.unwrap();
    assert_eq!(text, "2");
    cluster.kill(cluster.leader().await.name());
    let (text, redelivered, _) = within(SOON, called.recv()).await.unwrap();
    assert_eq!((&*text, redelivered), ("2", true));
    drop(called);
    client.publish("in", "3").await.unwrap();
    for expected in ["1", "2", "3"] {
        assert_eq!(next_text(&mut out).await, expected);
    }
}

#[tokio::test]
async fn the_shutdown_of_the_last_node_finishes_the_running_handler() {
    let mut cluster = cluster(&["a"], Version::V5).await;
    let (client, mut out) = observe(cluster.url()).await;
    let ((calls, mut called), node) = (mpsc::unbounded_channel(), cluster.node("a"));
    forward_when_told(node.clone(), calls);
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    let call = within(SOON, called.recv()).await;
    let (stopped, ()) = tokio::join!(node.shutdown(), async {
        cluster.wait_until(|| !node.is_leader()).await;
        drop(call);
    });
    stopped.unwrap();
    assert_eq!(next_text(&mut out).await, "1");
    client.publish("in", "2").await.unwrap();
    forward(cluster.restart("a").await, &["in"]);
    assert_eq!(next_text(&mut out).await, "2");
}

/// The consumer's own connection stays up, so only the lease can stop the publish and the acknowledgement.
#[tokio::test]
async fn a_handler_that_outlasts_its_lease_neither_publishes_nor_acknowledges() {
    let mut cluster = cluster(&["a", "b"], Version::V5).await;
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

#[tokio::test]
async fn a_message_that_fails_is_named_and_goes_to_the_next_node() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let consumers = ["a", "b"].map(|name| forward(cluster.node(name), &["in"]));
    until_subscribed(&cluster.node("a"), &["in"]).await;
    mqtt(cluster.url())
        .messaging()
        .publish("in", "poison")
        .await
        .unwrap();
    for (consumer, node) in consumers.into_iter().zip(cluster.nodes()) {
        assert_eq!(
            within(SOON, consumer)
                .await
                .unwrap()
                .unwrap_err()
                .to_string(),
            "cannot parse"
        );
        assert!(has_warned(
            &node,
            "on \"in\" (6 bytes, starting with \"poison\"): cannot parse"
        ));
    }
}

#[tokio::test]
async fn a_dropped_filter_and_a_removed_consumer_collect_nothing() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let (client, mut out) = observe(&broker.url()).await;
    let consumer = forward(node.clone(), &["old/#", "in", "old/covered"]);
    until_subscribed(&node, &["in", "old/#"]).await;
    stop(consumer).await;
    let consumer = forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    client.publish("old/1", "dropped").await.unwrap();
    client.publish("in", "kept").await.unwrap();
    assert_eq!(next_text(&mut out).await, "kept");
    assert_eq!(
        node.remove_consumer("test").await.unwrap_err().kind(),
        ErrorKind::Invalid
    );
    stop(consumer).await;
    node.remove_consumer("test").await.unwrap();
    client.publish("in", "removed").await.unwrap();
    forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "new").await.unwrap();
    assert_eq!(next_text(&mut out).await, "new");
    assert!(!has_warned(&node, "former filter") && !has_warned(&node, "forgotten"));
}

#[tokio::test]
async fn a_filter_is_dropped_even_if_a_new_cluster_takes_over_the_consumer() {
    let broker = Broker::start();
    let (client, mut out) = observe(&broker.url()).await;
    for filter in ["in/#", "in/+"] {
        let dir = testkit::temp_dir();
        let node = lone_node(mqtt(&broker.url()), &dir).await;
        forward(node.clone(), &[filter]);
        until_subscribed(&node, &[filter]).await;
        if filter == "in/+" {
            client.publish("in/a/b", "dropped").await.unwrap();
        }
        for text in ["1", "2"] {
            client.publish("in/a", text).await.unwrap();
            assert_eq!(next_text(&mut out).await, text);
        }
        assert!(!has_warned(&node, "former filter"));
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn every_loss_that_can_be_known_causes_a_warning() {
    for version in [Version::V5, Version::V311] {
        let (mut broker, dir) = (Broker::start(), testkit::temp_dir());
        let node = lone_node(mqtt(&broker.url()).version(version), &dir).await;
        let (client, mut out) = observe(&broker.url()).await;
        forward(node.clone(), &["in"]);
        until_subscribed(&node, &["in"]).await;
        client.publish("in", vec![0; 17 << 20]).await.unwrap();
        client.publish("in", "after").await.unwrap();
        assert_eq!(next_text(&mut out).await, "after");
        assert!(has_warned(&node, "bytes on \"in\": the limit is 16 MiB"));
        assert!(
            wait_for_answer(SOON, async || {
                client
                    .publish_with("in", "", PublishOptions::default().qos(Qos::AtMostOnce))
                    .await
                    .unwrap();
                has_warned(&node, "upgrade_outgoing_qos")
            })
            .await
        );
        broker.restart();
        until(SOON, "a warning", || {
            has_warned(&node, "has forgotten the session")
        })
        .await;
    }
}

/// With MQTT 3.1.1 this broker sends its whole backlog at once, ahead of the acknowledgements that the handler needs.
#[tokio::test]
async fn a_backlog_beyond_the_buffer_arrives_once_and_in_order() {
    let cluster = cluster(&["a"], Version::V311).await;
    let ((client, mut out), node) = (observe(cluster.url()).await, cluster.node("a"));
    let (all_sent, is_sent) = tokio::sync::watch::channel(false);
    let consuming = node.consume("test", ["in/+"], async |message, out| {
        drop(is_sent.clone().wait_for(|it| *it).await);
        if message.topic == "in/0" {
            for _ in 0..sized(100, 1_000) {
                out.publish("other", "").await?;
            }
        }
        out.publish("out", message.topic).await
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        () = async {
            until_subscribed(&node, &["in/+"]).await;
            for number in 0..45 {
                client.publish(format!("in/{number}"), vec![0; 1 << 20]).await.unwrap();
            }
            all_sent.send_replace(true);
            for number in 0..45 {
                assert_eq!(next_text(&mut out).await, format!("in/{number}"));
            }
        } => {}
    }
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
    super::faults::send(&client, 0..1_000).await;
    client.publish("in", "poison").await.unwrap();
    super::faults::send(&client, 1_000..BACKLOG as u64).await;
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
