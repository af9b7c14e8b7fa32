//! Shorthands for the clusters that most tests start.

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{NodeBuilder, RaftNode};

use crate::common::{SOON, mqtt, within};

/// Starts nodes with a fixed list of voters.
pub(crate) async fn voters(
    names: &[&str],
    configure: impl Fn(NodeBuilder) -> NodeBuilder + Send + Sync + 'static,
) -> TestCluster {
    TestCluster::start_with(names.to_vec(), move |url, name| {
        Ok(configure(RaftNode::initialize(mqtt(url), name)))
    })
    .await
}

/// Starts nodes of `elect` that are named `gw-N`. A lower number has the better metric.
pub(crate) async fn electing(
    names: &[&str],
    configure: impl Fn(NodeBuilder) -> NodeBuilder + Send + Sync + 'static,
) -> TestCluster {
    TestCluster::start_with(names.to_vec(), move |url, name| {
        Ok(configure(RaftNode::elect(url, name)?.metric(metric(name))))
    })
    .await
}

pub(crate) fn metric(name: &str) -> f64 {
    10.0 * name["gw-".len()..].parse::<f64>().unwrap()
}

/// Starts only a broker. Its one machine, `a`, runs no node.
pub(crate) fn broker() -> TestCluster {
    TestCluster::new(["a"], |url, name| RaftNode::elect(url, name))
}

/// Waits until this node leads. Unlike `is_leader`, this does not make the node compete.
pub(crate) async fn led_by(cluster: &TestCluster, name: &str) {
    let leads = || cluster.node(name).status().is_leader;
    within(SOON, cluster.wait_until(leads)).await;
}

/// Returns a node that does not lead.
pub(crate) async fn follower(cluster: &TestCluster) -> RaftNode {
    let leader = cluster.leader().await;
    let mut nodes = cluster.nodes().into_iter();
    nodes.find(|it| it.name() != leader.name()).unwrap()
}
