//! A cluster for the unit tests of what is built on one.

use mqtt::broker::EmbeddedBroker;
use testkit::TempDir;

use crate::brokers::connection::Mqtt;
use crate::node::RaftNode;

/// The only node of its cluster, with the broker and the directory that it needs.
pub(crate) async fn lone_node() -> (RaftNode, EmbeddedBroker, TempDir) {
    let broker = EmbeddedBroker::start().await.expect("a broker");
    let dir = TempDir::new().expect("a directory");
    let node = RaftNode::initialize(Mqtt::new(&broker.url()).expect("a URL"), "gw-1")
        .cluster("plant-a")
        .voters(["gw-1"])
        .data_dir(dir.path())
        .insecure()
        .start();
    (node.await.expect("it starts"), broker, dir)
}
