//! `TestCluster` on the real clock: each fault has the effect that its documentation promises.

use std::time::Instant;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode};
use tokio::sync::mpsc;

use crate::common::{SOON, within};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[tokio::test]
async fn work_moves_when_the_leader_is_cut_off() {
    let _turn = testkit::Turn::timed();
    let began = Instant::now();
    let cluster = TestCluster::start(NAMES).await;
    let formed = began.elapsed();
    let (started, mut workers) = mpsc::unbounded_channel();
    for node in cluster.nodes() {
        let (name, started) = (node.name().to_owned(), started.clone());
        tokio::spawn(node.lead(async move |_| {
            started.send(name.clone()).expect("the test listens");
            std::future::pending::<()>().await
        }));
    }
    let first = within(SOON, workers.recv()).await.expect("a worker");
    cluster.cut_off(&first);
    while within(SOON, workers.recv()).await.expect("a worker") == first {}
    assert!(!cluster.node(&first).is_leader());
    drop(cluster);
    println!("formed in {formed:?}, {:?} in all", began.elapsed());
}

#[tokio::test]
async fn a_node_that_is_cut_off_departs_and_catches_up_when_it_is_reconnected() {
    let cluster = TestCluster::start(NAMES).await;
    let (a, c) = (cluster.node("a"), cluster.node("c"));
    let online = || a.presence_manager().active_nodes_count();
    cluster.wait_until(|| online() == 3).await;
    cluster.cut_off("c");
    cluster.wait_until(|| online() == 2).await;
    a.put("door", "open").await.expect("two are a majority");
    assert_eq!(c.get_stale("door").await.expect("it runs").value, None);

    cluster.reconnect("c");
    cluster.wait_until(|| online() == 3).await;
    assert_eq!(c.get("door").await.expect("a leader"), Some("open".into()));
}

#[tokio::test]
async fn a_killed_node_ends_for_its_handles_and_restarts_with_its_data() {
    let mut cluster = TestCluster::start(NAMES).await;
    let leader = cluster.leader().await;
    leader.put("door", "open").await.expect("a leader");
    let work = tokio::spawn(leader.lead(async |_| std::future::pending::<()>().await));
    let mut changes = leader.presence_manager().changes();

    for name in NAMES {
        cluster.kill(name);
    }
    assert!(cluster.nodes().is_empty() && !leader.is_leader());
    assert!(within(SOON, work).await.expect("no panic").is_err());
    assert!(matches!(leader.get("door").await, Err(Error::Closed)));
    while within(SOON, changes.next()).await.is_some() {}

    cluster.restart("a").await;
    let b = cluster.restart("b").await;
    assert_eq!(b.get("door").await.expect("a leader"), Some("open".into()));
}

#[tokio::test]
async fn nodes_and_clients_outlast_a_stopped_broker() {
    let mut cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    kv.put("door", "open").await.expect("a leader");
    cluster.stop_broker().await;
    let is_idle = |node: &RaftNode| !node.is_leader() && !node.status().connected;
    cluster
        .wait_until(|| cluster.nodes().iter().all(is_idle))
        .await;

    cluster.start_broker().await;
    cluster.leader().await;
    assert!(kv.get("door").await.expect("a leader").is_some());
}

#[tokio::test]
#[should_panic(expected = "there is no node \"z\"")]
async fn an_unknown_name_fails_the_test() {
    TestCluster::start(["a", "b"]).await.cut_off("z");
}

#[tokio::test]
async fn the_survivor_of_a_pair_that_only_elects_takes_over() {
    let mut cluster =
        TestCluster::start_with(["a", "b"], |url, name| RaftNode::elect(url, name)).await;
    let first = cluster.leader().await;
    cluster.kill(first.name());
    assert_ne!(cluster.leader().await.name(), first.name());
}
