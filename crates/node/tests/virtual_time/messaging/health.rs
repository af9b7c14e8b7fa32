//! The verdict is ok only while every consumer can advance, and the lead moves to a node that can do better.

use std::future::pending;
use std::time::Duration;

use raft_over_mqtt::admin::Health;
use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, MessagingError};
use raft_over_mqtt::{Error, RaftNode, Result};
use testkit::Text;

use super::cluster;
use crate::common::consumers::{
    forward, has_warned, health_when, next_text, observe, stop, until_subscribed,
};
use crate::common::{SOON, until, within};
use crate::setup::voters;

async fn health_in_state(node: &RaftNode, state: &str) -> Health {
    health_when(node, |it| it.consumers.iter().any(|it| it.state == state)).await
}

#[tokio::test(start_paused = true)]
async fn a_consumer_runs_on_the_only_node_that_has_it_and_is_missed_without_one() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let (client, mut out) = observe(cluster.url()).await;
    for node in cluster.nodes() {
        tokio::spawn(node.try_lead(async |_| pending::<Result<()>>().await));
    }
    let first = cluster.leader().await;
    let standby = cluster.node(if first.name() == "a" { "b" } else { "a" });
    let consumer = forward(standby.clone(), &["in"]);
    until_subscribed(&standby, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    assert_eq!(next_text(&mut out).await, "1");
    let health = health_when(&first, |it| {
        it.is_ok() && it.consumers.iter().any(|it| it.handled == 1)
    })
    .await;
    assert_eq!(health.consumers[0].node.as_deref(), Some(standby.name()));
    assert!(health.consumers[0].idle_ms.is_some());

    stop(consumer).await;
    let health = health_in_state(&first, "missing").await;
    health
        .verdict
        .to_string()
        .assert_contains("degraded: the consumer test runs nowhere");
    first.remove_consumer("test").await.unwrap();
    health_when(&first, |it| it.is_ok() && it.consumers.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_handler_is_reported_and_may_still_finish() {
    let cluster = voters(&["a"], |node| node.stall_timeout(Duration::from_secs(2))).await;
    let (node, reply) = (cluster.node("a"), tokio::sync::Notify::new());
    let consuming = node.consume("test", ["in"], async |_, _| {
        reply.notified().await;
        Result::<()>::Ok(())
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        () = async {
            until_subscribed(&node, &["in"]).await;
            node.messaging().publish("in", "1").await.unwrap();
            let health = health_in_state(&node, "stuck").await;
            assert!(!health.is_ok() && !health.is_node_ok);
            until(SOON, "a warning", || has_warned(&node, "stuck in one message")).await;
            reply.notify_one();
            health_when(&node, |it| it.is_ok() && it.is_node_ok && it.consumers[0].handled == 1).await;
        } => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_passes_the_message_to_the_next_node() {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    let ((client, mut out), node) = (observe(cluster.url()).await, cluster.node("a"));
    let options = ConsumeOptions::default().timeout(Duration::from_millis(100));
    let consuming = node.consume_with("test", ["in"], options, async |_, _| pending().await);
    let (ended, ()) = tokio::join!(within(2 * SOON, consuming), async {
        until_subscribed(&node, &["in"]).await;
        client.publish("in", "1").await.unwrap();
    });
    assert!(
        matches!(
            ended,
            Err(Error::Messaging(MessagingError::HandlerTimedOut(_)))
        ),
        "{ended:?}"
    );
    forward(cluster.node("b"), &["in"]);
    assert_eq!(next_text(&mut out).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_message_that_is_too_large_counts_as_lost() {
    let cluster = cluster(&["a"], Version::V5).await;
    let node = cluster.node("a");
    forward(node.clone(), &["in"]);
    until_subscribed(&node, &["in"]).await;
    node.messaging()
        .publish("in", vec![0; 17 << 20])
        .await
        .unwrap();
    let health = health_when(&node, |it| it.consumers.iter().any(|it| it.lost > 0)).await;
    assert_eq!((health.is_ok(), health.consumers[0].lost), (false, 1));
}
