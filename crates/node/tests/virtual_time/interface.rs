//! A node's settings, log and streams.

use std::future::ready;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::StreamExt;
use raft_over_mqtt::kv::KeyRange;
use raft_over_mqtt::presence::{AgreedMembers, PresenceChange, PresenceEvent, PresenceRole};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Client, Error, RaftNode};
use testkit::{TempDir, Text};

use crate::common::{SOON, mqtt, until, until_status, voter, within};
use crate::setup::broker;

/// At its first start a cluster says which voters it waits for, to a node's owner and to a client.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_not_formed_names_the_missing_voters() {
    let mut cluster = TestCluster::new(["gw-1", "gw-2"], |url, name| {
        Ok(RaftNode::initialize(mqtt(url), name).cluster("plant-a"))
    });
    let node = cluster.restart("gw-1").await;
    until_status(SOON, &node, |status| {
        status.connected && !status.missing_voters.is_empty()
    })
    .await;
    let client = Client::connect(mqtt(cluster.url()), "raft", "plant-a", None, SOON).await;
    let client = client.expect("a client");
    for waited in [
        node.wait_for_leader(Duration::from_millis(1)).await,
        client.wait_for_leader(Duration::from_secs(1)).await,
    ] {
        let Err(Error::NotFormed { missing, .. }) = waited else {
            panic!("{waited:?}");
        };
        assert_eq!(missing, ["gw-2"]);
    }
    cluster.restart("gw-2").await;
    let leader = node.wait_for_leader(SOON).await.expect("both are there");
    assert!(["gw-1", "gw-2"].contains(&leader.as_str()));
    assert_eq!(
        client.wait_for_leader(SOON).await.expect("it leads"),
        leader
    );
    assert!(
        client
            .admin()
            .members()
            .await
            .expect("it answers")
            .members
            .len()
            == 2
    );
    assert!(client.not_formed().is_empty(), "it has answered");
    client.close().await;
}

/// A log function, and the lines that it has been given.
fn recorder() -> (impl Fn(&str) + Send + Sync, mpsc::Receiver<String>) {
    let (sender, lines) = mpsc::channel();
    (move |line: &str| drop(sender.send(line.to_owned())), lines)
}

#[tokio::test(start_paused = true)]
async fn the_log_function_is_read_replaced_and_removed_at_any_time() {
    let mut broker = broker();
    let dir = TempDir::new().expect("a directory");
    let ((first, first_lines), (second, second_lines)) = (recorder(), recorder());
    let node = voter(mqtt(broker.url()), "gw-1", &dir).log_function(first);
    let node = node.start().await.expect("it starts");
    until_status(SOON, &node, |status| status.connected).await;
    assert!(first_lines.try_iter().count() > 0);
    node.log("one");
    node.log_function().expect("the builder's")("two");
    node.clone().set_log_function(second);
    broker.stop_broker().await;
    let is_told = || {
        second_lines
            .try_iter()
            .any(|line| line.contains("retrying"))
    };
    until(SOON, "a line of the node itself", is_told).await;
    assert_eq!(first_lines.try_iter().collect::<Vec<_>>(), ["one", "two"]);
    assert!(node.log_lines(0).iter().any(|line| line.message == "one"));

    node.shutdown().await.expect("it stops");
    let own = node.clone();
    node.set_log_function(move |_| drop(own.take_log_function()));
    assert!(node.log_function().is_some());
    node.log("the function removes itself");
    assert!(node.log_function().is_none());
}

#[tokio::test(start_paused = true)]
async fn what_was_set_is_read_back_at_once() {
    let broker = broker();
    let dir = TempDir::new().expect("a directory");
    let (election, heartbeat) = (Duration::from_secs(8), Duration::from_secs(2));
    let node = voter(mqtt(broker.url()), "gw-1", &dir)
        .metric(7.0)
        .election_timeout(election)
        .heartbeat_interval(heartbeat);
    let node = node.start().await.expect("it starts");
    assert_eq!(node.election_timeout(), election);
    assert_eq!(node.heartbeat_interval(), heartbeat);
    assert_eq!(node.metric(), 7.0);
    node.set_metric(3.0).await.expect("it runs");
    assert_eq!(node.metric(), 3.0);
    node.set_metric(f64::NAN).await.expect_err("no number");
    assert_eq!(node.metric(), 3.0);
    until_status(SOON, &node, |status| status.metric == 3.0).await;
}

#[tokio::test(start_paused = true)]
async fn borrowed_text_is_written_and_read() {
    let cluster = TestCluster::start(["a", "b", "c"]).await;
    let (node, key) = (cluster.node("a"), format!("door/{}", 1));
    assert_eq!(node.get_str(&key).await.expect("a leader"), None);
    node.put_str(&key, &key[..4]).await.expect("a leader");
    let value = node.get_str(&key).await.expect("a leader");
    assert_eq!(value.as_deref(), Some("door"));

    node.put("binary", vec![0xff]).await.expect("a leader");
    let error = node.get_str("binary").await.expect_err("not text");
    error.to_string().assert_contains("\"binary\" is not UTF-8");
}

#[tokio::test(start_paused = true)]
async fn watches_and_presence_changes_are_streams_that_end_with_their_node() {
    fn assert_shareable(_: &(impl Send + Sync + Unpin)) {}
    let mut cluster = TestCluster::start(["a", "b", "c"]).await;
    let node = cluster.node("a");
    let doors = node
        .kv()
        .list_and_watch(KeyRange::Prefix("door/".into()))
        .await;
    let (_, mut doors) = doors.expect("a leader");
    let (_, mut agreed) = AgreedMembers::watch(&node.kv()).await.expect("a leader");
    let mut presence = node.presence_manager().changes();
    assert_shareable(&(&doors, &agreed, &presence));

    let d = cluster.add("d").await;
    for door in ["door/1", "door/2"] {
        d.put(door, "open").await.expect("a leader");
    }
    let keys = doors
        .by_ref()
        .take(2)
        .map(|event| event.expect("a change").key().clone());
    assert_eq!(
        within(SOON, keys.collect::<Vec<_>>()).await,
        ["door/1", "door/2"]
    );
    let is_arrival = |change| matches!(change, PresenceChange::Event(PresenceEvent::Arrived(it)) if it.name.as_str() == "d");
    assert!(
        within(
            SOON,
            presence.by_ref().any(|change| ready(is_arrival(change)))
        )
        .await
    );
    let has_d = agreed
        .by_ref()
        .any(|change| ready(change.expect("a change").name.as_str() == "d"));
    assert!(within(SOON, has_d).await);

    node.shutdown().await.expect("it stops");
    let rest = within(SOON, doors.collect::<Vec<_>>()).await;
    assert!(matches!(rest[..], [Err(Error::Closed)]), "{rest:?}");
    within(SOON, agreed.count()).await;
    within(SOON, presence.by_ref().count()).await;
    assert_eq!(presence.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn changed_tags_reach_presence_and_the_agreed_list() {
    let cluster = TestCluster::start(["a", "b", "c"]).await;
    let nodes = cluster.nodes();
    for site in ["north", "south"] {
        for node in &nodes {
            node.set_tags([("site", site)]).await.expect("it runs");
        }
        let has_seen_all = |node: &RaftNode| {
            let presence = node.presence_manager();
            let (active, agreed) = (presence.active_nodes(), presence.agreed());
            let tags = active.iter().map(|it| &it.tags);
            let tags = tags.chain(agreed.nodes.iter().map(|it| &it.tags));
            tags.filter(|tags| tags.get("site") == Some(site)).count() == 6
        };
        within(SOON, cluster.wait_until(|| nodes.iter().all(has_seen_all))).await;
    }
    let refused = nodes[0].set_tags([("", "north")]).await;
    assert!(matches!(refused, Err(Error::Tags(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn presence_has_typed_roles() {
    let mut cluster = TestCluster::start(["a", "b", "c"]).await;
    let presence = cluster.add("d").await.presence_manager();
    let count = |role| {
        presence
            .active_nodes()
            .iter()
            .filter(|node| node.role() == role)
            .count()
    };
    let roles = [
        PresenceRole::Leader,
        PresenceRole::Follower,
        PresenceRole::Learner,
    ];
    within(SOON, cluster.wait_until(|| roles.map(count) == [1, 2, 1])).await;
}

#[tokio::test(start_paused = true)]
async fn changed_tags_are_a_presence_event() {
    let cluster = TestCluster::start(["a", "b"]).await;
    let presence = cluster.node("a").presence_manager();
    until(SOON, "both nodes", || presence.active_nodes_count() == 2).await;
    let changes = presence.changes();
    cluster
        .node("b")
        .set_tags([("site", "north")])
        .await
        .unwrap();
    let has_tag = changes.any(|change| {
        ready(match change {
            PresenceChange::Event(PresenceEvent::Changed(it)) => {
                it.tags.get("site") == Some("north")
            }
            _ => false,
        })
    });
    assert!(within(SOON, has_tag).await);
}
