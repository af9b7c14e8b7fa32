//! The options of a consumer that depend on Mosquitto.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, Properties, PublishOptions};
use testkit::{
    Broker, SlowPath, Text, program_or_skip, require, require_mosquitto, wait_for_answer,
};

use super::consumer::lone_node;
use crate::common::consumers::{
    count, has_warned, next_text, observe, stop, until_subscribed, until_total,
};
use crate::common::{SOON, mqtt, until, within};

#[tokio::test]
async fn a_committed_message_is_skipped_unless_the_broker_has_gone_back() {
    require_mosquitto!();
    static LOSES_ACK: AtomicBool = AtomicBool::new(false);
    let (mut broker, dir) = (
        Broker::builder()
            .persistence(true)
            .line("max_queued_messages 1000")
            .start(),
        testkit::temp_dir(),
    );
    // Only the consumer's session gets as far as packet id 50.
    let path = SlowPath::hanging_up_at(
        broker.port(),
        |it| it == [0x40, 2, 0, 50] && LOSES_ACK.swap(false, SeqCst),
        &[],
    );
    let node = lone_node(mqtt(&path.url()).version(Version::V311), &dir).await;
    let (client, exact) = (
        mqtt(&broker.url()).messaging(),
        // Marks would take packet ids, and wait in the session.
        (ConsumeOptions::default().exactly_once(true)).standbys_listen(false),
    );
    let (consumer, _) = count(node.clone(), exact.clone());
    until_subscribed(&node, &["in"]).await;
    LOSES_ACK.store(true, SeqCst);
    for _ in 0..100 {
        client.publish("in", "1").await.unwrap();
    }
    // The total can be complete before any message is acknowledged. One more follows those that come again.
    until(SOON, "no acknowledgement is lost", || path.hang_ups() == 1).await;
    client.publish("in", "1").await.unwrap();
    until_total(&node, "101").await;

    // The broker saves one message, and returns to that file after it has been counted.
    stop(consumer).await;
    client.publish("in", "1").await.unwrap();
    broker.terminate();
    broker.restart();
    let (mut consumer, _) = count(node.clone(), exact.clone());
    until_total(&node, "102").await;
    // A connection that finds no message waiting must still notice the older file later.
    let mut rounds = 0..10;
    let mut batches = loop {
        rounds.next().expect("the receipt is retired");
        stop(consumer).await;
        let batches;
        (consumer, batches) = count(node.clone(), exact.clone());
        let receipt = async || {
            node.get_str("_/consumer/test/receipt")
                .await
                .unwrap()
                .unwrap()
        };
        // The first one may get the last message again, if its acknowledgement was cut off.
        if wait_for_answer(SOON / 10, async || receipt().await.contains("retired")).await {
            break batches;
        }
    };
    assert!(!has_warned(&node, "older state"));
    broker.kill();
    broker.restart();
    assert!(within(SOON, batches.recv()).await.unwrap()[0].redelivered);
    assert!(has_warned(&node, "older state"));
}

#[tokio::test]
async fn a_service_answers_mosquitto_rr_after_a_refused_reply() {
    require_mosquitto!();
    require!(program_or_skip("mosquitto_rr"));
    let broker = Broker::builder()
        .acl("topic readwrite raft/#\ntopic readwrite in\ntopic readwrite out/#\n")
        .start();
    let dir = testkit::temp_dir();
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let (client, mut letters) = observe(&broker.url()).await;
    let (server, options) = (
        node.clone(),
        ConsumeOptions::default().dead_letter("out", 2),
    );
    tokio::spawn(async move {
        server
            .consume_with("test", ["in"], options, async |it, out| {
                out.reply(&it, it.text().to_uppercase()).await
            })
            .await
    });
    until_subscribed(&node, &["in"]).await;
    let properties = Properties {
        response_topic: Some("forbidden".to_owned()),
        ..Properties::default()
    };
    client
        .publish_with_properties("in", [0xff], PublishOptions::default(), properties)
        .await
        .unwrap();
    let letter = next_text(&mut letters).await;
    letter.assert_contains("refused \\\"forbidden");
    letter.assert_contains("\"payload_base64\":\"/w==\"");
    let words = format!(
        "-h 127.0.0.1 -p {} -q 1 -t in -e out/1 -m hello -W 30 -D publish correlation-data 7 -F %D:%p",
        broker.port()
    );
    let asking = tokio::task::spawn_blocking(move || {
        Command::new("mosquitto_rr").args(words.split(' ')).output()
    });
    assert_eq!(
        String::from_utf8_lossy(&asking.await.unwrap().unwrap().stdout),
        "7:HELLO\n"
    );
}
