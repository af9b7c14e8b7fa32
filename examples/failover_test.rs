//! Unit tests of failover, which need no broker and run on virtual time. Copy this file into your `tests` folder. In
//! your `[dev-dependencies]`, enable the feature `testing` of `raft-over-mqtt` and the feature `test-util` of `tokio`.
//!
//! `cargo test -p raft-over-mqtt --example failover_test`

use raft_over_mqtt::{RaftNode, Result};

/// The code under test: the leader forwards each reading, and adds its own name.
pub async fn forward(node: RaftNode) -> Result<()> {
    let name = node.name().to_owned();
    node.consume("forwarder", ["readings"], async move |message, out| {
        let line = format!("{} by {name}", message.text());
        out.publish("forwarded", line).await
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn no_reading_is_lost_when_the_leader_is_killed() -> Result<()> {
    use raft_over_mqtt::{Mqtt, testing::TestCluster};

    let mut cluster = TestCluster::start_with(["a", "b", "c"], |url, name| {
        let metric = if name == "a" { 1.0 } else { 2.0 };
        Ok(RaftNode::elect(url, name)?.metric(metric))
    })
    .await;
    for node in cluster.nodes() {
        cluster.spawn(node.name(), forward(node.clone()));
    }
    cluster.wait_for_consumer("forwarder").await;
    let sensor = Mqtt::new(cluster.url())?.messaging();
    let mut forwarded = sensor.subscribe("forwarded").await?;

    sensor.publish("readings", "21.5").await?;
    assert_eq!(forwarded.next().await.unwrap().text(), "21.5 by a");

    cluster.kill("a");
    sensor.publish("readings", "22.0").await?;
    let successor = cluster.leader().await;
    // A crash can repeat the last messages, so the first reading may come again.
    let expected = format!("22.0 by {}", successor.name());
    let arrives = async { while forwarded.next().await.unwrap().text() != expected {} };
    let timeout = std::time::Duration::from_secs(10);
    tokio::time::timeout(timeout, arrives).await.unwrap();
    Ok(())
}
