//! The status agrees with what the nodes do, and other clients of the broker need not see them.

use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{RaftNode, Result};
use tokio::time::{sleep, timeout};

use crate::common::{SOON, mqtt, until};

async fn start(names: &[&str], prefix: &'static str) -> TestCluster {
    TestCluster::start_with(names.to_vec(), move |url, name| {
        let metric = f64::from(name.as_bytes()[0]);
        Ok(RaftNode::elect(url, name)?.metric(metric).prefix(prefix))
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn the_status_promises_the_last_node_only_without_keys() {
    for has_keys in [false, true] {
        let mut cluster = start(&["a", "b", "c"], "raft").await;
        let last = cluster.node("c");
        until(SOON, "three voters", || last.status().voters.len() == 3).await;
        if has_keys {
            last.put("door", "open").await.unwrap();
        }
        sleep(SOON).await;
        let mut facts = last.cluster_facts().await.unwrap();
        facts.services = Some(Vec::new());
        // Each simulated machine reaches the broker on its own loopback address.
        for report in facts.nodes.iter_mut().flat_map(|it| &mut it.report) {
            report.local_brokers = 0;
        }
        let survival = facts.verdict(0).survival.unwrap();
        assert_eq!(survival.at_once, if has_keys { 1 } else { 2 }, "{survival}");
        cluster.kill("a");
        cluster.kill("b");
        assert_eq!(timeout(SOON, last.leadership()).await.is_err(), has_keys);
    }
}

#[tokio::test(start_paused = true)]
async fn the_best_node_says_why_it_does_not_lead() {
    let mut cluster = start(&["b"], "raft").await;
    let program = async |node: RaftNode| {
        let handler = async |_, _| Result::Ok(());
        let inner = node.clone();
        node.try_lead(async move |_| inner.consume("bridge", ["in"], handler).await)
            .await
    };
    cluster.spawn("b", program(cluster.node("b")));
    cluster.wait_for_consumer("bridge").await;
    let best = cluster.add("a").await;
    cluster.spawn("a", program(best.clone()));
    sleep(Duration::from_secs(30)).await;
    let health = best.health().await.unwrap();
    assert!(health.is_ok() && !best.is_leader(), "{health:?}");
    let advice = health.verdict.advice.unwrap().summary;
    assert!(advice.starts_with("a has a better metric") && advice.contains("lacks a consumer"));
    let lines = best.log_lines(0);
    assert!(
        lines
            .iter()
            .any(|it| it.level == "warn" && it.message.contains(&advice))
    );
}

#[tokio::test(start_paused = true)]
async fn a_prefix_with_a_dollar_hides_the_nodes_from_a_wildcard() {
    for (prefix, is_seen) in [("raft", true), ("$raft", false)] {
        let mut cluster = start(&["a", "b"], prefix).await;
        let logger = mqtt(cluster.url()).messaging();
        let mut all = logger.subscribe("#").await.unwrap();
        sleep(SOON).await;
        cluster.kill("a");
        timeout(SOON, cluster.node("b").leadership())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(timeout(SOON, all.next()).await.is_ok(), is_seen);
    }
}
