//! A consumer reports what it loses, and nothing else.

use doctor::{Doctor, Finding};
use raft_over_mqtt::config::Version;
use testkit::{Broker, Text, require_mosquitto};

use super::consumer::lone_node;
use crate::common::consumers::{
    forward, has_warned, health_when, next_text, observe, send, stop, until_subscribed,
};
use crate::common::{SOON, mqtt, until};

/// No message follows the burst, and the access list hides the broker's version.
#[tokio::test]
async fn the_drops_of_a_full_queue_are_counted_and_outlast_the_process() {
    require_mosquitto!();
    for version in [Version::V5, Version::V311] {
        let broker = Broker::builder()
            .acl("topic readwrite #\n")
            .line("max_queued_messages 100")
            .start();
        let dir = testkit::temp_dir();
        let start = async || {
            let node = lone_node(mqtt(&broker.url()).version(version), &dir).await;
            forward(node.clone(), &["in"]);
            until_subscribed(&node, &["in"]).await;
            node
        };
        start().await.shutdown().await.unwrap();
        send(&mqtt(&broker.url()).messaging(), 0..170).await;
        for handled in [100, 0] {
            let node = start().await;
            let health = health_when(&node, |it| {
                it.consumers
                    .iter()
                    .any(|it| it.lost > 0 && it.state == "running")
            })
            .await;
            assert_eq!(
                (health.consumers[0].handled, health.consumers[0].lost),
                (handled, 70)
            );
            health
                .verdict
                .to_string()
                .assert_contains("degraded: the consumer test has lost messages");
            assert_eq!(has_warned(&node, "max_queued_messages"), handled > 0);
            node.shutdown().await.unwrap();
        }
    }
}

/// A restored session gets only the first copy of each message until its client is back.
#[tokio::test]
async fn overlapping_filters_lose_nothing_after_a_restart_of_the_broker() {
    require_mosquitto!();
    let mut broker = Broker::builder().persistence(true).start();
    let dir = testkit::temp_dir();
    let node = lone_node(mqtt(&broker.url()).version(Version::V5), &dir).await;
    let filters = ["+/heat", "hall/#"];
    let consumer = forward(node.clone(), &filters);
    until_subscribed(&node, &filters).await;
    stop(consumer).await;
    broker.terminate();
    broker.restart();
    let (client, mut out) = observe(&broker.url()).await;
    let payloads = ["1", "1", "2", "1"];
    for payload in payloads {
        client.publish("hall/heat", payload).await.unwrap();
    }
    forward(node.clone(), &filters);
    for payload in payloads {
        assert_eq!(next_text(&mut out).await, payload);
    }
    client.publish("hall/door", "last").await.unwrap();
    assert_eq!(next_text(&mut out).await, "last");
    assert!(!has_warned(&node, "were lost"));
}

#[tokio::test]
async fn overlapping_filters_are_no_loss_but_a_former_filter_is() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = lone_node(mqtt(&broker.url()).version(Version::V311), &dir).await;
    let (client, mut out) = observe(&broker.url()).await;
    let newer = forward(node.clone(), &["+/heat", "hall/#", "new"]);
    until_subscribed(&node, &["+/heat", "hall/#", "new"]).await;
    stop(newer).await;
    for topic in ["hall/heat", "hall/heat", "hall/heat", "new", "hall/last"] {
        client.publish(topic, topic).await.unwrap();
    }
    forward(node.clone(), &["+/heat", "hall/#"]);
    while next_text(&mut out).await != "hall/last" {}
    let is_long_idle =
        |it: &raft_over_mqtt::admin::Health| it.consumers.iter().any(|it| it.idle_ms > Some(1_500));
    let health = health_when(&node, is_long_idle).await;
    assert_eq!((health.is_ok(), health.consumers[0].lost), (false, 1));
    until(SOON, "a warning", || {
        has_warned(&node, "lacks the filter \"new\"")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Mosquitto 2.0.20: .ci/release brokers"]
async fn a_newer_mosquitto_that_queues_nothing_is_reported() {
    for keeps in [true, false] {
        let port = testkit::free_port();
        let settings = format!(
            "per_listener_settings {}\nlistener {port} 127.0.0.1\nallow_anonymous true\n",
            !keeps
        );
        let (broker, dir) = (Broker::mosquitto(port, &settings), testkit::temp_dir());
        // A lone node of `elect` keeps sending probes on the topic of the test.
        let node = raft_over_mqtt::RaftNode::elect(broker.url(), "a")
            .unwrap()
            .data_dir(dir.path());
        let node = node.start().await.unwrap();
        forward(node.clone(), &["in"]);
        until_subscribed(&node, &["in"]).await;
        let report = Doctor::new(mqtt(&broker.url()), "raft", "other", "b", None)
            .timeout(SOON)
            .examine()
            .await
            .unwrap();
        assert!(
            matches!(report.findings.last(), Some(Finding::KeepsMessages(it)) if *it == keeps),
            "{report:?}"
        );
        health_when(&node, |it| it.is_ok() == keeps).await;
        assert_eq!(has_warned(&node, "per_listener_settings"), !keeps);
    }
}
