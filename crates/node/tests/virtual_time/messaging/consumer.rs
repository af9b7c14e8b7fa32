//! `RaftNode::consume`, one promise at a time.

use std::time::Duration;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{Output, PublishOptions};
use raft_over_mqtt::{ErrorKind, RaftNode};
use testkit::sized;
use tokio::sync::{mpsc, oneshot};

use super::cluster;
use crate::common::consumers::{forward, has_warned, next_text, observe, stop, until_subscribed};
use crate::common::{SOON, mqtt, until, within};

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

#[tokio::test(start_paused = true)]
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
    within(SOON, cluster.wait_until(|| !first.is_leader())).await;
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

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_the_last_node_finishes_the_running_handler() {
    let mut cluster = cluster(&["a"], Version::V5).await;
    let (client, mut out) = observe(cluster.url()).await;
    let ((calls, mut called), node) = (mpsc::unbounded_channel(), cluster.node("a"));
    forward_when_told(node.clone(), calls);
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    let call = within(SOON, called.recv()).await;
    let (stopped, ()) = tokio::join!(node.shutdown(), async {
        within(SOON, cluster.wait_until(|| !node.is_leader())).await;
        drop(call);
    });
    stopped.unwrap();
    assert_eq!(next_text(&mut out).await, "1");
    client.publish("in", "2").await.unwrap();
    forward(cluster.restart("a").await, &["in"]);
    assert_eq!(next_text(&mut out).await, "2");
}

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn a_dropped_filter_and_a_removed_consumer_collect_nothing() {
    let cluster = cluster(&["a"], Version::V5).await;
    let node = cluster.node("a");
    let (client, mut out) = observe(cluster.url()).await;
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

#[tokio::test(start_paused = true)]
async fn a_filter_is_dropped_even_if_a_new_cluster_takes_over_the_consumer() {
    let mut cluster = cluster(&["a"], Version::V5).await;
    let (client, mut out) = observe(cluster.url()).await;
    for filter in ["in/#", "in/+"] {
        let node = cluster.node("a");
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
        cluster.wipe_disk("a");
        cluster.restart("a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_loss_that_can_be_known_causes_a_warning() {
    for version in [Version::V5, Version::V311] {
        let mut cluster = cluster(&["a"], version).await;
        let node = cluster.node("a");
        let (client, mut out) = observe(cluster.url()).await;
        forward(node.clone(), &["in"]);
        until_subscribed(&node, &["in"]).await;
        client.publish("in", vec![0; 17 << 20]).await.unwrap();
        client.publish("in", "after").await.unwrap();
        assert_eq!(next_text(&mut out).await, "after");
        assert!(has_warned(&node, "bytes on \"in\": the limit is 16 MiB"));
        cluster.stop_broker().await;
        cluster.start_broker().await;
        until(SOON, "a warning", || {
            has_warned(&node, "has forgotten the session")
        })
        .await;
    }
}

/// With MQTT 3.1.1 this broker sends its whole backlog at once, ahead of the acknowledgements that the handler needs.
#[tokio::test(start_paused = true)]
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

/// The test stops polling the consumer, as a blocked thread would. The consumer's own connection stays up.
#[tokio::test(start_paused = true)]
async fn an_output_refuses_to_publish_once_the_lease_has_ended() {
    let mut cluster = cluster(&["a", "b"], Version::V5).await;
    let node = cluster.node("a");
    let (outputs, mut output) = mpsc::unbounded_channel::<Output>();
    let mut consuming = std::pin::pin!(node.consume("test", ["in"], async |_, out| {
        outputs.send(out).unwrap();
        std::future::pending::<raft_over_mqtt::Result<()>>().await
    }));
    let out = tokio::select! {
        ended = &mut consuming => panic!("{ended:?}"),
        out = async {
            until_subscribed(&node, &["in"]).await;
            node.messaging().publish("in", "1").await.unwrap();
            within(SOON, output.recv()).await.unwrap()
        } => out,
    };
    out.publish("out", "in time").await.unwrap();
    cluster.kill("b");
    until(SOON, "the end of the lease", || !node.is_leader()).await;
    out.publish("out", "late").await.unwrap_err();
}
