//! A unit test of failover, which needs no broker. Copy it into your `tests` folder, and enable the feature `testing` of
//! `raft-over-mqtt` in your `[dev-dependencies]`.
//!
//! `cargo test -p raft-over-mqtt --example failover_test`

use std::time::Duration;

use raft_over_mqtt::RaftNode;
use tokio::sync::mpsc::UnboundedSender;

/// The code under test: while its node leads, it keeps reporting that node's name.
pub fn spawn_poller(node: &RaftNode, reports: UnboundedSender<String>) {
    let name = node.name().to_owned();
    tokio::spawn(node.try_lead(async move |_| {
        while reports.send(name.clone()).is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        raft_over_mqtt::Result::Ok(())
    }));
}

#[tokio::test]
async fn the_work_moves_when_the_leader_is_cut_off() {
    let cluster = raft_over_mqtt::testing::TestCluster::start(["a", "b", "c"]).await;
    let (reports, mut polls) = tokio::sync::mpsc::unbounded_channel();
    for node in cluster.nodes() {
        spawn_poller(&node, reports.clone());
    }
    let first = polls.recv().await.unwrap();

    cluster.cut_off(&first);
    let moved = async { while polls.recv().await.unwrap() == first {} };
    tokio::time::timeout(Duration::from_secs(30), moved)
        .await
        .unwrap();
    assert!(!cluster.node(&first).is_leader());
}
