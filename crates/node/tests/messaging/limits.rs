//! A consumer works within the limits of Mosquitto, and of its runtime.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use raft_over_mqtt::Error;
use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, Message, Output, PublishOptions};
use serde_json::Value;
use testkit::{Broker, Text, require_mosquitto};

use super::consumer::lone_node;
use crate::common::consumers::{
    count, forward, has_warned, health_when, next_text, observe, send, stop, until_subscribed,
};
use crate::common::{SOON, mqtt, until, within};

/// Mosquitto announces neither limit here. It refuses a larger message in the first case, and hangs up in the second.
const LIMITS: [(&str, Version); 2] = [
    ("message_size_limit 200000", Version::V5),
    ("max_packet_size 200000", Version::V311),
];

#[tokio::test]
async fn a_dead_letter_is_shortened_until_the_broker_takes_it() {
    require_mosquitto!();
    for (limit, version) in LIMITS {
        let (broker, dir) = (Broker::builder().line(limit).start(), testkit::temp_dir());
        let node = lone_node(mqtt(&broker.url()).version(version), &dir).await;
        let (client, mut letters) = observe(&broker.url()).await;
        let (consumer, options) = (
            node.clone(),
            ConsumeOptions::default().dead_letter("out", 1),
        );
        let handler = async |_, _| Err(Error::Refused("cannot parse".to_owned()));
        tokio::spawn(async move {
            consumer
                .consume_with("test", ["in"], options, handler)
                .await
        });
        until_subscribed(&node, &["in"]).await;
        for payload in ["\"".repeat(150_000), "next".to_owned()] {
            client.publish("in", &payload).await.unwrap();
            let letter: Value = serde_json::from_str(&next_text(&mut letters).await).unwrap();
            assert_eq!(letter["shortened"] == true, payload != "next", "{limit}");
            assert!(payload.starts_with(letter["payload"].as_str().unwrap()));
        }
        assert!(!has_warned(&node, "nobody subscribes"));
    }
}

#[tokio::test]
async fn a_batch_is_split_until_the_broker_takes_its_output() {
    require_mosquitto!();
    for (limit, version) in LIMITS {
        let (broker, dir) = (Broker::builder().line(limit).start(), testkit::temp_dir());
        let node = lone_node(mqtt(&broker.url()).version(version), &dir).await;
        let (client, mut out) = observe(&broker.url()).await;
        let options = ConsumeOptions::default().batch(8).batch_wait(2 * SOON);
        let consumer = node.clone();
        tokio::spawn(async move {
            consumer
                .consume_batches("test", ["in"], options, async |batch: Vec<Message>, out| {
                    out.publish("out", "x".repeat(60_000 * batch.len())).await
                })
                .await
        });
        until_subscribed(&node, &["in"]).await;
        send(&client, 0..8).await;
        // A batch of redeliveries does not wait until it is full.
        let messages = next_text(&mut out).await.len() / 60_000;
        assert!((1..=3).contains(&messages), "{limit}: {messages}");
    }
}

#[tokio::test]
async fn one_message_whose_output_is_too_large_still_fails() {
    require_mosquitto!();
    let (broker, dir) = (
        Broker::builder().line(LIMITS[0].0).start(),
        testkit::temp_dir(),
    );
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let consumer = forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    stop(consumer).await;
    send(&node.messaging(), 0..200).await;
    let options = ConsumeOptions::default().batch(8);
    let consuming = node.consume_batches("test", ["in"], options, async |batch, out| {
        match batch.iter().any(|it| it.payload == "3") {
            true => out.publish("out", vec![0; 300_000]).await,
            false => Ok(()),
        }
    });
    let error = within(SOON, consuming).await.unwrap_err();
    error
        .to_string()
        .assert_contains("the broker refused \"out\"");
}

#[tokio::test]
async fn an_uncollected_letter_and_a_count_without_a_stamp_are_reported() {
    require_mosquitto!();
    let acl = "topic deny raft/default/consumers/#\ntopic readwrite #\n";
    let (broker, dir) = (Broker::builder().acl(acl).start(), testkit::temp_dir());
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    count(
        node.clone(),
        ConsumeOptions::default()
            .exactly_once(true)
            .dead_letter("dead", 1),
    );
    until_subscribed(&node, &["in"]).await;
    node.messaging().publish("in", "poison").await.unwrap();
    let health = health_when(&node, |it| it.consumers[0].dead_letters == 1).await;
    health
        .verdict
        .to_string()
        .assert_contains("degraded: the consumer test cannot count exactly");
    assert!(has_warned(&node, "nobody subscribes to \"dead\""));
}

#[tokio::test]
async fn retries_with_mqtt_311_queue_no_retained_copies() {
    require_mosquitto!();
    let broker = Broker::builder().line("max_queued_messages 100").start();
    let dir = testkit::temp_dir();
    let node = lone_node(mqtt(&broker.url()).version(Version::V311), &dir).await;
    let (client, mut out) = observe(&broker.url()).await;
    for number in 0..50 {
        let retain = PublishOptions::default().retain(true);
        client
            .publish_with(format!("in/{number}"), "old", retain)
            .await
            .unwrap();
    }
    let consumer = forward(node.clone(), &["in/+"]);
    until_subscribed(&node, &["in/+"]).await;
    client.publish("in/0", "before").await.unwrap();
    assert_eq!(next_text(&mut out).await, "before");
    stop(consumer).await;
    for number in 0..6 {
        client.publish("in/0", number.to_string()).await.unwrap();
        let failing = node.consume("test", ["in/+"], async |_, _| Err(Error::Busy));
        within(SOON, failing).await.unwrap_err();
    }
    forward(node.clone(), &["in/+"]);
    for number in 0..6 {
        assert_eq!(next_text(&mut out).await, number.to_string());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_node_runs_while_a_handler_blocks_the_only_worker() {
    static IS_BLOCKING: AtomicBool = AtomicBool::new(false);
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let (consumer, (client, mut out)) = (node.clone(), observe(&broker.url()).await);
    let task = tokio::spawn(async move {
        consumer
            .consume("test", ["in"], async |_, out| {
                IS_BLOCKING.store(true, SeqCst);
                let is_released = testkit::wait_for(SOON, || !IS_BLOCKING.load(SeqCst));
                out.publish("out", is_released.to_string()).await
            })
            .await
    });
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    until(SOON, "the handler", || IS_BLOCKING.load(SeqCst)).await;
    node.put("key", "value").await.unwrap();
    IS_BLOCKING.store(false, SeqCst);
    assert_eq!(next_text(&mut out).await, "true");
    stop(task).await;

    // A `LocalSet` does not run on the worker, and does not allow what keeps that running.
    let consumer = node.clone();
    let local = tokio::task::LocalSet::new();
    local.spawn_local(async move {
        let handler = async |it: Message, out: Output| out.publish("out", it.payload).await;
        consumer.consume("test", ["in"], handler).await
    });
    client.publish("in", "local").await.unwrap();
    local
        .run_until(async { while next_text(&mut out).await != "local" {} })
        .await;
}
