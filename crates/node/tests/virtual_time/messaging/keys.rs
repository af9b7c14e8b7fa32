//! The keys of a consumer that counts exactly once, beside other writers.

use std::time::Duration;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::kv::{KeyRange, Kv};
use raft_over_mqtt::messaging::ConsumeOptions;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{RaftNode, Result};
use testkit::wait_for_answer;
use tokio::time::Instant;

use super::cluster;
use crate::common::consumers::{send, until_subscribed};
use crate::common::{SOON, within};
use crate::setup::follower;

const ROUND_TRIP: Duration = Duration::from_millis(80);

/// Returns a distant pair, its leader and its follower.
async fn distant_pair() -> (TestCluster, RaftNode, RaftNode) {
    let cluster = cluster(&["a", "b"], Version::V5).await;
    for name in ["a", "b"] {
        cluster.link(name).set_round_trip(ROUND_TRIP);
    }
    let (leader, follower) = (cluster.leader().await, follower(&cluster).await);
    (cluster, leader, follower)
}

/// Handles one message until its commit succeeds, and returns the number of calls. The handler gets the number of its call.
async fn handle_one(node: &RaftNode, handler: impl AsyncFn(Kv, u32) -> Result<()>) -> u32 {
    let (options, mut calls) = (ConsumeOptions::default().exactly_once(true), 0);
    let consuming = node.consume_with("test", ["in"], options, async |_, out| {
        calls += 1;
        handler(out.kv(), calls).await?;
        out.kv().put("done", "").await.map(drop)
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        () = async {
            until_subscribed(node, &["in"]).await;
            node.messaging().publish("in", "").await.unwrap();
            assert!(wait_for_answer(SOON, async || node.get("done").await.unwrap().is_some()).await);
        } => {}
    }
    calls
}

async fn number(kv: &Kv, key: &str) -> i64 {
    let text = kv.get_str(key).await.unwrap();
    text.map_or(0, |it| it.parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn keys_for_each_device_cost_no_round_trip() {
    let (_cluster, node, _) = distant_pair().await;
    let (options, mut left) = (ConsumeOptions::default().exactly_once(true), 300);
    let (done, mut is_done) = tokio::sync::mpsc::unbounded_channel();
    let consuming = node.consume_batches("test", ["in"], options, async |batch, out| {
        let began = Instant::now();
        for message in &batch {
            let key = format!("device/{}", message.text());
            assert_eq!(out.kv().get(key.clone()).await?, None);
            assert_eq!(out.kv().add(key, 2).await?, 2);
        }
        assert!(began.elapsed() < ROUND_TRIP);
        left -= batch.len();
        if left == 0 {
            done.send(()).unwrap();
        }
        Result::<()>::Ok(())
    });
    tokio::select! {
        ended = consuming => panic!("{ended:?}"),
        _ = async {
            until_subscribed(&node, &["in"]).await;
            send(&node.messaging(), 0..300).await;
            within(SOON, is_done.recv()).await
        } => {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_writes_of_another_client_are_never_lost() {
    for way in ["get", "read", "list", "add", "add, then put"] {
        let (_cluster, node, other) = distant_pair().await;
        // The first write creates the key, and there are more conflicts than a commit checks all reads for.
        handle_one(&node, async |kv, call| {
            let old = match way {
                "get" => kv.get("total").await?.map(|it| it.value),
                "read" => kv.read("total").await?.value.map(|it| it.0),
                "list" => {
                    let mut list = kv.list(KeyRange::Prefix("t".into())).await?;
                    list.pairs.pop().map(|it| it.value)
                }
                _ => Some((kv.add("total", 100).await? - 100).to_string().into()),
            };
            let old: i64 = old.map_or(0, |it| str::from_utf8(&it).unwrap().parse().unwrap());
            if way != "add" {
                kv.put("total", (old + 100).to_string()).await?;
            }
            if call <= 4 {
                other.kv().add("total", 1).await?;
            }
            Ok(())
        })
        .await;
        assert_eq!(number(&node.kv(), "total").await, 104, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listed_key_that_another_client_deletes_does_not_return() {
    let (_cluster, node, other) = distant_pair().await;
    other.put("device/1", "new").await.unwrap();
    handle_one(&node, async |kv, _| {
        for pair in kv.list(KeyRange::Prefix("device/".into())).await?.pairs {
            other.delete(pair.key.clone()).await?;
            kv.put(pair.key, "seen").await?;
        }
        Ok(())
    })
    .await;
    assert_eq!(node.get("device/1").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_rests_on_a_stale_read_is_not_committed() {
    for is_sum in [false, true] {
        let (_cluster, node, other) = distant_pair().await;
        let calls = handle_one(&node, async |kv, call| {
            // The leader has this write in its log before the handler reads, but has not applied it yet.
            if call == 1 {
                let node = node.clone();
                tokio::spawn(async move { node.put("price", "7").await });
                tokio::time::sleep(ROUND_TRIP / 2).await;
            }
            let price = match is_sum {
                true => kv.add("price", 0).await?,
                false => number(&kv, "price").await,
            };
            assert_eq!(price, if call == 1 { 0 } else { 7 });
            kv.put("bill", price.to_string()).await.map(drop)
        })
        .await;
        assert_eq!((calls, number(&other.kv(), "bill").await), (2, 7));
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_always_changes_does_not_stop_a_handler_that_reads_it() {
    let (_cluster, node, other) = distant_pair().await;
    let calls = handle_one(&node, async |kv, _| {
        let written = other.kv().add("busy", 1).await?;
        assert_eq!(number(&kv, "busy").await, written);
        other.kv().add("busy", 1).await.map(drop)
    })
    .await;
    assert_eq!(calls, 4);
}

#[tokio::test(start_paused = true)]
async fn one_message_may_read_more_keys_than_a_commit_can_check() {
    let (_cluster, node, _) = distant_pair().await;
    let calls = handle_one(&node, async |kv, _| {
        for device in 0..200 {
            kv.get(format!("device/{device}")).await?;
        }
        Ok(())
    })
    .await;
    assert_eq!(calls, 1);
}
