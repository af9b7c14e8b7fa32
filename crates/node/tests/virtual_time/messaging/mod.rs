//! Tests publishing, subscribing and consumers.

mod brokers;
mod client;
mod consumer;
mod health;
mod keys;
mod options;
mod setbacks;
mod stock_broker;

use std::time::Duration;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::config::Version;
use raft_over_mqtt::testing::TestCluster;

use crate::common::mqtt;

/// Starts voters that speak this version of MQTT. Their lease is long enough to finish a handler in a hand-over.
async fn cluster(names: &[&str], version: Version) -> TestCluster {
    TestCluster::start_with(names.to_vec(), move |url, name| {
        let node = RaftNode::initialize(mqtt(url).version(version), name);
        Ok(node.election_timeout(Duration::from_secs(3)))
    })
    .await
}
