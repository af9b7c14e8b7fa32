//! A node of `elect` warns of an unfit broker or directory, and cleans up after abandoned names.

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::testing::TestCluster;
use testkit::{Broker, PlainClient, SlowPath, temp_dir};

use super::electing;
use crate::common::{SOON, until};

fn has_warned(node: &RaftNode, words: &str) -> bool {
    node.log_lines(0)
        .iter()
        .any(|it| it.level != "info" && it.message.contains(words))
}

fn contains(packet: &[u8], text: &str) -> bool {
    packet.windows(text.len()).any(|it| it == text.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridge_without_notifications_is_reported_once_nodes_use_both_ends() {
    testkit::require_mosquitto!();
    let (far, dir) = (Broker::builder().line("").start(), temp_dir());
    let near = Broker::builder().bridge(&far).line("").start();
    let start =
        async |broker: &Broker, name| electing(&broker.url(), name, &dir).start().await.unwrap();
    let nodes = [start(&far, "gw-1").await, start(&far, "gw-2").await];
    // Each node resumes a mark's session once, and at least one creates such a session first.
    let resumed = || {
        far.log()
            .matches("Sending CONNACK to consumer-broker-m")
            .count()
    };
    until(SOON, "the checks", || resumed() > 2).await;
    assert!(!nodes.iter().any(|it| has_warned(it, "broker")));
    let beyond = start(&near, "gw-3").await;
    until(SOON, "a warning", || has_warned(&beyond, "across a bridge")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_cannot_be_checked_is_reported_unless_the_program_has_chosen() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let path = SlowPath::hanging_up_at(broker.port(), |packet| contains(packet, "$SYS"), &[]);
    let node = |name: &str| electing(&path.url(), name, &dir).cluster(name);
    let plain = node("plain").start().await.unwrap();
    let safe = node("safe").replicas(1).start().await.unwrap();
    let single = node("single").single_broker().start().await.unwrap();
    until(SOON, "a warning and leaders", || {
        has_warned(&plain, "Set `replicas`") && safe.is_leader() && single.is_leader()
    })
    .await;
    assert!(!has_warned(&safe, "trusts") && !has_warned(&single, "trusts"));
}

#[test]
fn an_unusable_number_of_replicas_is_refused() {
    let (url, dir) = ("mqtt://127.0.0.1:1", temp_dir());
    let elect = || electing(url, "a", &dir);
    let auto = RaftNode::initialize(raft_over_mqtt::Mqtt::new(url).unwrap(), "a").auto();
    for (node, words) in [
        (elect().replicas(0), "from 1 to 9"),
        (elect().replicas(259), "from 1 to 9"),
        (elect().replicas(3).fence("off"), "minority"),
        (auto.replicas(3), "option of `elect`"),
    ] {
        let error = node.verify().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_hangs_up_at_system_topics_keeps_the_node() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let path = SlowPath::hanging_up_at(broker.port(), |packet| contains(packet, "$SYS"), &[]);
    let node = electing(&path.url(), "gw-1", &dir).start().await.unwrap();
    until(SOON, "the check", || {
        path.hang_ups() > 0 && node.is_leader()
    })
    .await;
    assert!(!has_warned(&node, "connection"), "{:#?}", node.log_lines(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_fail_over_on_a_broker_that_hangs_up_at_their_flags() {
    let broker = Broker::start();
    let path = SlowPath::hanging_up_at(broker.port(), |packet| contains(packet, "/pair/"), &[]);
    let url = path.url();
    let mut cluster =
        TestCluster::start_with(["a"], move |_, name| RaftNode::elect(&url, name)).await;
    cluster.add("b").await;
    cluster
        .wait_until(|| {
            cluster
                .nodes()
                .iter()
                .any(|it| has_warned(it, "uses raft/default/pair/+"))
        })
        .await;
    let leader = cluster.leader().await;
    cluster.kill(leader.name());
    assert_ne!(cluster.leader().await.name(), leader.name());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(target_os = "linux")]
async fn a_directory_in_memory_is_reported_with_the_first_key() {
    let Ok(dir) = testkit::TempDir::new_in("/dev/shm") else {
        return testkit::skip("needs /dev/shm");
    };
    let broker = Broker::start();
    let node = electing(&broker.url(), "gw-1", &dir).start().await.unwrap();
    node.wait_for_leader(SOON).await.unwrap();
    assert!(!has_warned(&node, "in memory"));
    node.put("door", "open").await.unwrap();
    assert!(has_warned(&node, "in memory") && has_warned(&node, "`data_dir`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_names_lose_their_statuses_and_directories_but_no_keys() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let start = async |name: &str, cluster: &str| {
        let node = electing(&broker.url(), name, &dir)
            .cluster(cluster)
            .start()
            .await
            .unwrap();
        node.wait_for_leader(SOON).await.unwrap();
        node
    };
    let (keeper, _first) = tokio::join!(start("keeper", "other"), start("gw-1", "default"));
    keeper.put("door", "open").await.unwrap();
    keeper.shutdown().await.unwrap();
    for number in 0..12 {
        start(&format!("job-{number}"), "default")
            .await
            .shutdown()
            .await
            .unwrap();
    }
    let _last = start("last", "default").await;
    let statuses = || {
        PlainClient::connect(&broker.url())
            .retained("raft/default/nodes/+/status")
            .len()
    };
    until(SOON, "eight offline and two online statuses", || {
        statuses() <= 10
    })
    .await;
    raft_over_mqtt::__private::remove_abandoned(dir.path());
    assert_eq!(
        ["keeper", "gw-1", "job-0", "job-11"].map(|it| dir.path().join(it).exists()),
        [true, true, false, true]
    );
}

#[tokio::test]
async fn a_fence_is_refused_with_the_reason() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let node = RaftNode::elect(broker.url(), "a").unwrap();
    let started = node.data_dir(dir.path()).fence("true").start().await;
    let error = started.map(drop).unwrap_err().to_string();
    let reason = match cfg!(windows) {
        true => "needs a Unix shell",
        false => "`elect` has the broker as its tiebreaker: leave `fence` out",
    };
    assert!(error.contains(reason), "{error}");
}
