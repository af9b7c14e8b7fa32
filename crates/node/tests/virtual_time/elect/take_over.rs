//! An operator ends the wait of a node from another process, as `mqraft take-over` does.

use std::convert::identity;

use raft_over_mqtt::admin::{AtStake, NodeStatus};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Client, Error};

use crate::common::{NAMES, SOON, within};
use crate::setup::electing;

async fn with_a_key(names: &[&str]) -> TestCluster {
    let cluster = electing(names, identity).await;
    let kv = cluster.node(names[0]).kv().with_timeout(SOON);
    kv.put("door", "open").await.unwrap();
    cluster
}

/// Waits until the node says that it needs an operator.
async fn waiting(client: &Client, node: &str) -> (NodeStatus, AtStake) {
    let ask = async {
        loop {
            let status = client.status_of(node, SOON).await.unwrap();
            if let Some(both) = status.zip(client.at_stake(node)) {
                return both;
            }
            tokio::time::sleep(SOON / 20).await;
        }
    };
    within(3 * SOON, ask).await
}

#[tokio::test(start_paused = true)]
async fn the_last_node_with_keys_continues_on_an_order() {
    let mut cluster = with_a_key(&NAMES).await;
    let last = cluster.node("gw-3");
    cluster.wait_until(|| last.status().voters.len() == 3).await;
    last.kv().put("gate", "open").await.unwrap();
    let client = cluster.client().await;
    let led = client.status_of("gw-3", SOON).await.unwrap().unwrap();
    assert!(matches!(
        client.take_over(&led).await,
        Err(Error::Refused(_))
    ));

    NAMES[..2].iter().for_each(|name| cluster.kill(name));
    let (status, at_stake) = waiting(&client, "gw-3").await;
    assert!(matches!(at_stake, AtStake::WritesOf(nodes) if nodes.len() == 2));
    client.take_over(&status).await.unwrap();
    assert!(last.kv().get("door").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_returns_without_its_keys_starts_only_on_an_order() {
    let mut cluster = with_a_key(&["gw-1"]).await;
    cluster.node("gw-1").shutdown().await.unwrap();
    cluster.wipe_disk("gw-1");
    let node = cluster.restart("gw-1").await;
    assert!(node.kv().with_timeout(2 * SOON).get("door").await.is_err());

    let client = cluster.client().await;
    let (status, at_stake) = waiting(&client, "gw-1").await;
    assert_eq!(at_stake, AtStake::AllKeys);
    client.take_over(&status).await.unwrap();
    assert_eq!(node.kv().get("door").await.unwrap(), None);
}
