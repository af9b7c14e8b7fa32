//! A consumer gets past limits, outages and expired messages.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{
    ConsumeOptions, Message, Messaging, Output, Properties, PublishOptions,
};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode, Result};
use serde_json::{Value, json};
use testkit::Text;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep};

use super::cluster;
use crate::common::consumers::{
    count, has_warned, health_when, next_text, observe, send, until_subscribed, until_total,
};
use crate::common::{SOON, within};
use crate::setup::follower;

const SECOND: Duration = Duration::from_secs(1);

/// Starts a consumer, and returns the batches on which its handler has succeeded.
async fn start<F: Future<Output = Result<()>> + Send>(
    node: &RaftNode,
    options: ConsumeOptions,
    handler: impl Fn(Vec<Message>, Output) -> F + Send + Sync + 'static,
) -> UnboundedReceiver<Vec<Message>> {
    let ((batches, received), consumer) = (unbounded_channel(), node.clone());
    tokio::spawn(async move {
        let handler = async move |batch: Vec<Message>, out| {
            handler(batch.clone(), out).await?;
            let _ = batches.send(batch);
            Result::<()>::Ok(())
        };
        consumer
            .consume_batches("test", ["in"], options, handler)
            .await
            .unwrap();
    });
    until_subscribed(node, &["in"]).await;
    received
}

async fn expect_numbers(batches: &mut UnboundedReceiver<Vec<Message>>, total: usize) {
    let mut numbers = Vec::new();
    while numbers.len() < total {
        let batch = within(SOON, batches.recv()).await.unwrap();
        numbers.extend(batch.iter().map(|it| it.text().parse::<usize>().unwrap()));
    }
    assert_eq!(numbers, Vec::from_iter(0..total));
}

async fn publish(client: &Messaging, payload: &str, properties: Properties) {
    let published =
        client.publish_with_properties("in", payload, PublishOptions::default(), properties);
    published.await.unwrap();
}

fn expiring(seconds: u32) -> Properties {
    Properties {
        expiry_seconds: Some(seconds),
        ..Properties::default()
    }
}

async fn lone() -> (TestCluster, RaftNode) {
    let cluster = cluster(&["a"], Version::V5).await;
    let node = cluster.node("a");
    (cluster, node)
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_too_many_keys_or_bytes_is_split() {
    for bytes in [1, 2_000] {
        let (_cluster, node) = lone().await;
        let options = ConsumeOptions::default()
            .batch(300)
            .batch_wait(SECOND)
            .exactly_once(true);
        start(&node, options, move |batch, out| async move {
            for message in &batch {
                out.kv()
                    .put(message.payload.clone(), vec![0; bytes])
                    .await?;
            }
            out.kv().add("total", batch.len() as i64).await.map(drop)
        })
        .await;
        send(&node.messaging(), 0..300).await;
        until_total(&node, "300").await;
        assert!(!has_warned(&node, "failed"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_takes_too_long_is_split() {
    let (_cluster, node) = lone().await;
    let options = ConsumeOptions::default().batch_wait(SECOND).timeout(SECOND);
    let mut batches = start(&node, options, |batch, _| async move {
        sleep(SECOND / 30 * batch.len() as u32).await;
        Ok(())
    })
    .await;
    send(&node.messaging(), 0..100).await;
    expect_numbers(&mut batches, 100).await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_quorum_does_not_count_towards_the_timeout() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let node = cluster.leader().await;
    let options = ConsumeOptions::default().timeout(SECOND / 10);
    let mut batches = start(&node, options, |_, out| async move {
        out.kv().add("total", 1).await.map(drop)
    })
    .await;
    for name in ["a", "b"] {
        cluster.link(name).set_round_trip(SECOND / 5);
    }
    send(&node.messaging(), 0..1).await;
    expect_numbers(&mut batches, 1).await;
    until_total(&node, "1").await;
}

#[tokio::test(start_paused = true)]
async fn not_now_repeats_the_messages_in_order_without_an_attempt_and_is_shown() {
    let (cluster, node) = lone().await;
    let ((client, _letters), is_down) = (
        observe(cluster.url()).await,
        Arc::new(AtomicBool::new(true)),
    );
    let (options, database) = (
        ConsumeOptions::default().batch(1).dead_letter("out", 1),
        Arc::clone(&is_down),
    );
    let mut batches = start(&node, options, move |_, out| {
        let result = match database.load(SeqCst) {
            true => Err(out.not_now("the database is down")),
            false => Ok(()),
        };
        async { result }
    })
    .await;
    send(&client, 0..5).await;
    let health = health_when(&node, |it| it.consumers[0].state == "waiting").await;
    assert!(health.is_ok(), "{health:?}");
    let health = health_when(&node, |it| !it.is_ok()).await;
    let status = &health.consumers[0];
    assert!(
        health.is_node_ok && status.wait_ms >= Some(10_000),
        "{health:?}"
    );
    assert_eq!(status.wait_cause.as_deref(), Some("the database is down"));
    health
        .verdict
        .to_string()
        .assert_contains("the database is down");
    is_down.store(false, SeqCst);
    expect_numbers(&mut batches, 5).await;
    let health = health_when(&node, |it| it.is_ok()).await;
    assert_eq!(
        (
            health.consumers[0].dead_letters,
            health.consumers[0].wait_ms
        ),
        (0, None)
    );
}

#[tokio::test(start_paused = true)]
async fn an_expired_message_is_skipped_and_a_handler_sees_the_wait() {
    let (_cluster, node) = lone().await;
    let client = node.messaging();
    let mut batches = start(&node, ConsumeOptions::default(), |batch, _| async move {
        sleep(5 * SECOND * u32::from(batch[0].payload == "slow")).await;
        Ok(())
    })
    .await;
    client.publish("in", "slow").await.unwrap();
    sleep(SECOND / 2).await;
    for (payload, seconds) in [("late", 2), ("first", 60), ("late", 2), ("second", 60)] {
        publish(&client, payload, expiring(seconds)).await;
    }
    within(SOON, batches.recv()).await;
    let batch = within(SOON, batches.recv()).await.unwrap();
    let seen = batch
        .iter()
        .map(|it| (it.text(), it.waited.as_secs(), it.properties.expiry_seconds));
    assert_eq!(
        Vec::from_iter(seen),
        [
            ("first".into(), 4, Some(56)),
            ("second".into(), 4, Some(56))
        ]
    );
    let health = health_when(&node, |it| it.consumers[0].handled == 3).await;
    assert_eq!((health.is_ok(), health.consumers[0].expired), (true, 2));
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_to_fill_unless_it_is_full_or_would_expire() {
    let (_cluster, node) = lone().await;
    let options = ConsumeOptions::default().batch(3).batch_wait(10 * SECOND);
    let (client, mut batches) = (
        node.messaging(),
        start(&node, options, |_, _| async { Ok(()) }).await,
    );
    for (messages, expiry, seconds) in [(2, 100, 10), (3, 100, 2), (1, 6, 3)] {
        let started = Instant::now();
        for number in 0..messages {
            sleep(SECOND * u32::from(number > 0)).await;
            publish(&client, "1", expiring(expiry)).await;
        }
        let batch = within(2 * SOON, batches.recv()).await.unwrap();
        assert_eq!(
            (batch.len(), started.elapsed().as_secs()),
            (messages, seconds)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_has_the_properties_and_is_counted_across_restarts() {
    let (mut cluster, node) = lone().await;
    let (client, mut letters) = observe(cluster.url()).await;
    let options = ConsumeOptions::default().dead_letter("out", 1);
    count(node.clone(), options.clone());
    until_subscribed(&node, &["in"]).await;
    let properties = Properties {
        response_topic: Some("answers".to_owned()),
        correlation_data: Some("abc".into()),
        user_properties: vec![("device".to_owned(), "pump".to_owned())],
        ..Properties::default()
    };
    publish(&client, "poison", properties).await;
    let letter: Value = serde_json::from_str(&next_text(&mut letters).await).unwrap();
    assert_eq!(
        letter["properties"],
        json!({ "response_topic": "answers", "correlation_data_base64": "YWJj", "user_properties": [["device", "pump"]] })
    );
    node.shutdown().await.unwrap();
    let node = cluster.restart("a").await;
    count(node.clone(), options);
    health_when(&node, |it| {
        it.is_ok() && it.consumers.iter().any(|it| it.dead_letters == 1)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failures_in_a_row_do_not_change_the_verdict_of_a_lone_node() {
    // Seven attempts take longer than the stall timeout.
    for attempts in [1, 7] {
        let (_cluster, node) = lone().await;
        let options = ConsumeOptions::default().batch(1);
        count(node.clone(), options.dead_letter("out", attempts));
        until_subscribed(&node, &["in"]).await;
        for letters in 1..=3 {
            node.messaging().publish("in", "poison").await.unwrap();
            health_when(&node, |it| it.consumers[0].dead_letters == letters).await;
        }
        sleep(SECOND).await;
        let health = node.health().await.unwrap();
        assert!(health.is_ok(), "{health:?}");
        assert!(!has_warned(&node, "lately"));
    }
}

#[tokio::test(start_paused = true)]
async fn another_node_tries_after_two_dead_letters_in_a_row() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let (first, second) = (cluster.leader().await, follower(&cluster).await);
    let options = ConsumeOptions::default().batch(1).dead_letter("out", 1);
    start(&first, options.clone(), |_, _| async {
        Err(Error::Refused("the disk is full".to_owned()))
    })
    .await;
    let mut batches = start(&second, options, |_, _| async { Ok(()) }).await;
    send(&first.messaging(), 0..2).await;
    drop(within(SOON, second.leadership()).await);
    assert!(has_warned(
        &first,
        "in a row; the fault may be in this node"
    ));
    assert!(has_warned(&first, "(1 byte, "));
    send(&first.messaging(), 0..1).await;
    expect_numbers(&mut batches, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_consumer_can_collect_a_dead_letter_that_escaping_has_enlarged() {
    let (cluster, node) = lone().await;
    let mut letters = start(&node, ConsumeOptions::default(), |_, _| async { Ok(()) }).await;
    let (consumer, options) = (node.clone(), ConsumeOptions::default().dead_letter("in", 1));
    tokio::spawn(async move {
        let handler = async |_, _| Err(Error::Refused("cannot parse".to_owned()));
        consumer
            .consume_with("parser", ["raw"], options, handler)
            .await
    });
    cluster.wait_for_consumer("parser").await;
    let payload = vec![0; 3_000_000];
    node.messaging().publish("raw", payload).await.unwrap();
    let batch = within(SOON, letters.recv()).await.unwrap();
    let letter: Value = serde_json::from_slice(&batch[0].payload).unwrap();
    assert_eq!(letter["shortened"], true);
    assert_eq!(letter["payload_bytes"], 3_000_000);
}

#[tokio::test(start_paused = true)]
async fn a_loss_may_be_an_expiry_and_is_not_blamed_on_a_wait() {
    let (_cluster, node) = lone().await;
    start(&node, ConsumeOptions::default(), |_, out| async move {
        Err(out.not_now("the database is down"))
    })
    .await;
    let client = node.messaging();
    client.publish("in", vec![0; 17 << 20]).await.unwrap();
    send(&client, 0..1).await;
    let health = health_when(&node, |it| it.consumers[0].state == "waiting").await;
    let verdict = health.verdict.to_string();
    verdict.assert_contains("lost messages in the last ten minutes, or they have expired");
    assert!(!verdict.contains("database"), "{verdict}");
}

#[tokio::test(start_paused = true)]
async fn two_consumers_do_not_pass_a_dead_letter_back_and_forth() {
    let (_cluster, node) = lone().await;
    for name in ["one", "two"] {
        let (node, options) = (
            node.clone(),
            ConsumeOptions::default().dead_letter(format!("site/{name}"), 1),
        );
        let handler = async |_, _| Err(Error::Refused("cannot parse".to_owned()));
        tokio::spawn(async move { node.consume_with(name, ["site/#"], options, handler).await });
    }
    health_when(&node, |it| it.is_ok() && it.consumers.len() == 2).await;
    node.messaging().publish("site/hall", "n/a").await.unwrap();
    let health = health_when(&node, |it| it.consumers.iter().all(|it| it.lost == 1)).await;
    assert!(
        health.consumers.iter().all(|it| it.dead_letters == 2),
        "{health:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn crashes_count_as_attempts_beside_and_among_retained_messages() {
    let (mut cluster, _) = lone().await;
    let (client, mut letters) = observe(cluster.url()).await;
    let retain = PublishOptions::default().retain(true);
    for (topic, payload) in [
        ("in/1", "good"),
        ("in/2", "crash"),
        ("in/3", "good"),
        ("in/4", "crash"),
    ] {
        client.publish_with(topic, payload, retain).await.unwrap();
    }
    cluster.kill("a");
    for turn in 0.. {
        assert!(turn < 60, "it keeps crashing");
        let (node, (report, mut reports)) = (cluster.restart("a").await, unbounded_channel());
        let options = ConsumeOptions::default()
            .retained(true)
            .dead_letter("out", 2);
        cluster.spawn("a", async move {
            let handler = async move |batch: Vec<Message>, _| {
                let crashes = batch.iter().any(|it| it.payload == "crash");
                if crashes || batch.iter().any(|it| it.payload == "last") {
                    let _ = report.send(crashes);
                    pending::<()>().await;
                }
                Result::<()>::Ok(())
            };
            node.consume_batches("test", ["in/+"], options, handler)
                .await
                .unwrap();
        });
        let crashes = within(SOON, reports.recv()).await.unwrap();
        if turn == 0 {
            client.publish("in/5", "crash").await.unwrap();
            client.publish("in/6", "last").await.unwrap();
        }
        if !crashes {
            break;
        }
        cluster.kill("a");
    }
    let mut topics = std::collections::BTreeSet::new();
    while !topics.contains("in/5") {
        let letter: Value = serde_json::from_str(&next_text(&mut letters).await).unwrap();
        topics.insert(letter["topic"].as_str().unwrap().to_owned());
    }
    assert_eq!(Vec::from_iter(topics), ["in/2", "in/4", "in/5"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_reconnected_checks_its_other_connections() {
    let (cluster, node) = lone().await;
    let mut batches = start(&node, ConsumeOptions::default(), |_, _| async { Ok(()) }).await;
    let (client, _) = observe(cluster.url()).await;
    let mut subscription = node.messaging().subscribe("in").await.unwrap();
    cluster.link("a").go_silent();
    send(&client, 0..1).await;
    within(15 * SECOND, batches.recv()).await.unwrap();
    sleep(SECOND).await;
    send(&client, 1..2).await;
    assert_eq!(within(SECOND, next_text(&mut subscription)).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_calls_the_handler_within_six_round_trips() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let (client, _) = observe(cluster.url()).await;
    let retain = PublishOptions::default().retain(true);
    client.publish_with("in", "state", retain).await.unwrap();
    let (first, second) = (cluster.leader().await, follower(&cluster).await);
    let options = ConsumeOptions::default().exactly_once(true).retained(true);
    let options = options.dead_letter("dead", 3).availability("online");
    let mut batches = [&first, &second].map(|it| count(it.clone(), options.clone()).1);
    until_total(&first, "1").await;
    until_subscribed(&first, &["in"]).await;
    for name in ["a", "b"] {
        cluster.link(name).set_round_trip(SECOND / 5);
    }
    let (transferred, ()) = tokio::join!(first.admin().transfer(Some(second.name())), async {
        drop(within(SOON, second.leadership()).await);
        within(6 * SECOND / 5, batches[1].recv()).await.unwrap();
    });
    transferred.unwrap();
}
