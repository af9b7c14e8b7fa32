//! What the sixth release added: messaging, consumers, `try_lead`, upgrades of state machines and the cluster's verdict.
//! Like `released.rs`, this has to compile unchanged with every later version.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use futures_util::Stream;
use raft_over_mqtt::admin::{
    Absence, ClusterFacts, ClusterLevel, ClusterVerdict, NodeFacts, NodePath, NodeStatus,
    PairStatus, Problem, Tiebreaker, Voters,
};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::messaging::{
    Message, Messaging, MessagingError, Output, PublishOptions, Qos, Subscription,
};
use raft_over_mqtt::service::ServiceStatus;
use raft_over_mqtt::state_machine::{Fault, Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{
    Bytes, Client, Cluster, Error, Leadership, LeadershipToken, Mqtt, RaftNode, Result, blocking,
};
use tokio::sync::watch;

const SOON: Duration = Duration::from_secs(5);

fn clients(mqtt: Mqtt, node: &RaftNode, client: &Client, cluster: &Cluster) -> [Messaging; 4] {
    [
        mqtt.messaging(),
        node.messaging(),
        client.messaging(),
        cluster.messaging(),
    ]
}

async fn publish_and_subscribe(client: Messaging) -> Result<impl Stream<Item = Message>> {
    client.set_stderr_warnings(false);
    client.publish("out", b"1").await?;
    let options = PublishOptions::default().qos(Qos::AtMostOnce).retain(true);
    client.publish_with("out", "2", options).await?;
    let _: Subscription = client.subscribe_with("in", Qos::AtLeastOnce).await?;
    let mut messages: Subscription = client.subscribe("in").await?;
    let _: (Option<Message>, u64) = (messages.next().await, messages.dropped());
    client.close().await;
    Ok(messages)
}

fn a_message(message: Message) -> (String, Bytes) {
    let _: (Cow<'_, str>, [bool; 2]) = (message.text(), [message.retained, message.redelivered]);
    let (Qos::AtMostOnce | Qos::AtLeastOnce) = message.qos;
    (message.topic, message.payload)
}

async fn consume(node: &RaftNode, cluster: &TestCluster, options: PublishOptions) -> Result<()> {
    node.consume(
        "forwarder",
        ["in"],
        async |message: Message, out: Output| {
            let _: (LeadershipToken, bool) = (out.token(), out.is_active());
            out.publish_with("last", &message.topic, options).await?;
            out.publish("out", message.payload).await
        },
    )
    .await?;
    cluster.wait_for_consumer("forwarder").await;
    node.remove_consumer("forwarder").await
}

fn errors() -> [Error; 6] {
    [
        MessagingError::Invalid(String::new()),
        MessagingError::TooLarge {
            size: 2_usize,
            max: 1_usize,
        },
        MessagingError::Refused {
            topic: String::new(),
            reason: String::new(),
        },
        MessagingError::Unacknowledged(String::new()),
        MessagingError::OneConnection(String::new()),
        MessagingError::Interrupted,
    ]
    .map(Error::Messaging)
}

async fn lead(node: &RaftNode) -> io::Result<()> {
    let _: watch::Receiver<bool> = node.presence_manager().watch_connection();
    node.take_over().await?;
    node.try_lead(async |leadership: &Leadership| {
        let _: bool = leadership.is_stop_requested();
        leadership.stop_requested().await;
        Ok(())
    })
    .await
}

fn a_blocking_node(node: &blocking::RaftNode, options: PublishOptions) -> io::Result<()> {
    let _: blocking::Messaging = node.messaging();
    node.consume(
        "forwarder",
        ["in"],
        |message: Message, out: blocking::Output| {
            let _: (LeadershipToken, bool) = (out.token(), out.is_active());
            out.publish_with("last", &message.topic, options)?;
            out.publish("out", message.payload)
        },
    )?;
    node.remove_consumer("forwarder")?;
    node.take_over()?;
    node.try_lead(|_: &blocking::Leadership<'_>| Ok(()))
}

fn a_blocking_client(mqtt: Mqtt, options: PublishOptions) -> Result<()> {
    let client = blocking::Messaging::new(mqtt)?;
    client.publish("out", b"1")?;
    client.publish_with("out", "2", options)?;
    let _: Option<Message> = client.subscribe_with("in", Qos::AtLeastOnce)?.next();
    let mut messages: blocking::Subscription = client.subscribe("in")?;
    let _: std::result::Result<Message, RecvTimeoutError> = messages.next_timeout(SOON);
    client.close();
    Ok(())
}

async fn upgrade<M: StateMachine>(kv: &Kv, command: M::Command) -> Result<Replicated<M>> {
    let _: Option<M::Output> = M::default().apply_earlier(1_u32, command);
    let _ = Fault::EarlierVersion(1_u32);
    Replicated::repair(kv, "account").await
}

#[cfg(all(unix, feature = "sync-dir"))]
fn files(settings: &mut raft_over_mqtt::service::SyncSettings) {
    settings.asks_for_choice = true;
}

fn cluster_facts(nodes: Vec<NodeFacts>) -> Vec<NodeFacts> {
    let facts = ClusterFacts::of(nodes);
    let _: (ClusterVerdict, Voters<'_>) = (facts.verdict(0_u64), facts.voters());
    let _: [bool; 3] = [
        facts.awaits_paths(),
        facts.has_work_failed_everywhere(),
        facts.is_electing,
    ];
    let _ = [
        facts.absence("gw-1"),
        Absence::NoAnswer,
        Absence::Offline,
        Absence::OtherKey,
        Absence::Stopped,
    ];
    let _: (Vec<Problem>, BTreeSet<String>) = (facts.reported_problems(), facts.missing_nodes());
    let _: [BTreeSet<String>; 2] = [facts.other_key, facts.stopped];
    let _: (Option<Problem>, Option<Vec<ServiceStatus>>) = (facts.cut_off, facts.services);
    let waiting: BTreeMap<String, Vec<String>> = facts.not_formed;
    let _: [Option<String>; 2] = [facts.leader, ClusterFacts::why_not_formed(&waiting)];
    facts.nodes
}

fn node_facts(node: NodeFacts) -> Option<(String, u8, bool)> {
    let _: (NodeStatus, PairStatus, Vec<String>) = (node.status, node.pair?, node.direct_peers?);
    let report = node.report?;
    let _: [u8; 3] = [report.brokers, report.connected, report.local_brokers];
    let _: (Option<u64>, Vec<Problem>) = (report.machine, report.problems);
    let mut paths = report.paths?;
    let (_, path): (bool, NodePath) = (paths.misses_flag, paths.peers.pop()?);
    Some((path.from, path.brokers, path.is_direct))
}

fn a_verdict(verdict: ClusterVerdict) -> Option<[Vec<String>; 3]> {
    let levels = [
        verdict.level,
        ClusterLevel::Ok,
        ClusterLevel::Degraded,
        ClusterLevel::Down,
    ];
    let _: [&str; 4] = levels.map(ClusterLevel::as_str);
    let problem = Problem::new("no leader", "start gw-2");
    let _: [String; 3] = [verdict.reason, problem.summary, problem.remedy];
    let _: (Option<Problem>, Vec<Problem>) = (verdict.advice, verdict.problems);
    let survival = verdict.survival?;
    let _: (usize, Option<Tiebreaker>) = (survival.at_once, survival.by);
    Some([survival.may_fail, survival.needed, survival.unconfirmed])
}
