//! The options of a consumer, and the Last Will and properties of a client.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use raft_over_mqtt::messaging::{ConsumeOptions, LastWill, Message, Properties, PublishOptions};
use raft_over_mqtt::{Error, ErrorKind, RaftNode, Result, Version};
use serde_json::Value;
use testkit::{
    Broker, Cable, SlowPath, Text, program_or_skip, require, require_mosquitto, wait_for_answer,
};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::client::next_text;
use super::consumer::{cluster, has_warned, lone_node, observe, stop, until_subscribed};
use super::faults::send;
use crate::common::{SOON, mqtt, within};

/// Reports each batch, fails on `poison`, and otherwise adds its length to the key `total`.
fn count(
    node: RaftNode,
    options: ConsumeOptions,
) -> (
    JoinHandle<Result<()>>,
    mpsc::UnboundedReceiver<Vec<Message>>,
) {
    let (batches, received) = mpsc::unbounded_channel();
    let task = tokio::spawn(async move {
        node.consume_batches("test", ["in"], options, async move |batch, out| {
            let sum = out.kv().add("total", batch.len() as i64).await?;
            assert_eq!(out.kv().get_str("total").await?, Some(sum.to_string()));
            let _ = batches.send(batch.clone());
            match batch.iter().any(|it| it.payload == "poison") {
                true => Err(Error::Refused("cannot parse".to_owned())),
                false => Ok(()),
            }
        })
        .await
    });
    (task, received)
}

async fn until_total(node: &RaftNode, total: &str) {
    let has_come = wait_for_answer(SOON, async || {
        node.get_str("total").await.ok().flatten().as_deref() == Some(total)
    });
    assert!(
        has_come.await,
        "{:?}\n{:#?}",
        node.get_str("total").await,
        node.log_lines(0)
    );
}

#[tokio::test]
async fn a_bad_message_in_a_batch_becomes_a_dead_letter_and_its_writes_are_discarded() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = lone_node(mqtt(&broker.url()), &dir).await;
    let (client, mut letters) = observe(&broker.url()).await;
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

#[tokio::test]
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
        ConsumeOptions::default().exactly_once(true),
    );
    let (consumer, _) = count(node.clone(), exact.clone());
    until_subscribed(&node, &["in"]).await;
    LOSES_ACK.store(true, SeqCst);
    for _ in 0..100 {
        client.publish("in", "1").await.unwrap();
    }
    until_total(&node, "100").await;
    assert_eq!(path.hang_ups(), 1);

    // The broker saves one message, and returns to that file after it has been counted.
    stop(consumer).await;
    client.publish("in", "1").await.unwrap();
    broker.terminate();
    broker.restart();
    let (_, mut batches) = count(node.clone(), exact);
    until_total(&node, "101").await;
    assert!(!has_warned(&node, "older state"));
    broker.kill();
    broker.restart();
    assert_eq!(within(SOON, batches.recv()).await.unwrap().len(), 1);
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

#[tokio::test]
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

#[tokio::test]
async fn a_client_has_a_will_and_properties() {
    let broker = Broker::start();
    let (cable, (_observer, mut out)) =
        (Cable::to(broker.port()).await, observe(&broker.url()).await);
    let (client, options) = (mqtt(&cable.url()).messaging(), PublishOptions::default());
    client
        .set_will(LastWill::new("out", "gone", options).birth("here"))
        .await
        .unwrap();
    assert_eq!(next_text(&mut out).await, "here");
    cable.disconnect();
    assert_eq!(next_text(&mut out).await, "gone");
    cable.mend();
    assert_eq!(next_text(&mut out).await, "here");

    let sent = Properties {
        response_topic: Some("replies".to_owned()),
        correlation_data: Some("7".into()),
        expiry_seconds: Some(600),
        content_type: Some("text/plain".to_owned()),
        user_properties: ["1", "2"]
            .map(|it| ("tag".to_owned(), it.to_owned()))
            .into(),
    };
    client
        .publish_with_properties("out", "", options, sent.clone())
        .await
        .unwrap();
    let mut received = within(SOON, out.next()).await.unwrap().properties;
    assert!(received.expiry_seconds.replace(600) > Some(500));
    assert_eq!(received, sent);
    client.close().await;
    assert_eq!(next_text(&mut out).await, "gone");
}

#[tokio::test]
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

#[tokio::test]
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
