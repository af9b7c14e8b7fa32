//! The options of a consumer.

use std::time::Duration;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, PublishOptions};
use raft_over_mqtt::{ErrorKind, Result};
use serde_json::Value;
use testkit::Text;

use super::cluster;
use crate::common::consumers::{
    count, next_text, observe, send, stop, until_subscribed, until_total,
};
use crate::common::{SOON, within};
use crate::setup::follower;

#[tokio::test(start_paused = true)]
async fn a_bad_message_in_a_batch_becomes_a_dead_letter_and_its_writes_are_discarded() {
    let cluster = cluster(&["a"], Version::V5).await;
    let node = cluster.node("a");
    let (client, mut letters) = observe(cluster.url()).await;
    let options = ConsumeOptions::default()
        .batch(30)
        .exactly_once(true)
        .dead_letter("out", 3);
    let (consumer, _) = count(node.clone(), options.clone());
    until_subscribed(&node, &["in"]).await;
    stop(consumer).await;
    send(&client, 0..40).await;
    client.publish("in", "poison").await.unwrap();
    send(&client, 40..50).await;
    let (_, mut batches) = count(node.clone(), options);
    let letter: Value = serde_json::from_str(&next_text(&mut letters).await).unwrap();
    assert_eq!(
        letter,
        serde_json::json!({ "topic": "in", "payload": "poison", "cause": "cannot parse", "attempts": 3, "consumer": "test", "node": "a" })
    );
    until_total(&node, "50").await;
    let batches = Vec::from_iter(std::iter::from_fn(|| batches.try_recv().ok()));
    assert_eq!(batches.iter().map(Vec::len).max(), Some(30));
    assert_eq!(
        batches
            .iter()
            .filter(|it| it.len() == 1 && it[0].payload == "poison")
            .count(),
        3
    );
}

#[tokio::test(start_paused = true)]
async fn attempts_count_across_nodes() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let (client, mut letters) = observe(cluster.url()).await;
    let options = ConsumeOptions::default().dead_letter("out", 4);
    let (first, mut on_a) = count(cluster.node("a"), options.clone());
    until_subscribed(&cluster.node("a"), &["in"]).await;
    client.publish("in", "poison").await.unwrap();
    for _ in 0..2 {
        within(SOON, on_a.recv()).await.unwrap();
    }
    stop(first).await;
    let (_, on_b) = count(cluster.node("b"), options);
    next_text(&mut letters)
        .await
        .assert_contains("\"attempts\":4");
    assert_eq!(on_a.len() + on_b.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn each_leader_begins_with_the_retained_state_and_keeps_the_availability_topic() {
    let mut cluster = cluster(&["a"], Version::V5).await;
    let (client, mut availability) = observe(cluster.url()).await;
    let retain = PublishOptions::default().retain(true);
    client.publish_with("in", "0", retain).await.unwrap();
    let options = ConsumeOptions::default()
        .batch(1)
        .retained(true)
        .retain_as_published(true)
        .availability("out");
    for (state, update) in [("0", "1"), ("1", "2")] {
        let (_, mut batches) = count(cluster.restart("a").await, options.clone());
        assert_eq!(next_text(&mut availability).await, "online");
        let mut expect = async |text: &str, retained| {
            let message = within(SOON, batches.recv()).await.unwrap().remove(0);
            assert_eq!((&*message.text(), message.retained), (text, retained));
        };
        expect(state, true).await;
        if state == "1" {
            expect("backlog", false).await;
        }
        client.publish_with("in", update, retain).await.unwrap();
        expect(update, true).await;
        match state {
            "0" => cluster.node("a").shutdown().await.unwrap(),
            _ => cluster.kill("a"),
        }
        assert_eq!(next_text(&mut availability).await, "offline");
        client.publish("in", "backlog").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_options_are_refused() {
    let cluster = cluster(&["a"], Version::V5).await;
    let options = ConsumeOptions::default;
    for invalid in [
        options().batch(0),
        options().batch(1_001).exactly_once(true),
        options().dead_letter("dead/#", 1),
        options().dead_letter("dead", 0),
        options().availability(""),
    ] {
        let error = within(SOON, count(cluster.node("a"), invalid).0)
            .await
            .unwrap()
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_runs_the_handler_again_and_uses_no_attempt() {
    let cluster = cluster(&["a"], Version::V5).await;
    let (node, options) = (
        cluster.node("a"),
        ConsumeOptions::default()
            .exactly_once(true)
            .dead_letter("out", 1),
    );
    let mut rivals = 3;
    let consuming = node.consume_with("test", ["in"], options, async |message, out| {
        assert!(rivals == 3 || message.redelivered, "a repeat is marked");
        let old = out.kv().get("total").await?.map(|it| it.value);
        out.kv()
            .compare_and_swap("total", old, Some(format!("{rivals} rivals").into()))
            .await?;
        if rivals > 0 {
            rivals -= 1;
            node.put("total", "other").await?;
        }
        Result::<()>::Ok(())
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        () = async {
            until_subscribed(&node, &["in"]).await;
            node.messaging().publish("in", "1").await.unwrap();
            until_total(&node, "0 rivals").await;
        } => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_committed_message_is_skipped_if_its_acknowledgement_was_lost() {
    let cluster = cluster(&["a"], Version::V5).await;
    let (node, link) = (cluster.node("a"), cluster.link("a"));
    let (client, _) = observe(cluster.url()).await;
    link.set_round_trip(Duration::from_millis(100));
    let (_, mut batches) = count(node.clone(), ConsumeOptions::default().exactly_once(true));
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    // A lone node commits without the broker, so the acknowledgement is still on its way.
    until_total(&node, "1").await;
    link.reset();
    client.publish("in", "2").await.unwrap();
    for expected in ["1", "2"] {
        let batch = within(SOON, batches.recv()).await.unwrap();
        assert_eq!(Vec::from_iter(batch.iter().map(|it| it.text())), [expected]);
    }
    until_total(&node, "2").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leads_again_begins_with_the_retained_state_again() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let (client, _) = observe(cluster.url()).await;
    let retain = PublishOptions::default().retain(true);
    client.publish_with("in", "state", retain).await.unwrap();
    let options = ConsumeOptions::default().retained(true);
    let (first, second) = (cluster.leader().await, follower(&cluster).await);
    let mut batches = [&first, &second].map(|it| count(it.clone(), options.clone()).1);
    for (turn, next) in [&second, &first, &second].into_iter().enumerate() {
        let batch = within(SOON, batches[turn % 2].recv()).await.unwrap();
        assert_eq!((&*batch[0].text(), batch[0].retained), ("state", true));
        until_total(&first, &(turn + 1).to_string()).await;
        first.admin().transfer(Some(next.name())).await.unwrap();
    }
}
