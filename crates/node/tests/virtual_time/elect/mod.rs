//! Tests `RaftNode::elect`, including leader work that fails or runs through an outage.

mod downtime;
mod one_worker;
mod status;
mod take_over;
mod work;

use std::convert::identity;
use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode};
use tokio::sync::oneshot;

use crate::common::{NAMES, SOON, mqtt, until, within};
use crate::setup::{electing, metric};

/// Makes this node compete, and waits until it leads.
async fn take_lead(cluster: &TestCluster, name: &str) {
    drop(
        within(2 * SOON, cluster.node(name).leadership())
            .await
            .unwrap(),
    );
}

#[tokio::test(start_paused = true)]
async fn work_that_returns_an_error_gives_up_the_lead_until_it_is_started_again() {
    let cluster = electing(&NAMES, identity).await;
    take_lead(&cluster, "gw-1").await;
    let best = cluster.node("gw-1");
    let failed = best.try_lead(async |_| Err(Error::Busy)).await;
    assert!(matches!(failed, Err(Error::Busy)));
    take_lead(&cluster, "gw-2").await;
    assert_eq!(best.metric(), 10.0);
    let done = within(2 * SOON, best.lead(async |_| Err::<(), _>(7))).await;
    assert_eq!(
        done.unwrap(),
        Err(7),
        "for `lead` this is a value like any other"
    );
    // A step-down of no length shows what the driver has made of the normal end.
    best.step_down(Duration::ZERO).await.unwrap();
    assert_eq!(best.leader_metric(), Some(10.0));
}

#[tokio::test(start_paused = true)]
async fn work_that_panics_gives_up_the_lead() {
    let cluster = TestCluster::start_with(NAMES, |url, name| {
        Ok(RaftNode::initialize(mqtt(url), name).metric(metric(name)))
    })
    .await;
    take_lead(&cluster, "gw-1").await;
    let work = cluster
        .node("gw-1")
        .lead(async move |_| panic!("a bug in the work"));
    assert!(tokio::spawn(work).await.unwrap_err().is_panic());
    take_lead(&cluster, "gw-2").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_steps_down_leads_again_afterwards() {
    let cluster = electing(&NAMES, identity).await;
    take_lead(&cluster, "gw-1").await;
    cluster.node("gw-1").step_down(Duration::MAX).await.unwrap();
    take_lead(&cluster, "gw-2").await;
    cluster
        .node("gw-1")
        .step_down(Duration::from_millis(200))
        .await
        .unwrap();
    take_lead(&cluster, "gw-1").await;
}

#[tokio::test(start_paused = true)]
async fn a_lone_node_keeps_trying_its_failed_work() {
    let cluster = electing(&["gw-1"], identity).await;
    let node = cluster.node("gw-1");
    for _ in 0..3 {
        let tried = within(SOON, node.try_lead(async |_| Err(Error::Busy))).await;
        assert!(matches!(tried, Err(Error::Busy)));
    }
}

#[tokio::test(start_paused = true)]
async fn work_goes_on_through_a_restart_of_the_broker_with_a_long_failover_time() {
    let failover = Duration::from_secs(30);
    let mut cluster = electing(&NAMES, move |node| node.failover(failover)).await;
    take_lead(&cluster, "gw-1").await;
    let leadership = cluster.node("gw-1").leadership().await.unwrap();
    let (restarted, is_restarted) = oneshot::channel();
    let lost = tokio::spawn(async move {
        tokio::select! {
            () = leadership.lost() => true,
            _ = is_restarted => false,
        }
    });
    cluster.stop_broker().await;
    until(SOON, "the outage", || {
        !cluster.node("gw-1").status().connected
    })
    .await;
    cluster.start_broker().await;
    within(SOON, cluster.node("gw-3").put("after", "the outage"))
        .await
        .unwrap();
    let _ = restarted.send(());
    assert!(!lost.await.unwrap(), "the leader's work was dropped");
}

#[tokio::test(start_paused = true)]
async fn over_a_distant_broker_the_lease_is_long_and_the_log_says_why() {
    let mut cluster = TestCluster::new(["gw-1"], |url, name| RaftNode::elect(url, name));
    cluster
        .link("gw-1")
        .set_round_trip(Duration::from_millis(80));
    let node = cluster.restart("gw-1").await;
    let leadership = within(2 * SOON, node.leadership()).await.unwrap();
    let is_long = || node.status().lease >= Some(Duration::from_secs(5));
    until(SOON, "the long lease", is_long).await;
    let mut lines = node.log_lines(0).into_iter().map(|line| line.message);
    assert!(lines.any(|it| it.contains("round trip to the broker") && it.contains("`failover`")));
    cluster.stop_broker().await;
    until(SOON, "the outage", || !node.status().connected).await;
    cluster.start_broker().await;
    let lost = tokio::time::timeout(Duration::from_secs(6), leadership.lost());
    assert!(lost.await.is_err(), "the leader's work was dropped");
}

#[tokio::test(start_paused = true)]
async fn a_request_continues_when_its_node_moves_to_a_new_cluster() {
    let mut cluster = TestCluster::start_with(NAMES, |url, name| RaftNode::elect(url, name)).await;
    NAMES[..2].iter().for_each(|name| cluster.kill(name));
    let kv = cluster.node(NAMES[2]).kv().with_timeout(2 * SOON);
    assert_eq!(kv.get("door").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_to_a_take_over_acknowledges_no_write_that_it_sets_aside() {
    let mut cluster = TestCluster::start_with(NAMES, |url, name| RaftNode::elect(url, name)).await;
    for node in cluster.nodes() {
        node.kv()
            .with_timeout(SOON)
            .put_str(node.name(), "")
            .await
            .unwrap();
        node.shutdown().await.unwrap();
    }
    let winner = cluster.restart(NAMES[0]).await;
    winner.take_over().await.unwrap();
    cluster.restart(NAMES[1]).await;
    within(
        SOON,
        cluster.wait_until(|| winner.status().voters.len() == 2),
    )
    .await;
    let loser = cluster.restart(NAMES[2]).await;
    let has_heard = || {
        loser
            .log_lines(0)
            .iter()
            .any(|it| it.message.contains("histor"))
    };
    within(SOON, cluster.wait_until(has_heard)).await;
    let put = loser.kv().with_timeout(SOON).put("late", "").await;
    let found = winner.kv().with_timeout(SOON).get("late").await.unwrap();
    assert!(found.is_some() || put.is_err());
}
