//! What watches cost the broker, and what happens beyond their limit.

use std::time::Duration;

use mqtt::{Event, Qos};
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::{Action, KeyRange};
use raft_over_mqtt::testing::TestCluster;
use tokio::sync::mpsc;

use crate::common::watches::{follow, next};
use crate::common::{subscribe, within};

/// What a client watches comes to it once, however many of its watches hear it.
#[tokio::test(start_paused = true)]
async fn a_change_is_sent_once_to_each_client() {
    const CHANGES: usize = 10;
    const VALUE: usize = 20_000;
    let cluster = TestCluster::start(["gw-1"]).await;
    let client = cluster.client().await.kv();
    let (told, mut hears) = mpsc::unbounded_channel();
    for _ in 0..20 {
        follow(client.watch(KeyRange::Prefix("s/".into()), 1), &told);
    }
    let answers = ["raft/default/rpc/+/gw-1"];

    let (_publisher, mut events) = subscribe(cluster.url(), "counter", Qos::AtMostOnce, &answers);
    while !matches!(events.next().await, Some(Event::Connected { .. })) {}
    for n in 0..CHANGES {
        let put = cluster
            .node("gw-1")
            .put(format!("s/{n}"), vec![b'x'; VALUE])
            .await;
        put.expect("a write");
        for _ in 0..20 {
            next(&mut hears).await.expect("a change");
        }
    }
    // As long as an answer that was not confirmed would be sent again.
    let until = tokio::time::Instant::now() + Duration::from_secs(2);
    let mut bytes = 0;
    while let Ok(event) = tokio::time::timeout_at(until, events.next()).await {
        if let Some(Event::Message(message)) = event
            && message.topic.contains("/client-")
        {
            bytes += message.payload.len();
        }
    }
    let changes = CHANGES * VALUE;
    // A copy for each watch would make twenty times as much.
    let limit = changes * 5 / 4;
    assert!((changes..limit).contains(&bytes), "{bytes} bytes");
}

/// The watch that is one too many is told so, with the limit; the others hear what they watch.
#[tokio::test(start_paused = true)]
async fn one_watch_too_many_is_refused() {
    let cluster = TestCluster::start(["gw-1"]).await;
    let client = cluster.client().await.kv();
    let (told, mut hears) = mpsc::unbounded_channel();
    for n in 0..=256 {
        follow(
            client.watch(KeyRange::Key(format!("w/{n}").into()), 1),
            &told,
        );
    }
    let refusal = next(&mut hears).await;
    assert!(refusal.is_err_and(|why| why.to_string().contains("256")));
    for n in 0..=256 {
        let put = cluster.node("gw-1").put(format!("w/{n}"), "x").await;
        put.expect("a write");
    }
    for _ in 0..256 {
        next(&mut hears).await.expect("a change");
    }
}

/// A lock beyond the limit of watches is read instead, ever more rarely, but once in its TTL.
#[tokio::test(start_paused = true)]
async fn a_lock_that_cannot_be_watched_is_lost_within_its_ttl() {
    let ttl = Duration::from_secs(3);
    let cluster = TestCluster::start(["gw-1"]).await;
    let client = cluster.client().await.kv();
    let (told, mut hears) = mpsc::unbounded_channel();
    for n in 0..=256 {
        let key = KeyRange::Key(format!("w/{n}").into());
        follow(client.watch(key, 1), &told);
    }
    assert!(next(&mut hears).await.is_err(), "one too many");
    let session = Session::begin(&client, ttl).await.expect("a session");
    let held = session.lock("press").await.expect("it is free");
    // Pauses that doubled without that bound would end after 15 and 31 s.
    let kept = tokio::time::timeout(Duration::from_secs(16), held.lost()).await;
    assert!(kept.is_err(), "it is held");
    let remove = Action::Delete(KeyRange::Prefix("_/lock/press/".into()));
    let transaction = raft_over_mqtt::kv::Transaction {
        then: vec![remove],
        ..Default::default()
    };
    let removed = cluster.node("gw-1").kv().transact(transaction).await;
    removed.expect("a write");
    within(3 * ttl, held.lost()).await;
    assert!(session.is_alive());
}
