//! A cluster with a fixed list of voters, from its first start to a restart.

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::testing::TestCluster;

use crate::common::{NAMES, SOON, mqtt, until_status};
use crate::setup::metric;

/// Three nodes that know only a broker's address agree on one leader and one state; the state
/// outlives all of them.
#[tokio::test(start_paused = true)]
async fn three_nodes_agree() {
    let mut cluster = TestCluster::start_with(NAMES, |url, name| {
        let node = RaftNode::initialize(mqtt(url), name);
        Ok(node.cluster("plant-a").metric(metric(name)))
    })
    .await;
    let nodes = cluster.nodes();
    for node in &nodes {
        until_status(SOON, node, |status| status.leader.is_some()).await;
    }
    for (number, node) in nodes.iter().enumerate() {
        node.put("door", format!("open {number}"))
            .await
            .expect("a write from any node");
        let value = node.get("door").await.expect("a read from any node");
        assert_eq!(value, Some(format!("open {number}").into()));
    }
    let leader = nodes
        .iter()
        .find(|node| node.leader() == nodes[0].leader())
        .expect("one of them");
    until_status(SOON, leader, |status| status.leader.is_some()).await;
    let presence = nodes[0].presence_manager();
    assert_eq!(
        presence.active_nodes_count(),
        3,
        "{:?}",
        presence.active_nodes()
    );

    for node in nodes {
        node.shutdown().await.expect("a clean end");
    }
    for name in NAMES {
        cluster.restart(name).await;
    }
    let value = cluster.node("gw-2").get("door").await.expect("a read");
    assert_eq!(value, Some("open 2".into()));
}
