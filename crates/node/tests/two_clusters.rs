//! Two clusters of one name on two real brokers that are bridged later.

use std::time::Duration;

use raft_over_mqtt::{RaftNode, Status};
use testkit::{Broker, TempDir, wait_for_async};

use crate::common::{NAMES, SOON, mqtt, start_all, steady, voter, within};

/// A cluster of these, all of its nodes in this process.
async fn cluster(url: &str, names: [&str; 3], dir: &TempDir) -> Vec<RaftNode> {
    start_all(names, |name| {
        let node = steady(voter(mqtt(url), name, dir));
        node.cluster("plant-a").voters(names)
    })
    .await
}

async fn until(what: &str, nodes: &[RaftNode], condition: impl Fn(&[RaftNode]) -> bool) {
    let states = || nodes.iter().map(RaftNode::status).collect::<Vec<Status>>();
    // A node of the other cluster whose end was missed counts for 30 s.
    let came = wait_for_async(2 * SOON, || condition(nodes)).await;
    assert!(came, "{what} never came: {:#?}", states());
}

fn one_is_leader(nodes: &[RaftNode]) -> bool {
    nodes.iter().filter(|node| node.is_leader()).count() == 1
}

fn none_is_leader(nodes: &[RaftNode]) -> bool {
    !nodes.iter().any(RaftNode::is_leader)
}

fn all_report(nodes: &[RaftNode], text: &str) -> bool {
    let reports = |node: &RaftNode| node.status().trouble.unwrap_or_default().contains(text);
    nodes.iter().all(reports)
}

fn all_are_in_trouble(nodes: &[RaftNode]) -> bool {
    all_report(nodes, "with the same name and cluster key")
}

/// Each cluster has its leader until a bridge joins the brokers. Then every node of both says that
/// there is another cluster and none is the leader any more, and only one accepts writes; once one
/// of the two has been shut down, the other has its leader again.
#[tokio::test]
async fn a_bridge_between_two_clusters_is_noticed_on_both_sides() {
    let (here, there, dir) = (Broker::start(), Broker::start(), testkit::temp_dir());
    let ours = cluster(&here.url(), NAMES, &dir).await;
    let theirs = cluster(&there.url(), ["gw-4", "gw-5", "gw-6"], &dir).await;
    until("our leader", &ours, one_is_leader).await;
    until("their leader", &theirs, one_is_leader).await;

    let _bridge = Broker::builder().bridge(&here).bridge(&there).start();
    until("the end of our claims", &ours, none_is_leader).await;
    until("the end of their claims", &theirs, none_is_leader).await;
    until("our report", &ours, all_are_in_trouble).await;
    until("their report", &theirs, all_are_in_trouble).await;
    // The clusters are ranked only when their leaders meet, and an early election can change which of the two yields.
    let yields = |nodes: &[RaftNode]| all_report(nodes, "takes precedence");
    until("the ranking", &ours, |ours| yields(ours) != yields(&theirs)).await;
    let (first, value) =
        match tokio::join!(ours[0].put("door", "open"), theirs[0].put("door", "shut")) {
            (Ok(_), Err(raft_over_mqtt::Error::NotYet { .. })) => (&ours, "open"),
            (Err(raft_over_mqtt::Error::NotYet { .. }), Ok(_)) => (&theirs, "shut"),
            both => panic!("exactly one accepts writes: {both:?}"),
        };
    let door = first[1].get("door").await.expect("a read");
    assert_eq!(door, Some(value.into()), "two states");
    assert!(none_is_leader(&ours) && none_is_leader(&theirs));

    for node in theirs {
        node.shutdown().await.expect("a clean end");
    }
    until("our leader", &ours, one_is_leader).await;
    let at_ease = |nodes: &[RaftNode]| nodes.iter().all(|node| node.status().trouble.is_none());
    until("the end of the trouble", &ours, at_ease).await;
}

/// A voter's data directory was copied to a second machine and started there, where it reaches no node.
/// When the brokers are bridged the copy stops and says why; the original goes on.
#[tokio::test]
async fn a_copied_voter_stops_when_it_meets_its_original() {
    let (here, there, dir) = (Broker::start(), Broker::start(), testkit::temp_dir());
    let ours = cluster(&here.url(), NAMES, &dir).await;
    until("our leader", &ours, one_is_leader).await;
    ours[0].put("door", "open").await.expect("a write");
    let elsewhere = testkit::temp_dir();
    let copy = elsewhere.path().join("gw-3");
    std::fs::create_dir(&copy).expect("a directory");
    for file in std::fs::read_dir(dir.path().join("gw-3")).expect("a directory") {
        let file = file.expect("an entry");
        std::fs::copy(file.path(), copy.join(file.file_name())).expect("a copy");
    }
    let copied = steady(voter(mqtt(&there.url()), "gw-3", &elsewhere)).cluster("plant-a");
    let copied = copied.start().await.expect("the copy starts");
    // The original has to have known its leader for ten seconds, or neither goes on. No setting shortens that.
    let has_leader = || copied.status().leader.is_some();
    let reached = wait_for_async(Duration::from_secs(11), has_leader).await;
    assert!(!reached, "the copy reaches no node");

    let _bridge = Broker::builder().bridge(&here).bridge(&there).start();
    let stopped = within(SOON, copied.stopped()).await;
    let error = stopped.expect_err("with a reason");
    assert!(
        error
            .to_string()
            .contains("gw-3 has the same node id as this node"),
        "{error}"
    );
    let told = |nodes: &[RaftNode]| {
        let trouble = nodes[2].status().trouble.unwrap_or_default();
        trouble.contains("one data directory is a copy of the other")
    };
    until("the report of the original", &ours, told).await;
    ours[2]
        .put("door", "shut")
        .await
        .expect("a write by the original");
    until("our leader", &ours, one_is_leader).await;
}
