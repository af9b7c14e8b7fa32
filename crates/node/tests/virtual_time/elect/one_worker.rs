//! Only one node works, also if the work is slow, hangs, returns early, or runs across a bridge.

use std::convert::identity;
use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode, Result};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{NAMES, SOON, until, within};
use crate::setup::{electing, led_by, metric};

const MINUTE: Duration = Duration::from_mins(1);

/// Starts work that never ends, and reports each of its starts.
fn standby(cluster: &TestCluster, name: &str) -> UnboundedReceiver<()> {
    let (starts, started) = unbounded_channel();
    let work = cluster.node(name).try_lead(async move |_| {
        let _ = starts.send(());
        pending::<Result<()>>().await
    });
    cluster.spawn(name, work);
    started
}

/// Begins a step that cannot be cancelled, as blocking work does. The handle fails if the process ends meanwhile.
async fn begin_step(cluster: &TestCluster, name: &str, time: Duration) -> JoinHandle<()> {
    let leadership = within(2 * SOON, cluster.node(name).leadership())
        .await
        .unwrap();
    cluster.spawn(name, async move {
        let running = leadership.running();
        sleep(time).await;
        drop((running, leadership));
    })
}

#[tokio::test(start_paused = true)]
async fn a_better_metric_and_a_shutdown_wait_for_a_long_step() {
    for shuts_down in [false, true] {
        let cluster = electing(&NAMES[..2], identity).await;
        let step = begin_step(&cluster, "gw-1", MINUTE).await;
        let (mut started, node) = (standby(&cluster, "gw-2"), cluster.node("gw-1"));
        match shuts_down {
            true => drop(tokio::spawn(async move { node.shutdown().await })),
            false => node.set_metric(100.0).await.unwrap(),
        }
        within(MINUTE + SOON, started.recv()).await;
        assert!(step.is_finished());
        step.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_keeps_a_successor_waiting_ends_its_process() {
    let cluster = electing(&NAMES[..2], identity).await;
    let step = begin_step(&cluster, "gw-1", 10 * MINUTE).await;
    let mut started = standby(&cluster, "gw-2");
    cluster.node("gw-1").set_metric(100.0).await.unwrap();
    let begun = Instant::now();
    assert!(step.await.unwrap_err().is_cancelled());
    assert!(
        (68..75).contains(&begun.elapsed().as_secs()),
        "{:?}",
        begun.elapsed()
    );
    assert!(started.is_empty());
    within(SOON, started.recv()).await;
}

#[tokio::test(start_paused = true)]
async fn without_a_stall_timeout_the_lead_stays() {
    let cluster = electing(&NAMES[..2], |node| node.stall_timeout(None)).await;
    let step = begin_step(&cluster, "gw-1", 2 * MINUTE).await;
    let started = standby(&cluster, "gw-2");
    cluster.node("gw-1").set_metric(100.0).await.unwrap();
    step.await.unwrap();
    assert!(started.is_empty());
}

#[tokio::test(start_paused = true)]
async fn work_that_outlasts_its_lease_by_a_stall_timeout_ends_its_process() {
    for (time, survives) in [(Duration::from_secs(7), true), (MINUTE, false)] {
        let cluster = electing(&NAMES[..2], identity).await;
        let step = begin_step(&cluster, "gw-1", time).await;
        cluster.cut_off("gw-1");
        assert_eq!(
            within(Duration::from_secs(15), step).await.is_ok(),
            survives
        );
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_has_returned_keeps_the_lead_until_its_node_steps_down() {
    let cluster = electing(&NAMES[..2], identity).await;
    let node = cluster.node("gw-2");
    node.try_lead(async |_| Result::Ok(())).await.unwrap();
    let mut started = standby(&cluster, "gw-1");
    timeout(MINUTE, started.recv()).await.unwrap_err();
    node.step_down(MINUTE).await.unwrap();
    within(SOON, started.recv()).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_program_is_refused_unless_both_name_their_cluster() {
    for is_named in [false, true] {
        let mut cluster = TestCluster::new(["heating", "meter"], move |url, name| {
            let node = RaftNode::elect(url, name)?.program(Some(name));
            Ok(if is_named {
                node.cluster("default")
            } else {
                node
            })
        });
        cluster.restart("heating").await;
        let mut started = standby(&cluster, "heating");
        within(SOON, started.recv()).await;
        let second = cluster.restart("meter").await;
        let ended = timeout(
            SOON,
            second.try_lead(async |_| pending::<Result<()>>().await),
        )
        .await;
        match ended {
            Ok(ended) => {
                let error = ended.unwrap_err().to_string();
                assert!(
                    !is_named && error.contains("its own `cluster` name"),
                    "{error}"
                );
            }
            Err(_) => assert!(is_named),
        }
        assert!(cluster.node("heating").is_leader() && started.is_empty());
    }
}

async fn bridged(names: &[&str], beyond: &str) -> TestCluster {
    let mut cluster = TestCluster::new(NAMES, |url, name| {
        Ok(RaftNode::elect(url, name)?.metric(metric(name)))
    });
    cluster.move_beyond_bridge(beyond);
    for name in names {
        cluster.restart(name).await;
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn only_the_larger_side_of_a_cut_bridge_has_a_leader() {
    for (names, expected) in [(&NAMES[..2], None), (&NAMES[..], Some("gw-2"))] {
        let mut cluster = bridged(names, "gw-1").await;
        for name in names {
            standby(&cluster, name);
        }
        sleep(SOON).await;
        led_by(&cluster, "gw-1").await;
        cluster.set_bridge_cut(true);
        sleep(SOON).await;
        // A new process sees what it would see after a power cut of the others.
        cluster.restart("gw-1").await;
        standby(&cluster, "gw-1");
        sleep(MINUTE).await;
        let leaders = Vec::from_iter(
            names
                .iter()
                .copied()
                .filter(|it| cluster.node(it).is_leader()),
        );
        assert_eq!(leaders, Vec::from_iter(expected));
        cluster.set_bridge_cut(false);
        until(2 * MINUTE, "the best node", || {
            cluster.node("gw-1").is_leader()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bridge_that_no_node_is_beyond_costs_nothing() {
    let mut cluster = bridged(&NAMES[..2], "gw-3").await;
    let (_first, mut started) = (standby(&cluster, "gw-1"), standby(&cluster, "gw-2"));
    sleep(SOON).await;
    led_by(&cluster, "gw-1").await;
    while started.try_recv().is_ok() {}
    cluster.cut_power("gw-1");
    within(SOON, started.recv()).await;
    let log = cluster.node("gw-2").log_lines(0);
    assert!(!log.iter().any(|it| it.message.contains("several broker")));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_the_work_has_begun_is_tied_to_its_lead() {
    let cluster = electing(&NAMES, identity).await;
    let (node, (calls, mut begun)) = (cluster.node("gw-1"), unbounded_channel());
    let (own, link) = (node.clone(), cluster.link("gw-1"));
    let work = node.try_lead(async move |_| {
        own.put("valve", "first").await?;
        link.stall();
        let (node, messaging) = (own.clone(), own.messaging());
        let mut put = Box::pin(async move { node.put("valve", "old").await.map(drop) });
        let mut publish = Box::pin(async move { messaging.publish("valve", "old").await });
        assert!((&mut put).now_or_never().is_none() && (&mut publish).now_or_never().is_none());
        let _ = calls.send((put, publish));
        pending::<Result<()>>().await
    });
    cluster.spawn("gw-1", work);
    let (put, publish) = within(SOON, begun.recv()).await.unwrap();
    within(SOON, standby(&cluster, "gw-2").recv()).await;
    cluster.node("gw-2").put("valve", "new").await.unwrap();
    cluster.link("gw-1").resume();
    for failed in [put.await, publish.await] {
        assert!(
            matches!(failed, Err(Error::Unknown(_) | Error::LeadershipLost)),
            "{failed:?}"
        );
    }
    assert_eq!(node.get("valve").await.unwrap().unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn a_ttl_outside_its_range_is_refused() {
    let cluster = electing(&NAMES[..1], identity).await;
    let kv = cluster.node("gw-1").kv();
    for ttl in [Duration::from_millis(99), Duration::from_hours(366 * 24)] {
        let elected = kv.while_elected("job", "gw-1", ttl, async |_| ()).await;
        assert!(matches!(elected, Err(Error::Refused(_))), "{elected:?}");
    }
}
