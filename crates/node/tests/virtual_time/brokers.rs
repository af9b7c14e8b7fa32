//! Nodes and clients that each reach only some of several brokers.

use std::time::Duration;

use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::{Client, Mqtt};

use crate::common::{NAMES, SOON, mqtt, start_all, until_status, voter};
use crate::setup::broker;

/// A broker that was down from the beginning is no obstacle, nor is one that each node reaches by a path
/// of its own: no two of them have all brokers in common.
#[tokio::test(start_paused = true)]
async fn each_pair_of_nodes_shares_one_broker() {
    let brokers = NAMES.map(|_| broker());
    let dir = testkit::temp_dir();
    let nodes = start_all(NAMES, |name| {
        let place = NAMES.iter().position(|it| *it == name).unwrap();
        let one = mqtt(brokers[place].url());
        let other = mqtt(brokers[(place + 1) % 3].url());
        voter(one.and(other).and(mqtt("mqtt://127.0.0.1:9")), name, &dir)
    });
    let nodes = nodes.await;
    for (number, node) in nodes.iter().enumerate() {
        node.put("door", format!("{number}"))
            .await
            .expect("a write");
        let value = node.get("door").await.expect("a read");
        assert_eq!(value, Some(format!("{number}").into()));
        let there =
            testkit::wait_for_async(SOON, || node.presence_manager().active_nodes_count() == 3);
        assert!(there.await, "{:?}", node.presence_manager().active_nodes());
    }
}

/// A client asks as soon as its first session is up. Its session with a local node can be late in the same way.
#[tokio::test(start_paused = true)]
async fn a_node_that_only_a_late_session_reaches_reports_its_status() {
    let (both, dir) = ([broker(), broker()], testkit::temp_dir());
    let nodes = start_all(NAMES, |name| {
        let reached = if name == NAMES[2] { &both[1..] } else { &both };
        let sessions = reached.iter().map(|it| mqtt(it.url())).reduce(Mqtt::and);
        voter(sessions.unwrap(), name, &dir)
    });
    let nodes = nodes.await;
    for node in &nodes {
        until_status(SOON, node, |status| status.leader.is_some()).await;
    }
    let slow = both[1].link("a");
    slow.set_round_trip(Duration::from_millis(800));
    let sessions = mqtt(both[0].url()).and(mqtt(slow.url()));
    let client = Client::connect(sessions, "raft", "default", KeyRing::insecure(), SOON);
    let statuses = client.await.unwrap().statuses(SOON).await.unwrap();
    let names: Vec<_> = statuses.into_iter().map(|status| status.node).collect();
    assert_eq!(names, NAMES);
}
