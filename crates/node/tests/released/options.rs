//! The names added in d7ad6f4: options of consumers, MQTT 5 properties, wills, fenced keys, `health` and `replicas`.
//! Like `released.rs`, this has to compile unchanged with every later version.

use std::io;
use std::time::Duration;

use raft_over_mqtt::admin::{ClusterFacts, ClusterVerdict, Health, Problem};
use raft_over_mqtt::kv::{KeyRange, KeyValue, Kv, Transacted, Transaction, Written};
use raft_over_mqtt::messaging::{
    ConsumeOptions, ConsumerStatus, LastWill, Message, Messaging, MessagingError, Output,
    Properties, PublishOptions,
};
use raft_over_mqtt::{Bytes, Error, Leadership, NodeBuilder, RaftNode, Result, blocking};

const SOON: Duration = Duration::from_secs(5);

fn elect(node: NodeBuilder) -> NodeBuilder {
    node.replicas(3_usize).single_broker().ephemeral()
}

fn options() -> ConsumeOptions {
    ConsumeOptions::default()
        .batch(500_usize)
        .exactly_once(true)
        .timeout(SOON)
        .dead_letter("dead", 3_u32)
        .retained(true)
        .retain_as_published(true)
        .availability("online")
}

fn properties() -> Properties {
    Properties {
        response_topic: Some(String::new()),
        correlation_data: Some(Bytes::new()),
        expiry_seconds: Some(1_u32),
        content_type: Some(String::new()),
        user_properties: vec![(String::new(), String::new())],
    }
}

fn will() -> LastWill {
    LastWill::new("state", "offline", PublishOptions::default()).birth("online")
}

fn errors() -> [Error; 2] {
    [
        Error::LeadershipLost,
        Error::Messaging(MessagingError::HandlerTimedOut(SOON)),
    ]
}

async fn a_client(client: Messaging, request: Message, publish: PublishOptions) -> Result<()> {
    client.set_will(will()).await?;
    client.reply(&request, "yes").await?;
    client
        .publish_with_properties("out", "1", publish, request.properties)
        .await
}

async fn consume(node: &RaftNode, publish: PublishOptions) -> Result<()> {
    let one = async |message: Message, out: Output| {
        out.reply(&message, "yes").await?;
        out.publish_with_properties("out", "1", publish, properties())
            .await
    };
    node.consume_with("one", ["in"], options(), one).await?;
    let many = async |_: Vec<Message>, out: Output| {
        let _: Kv = out.kv();
        Ok(())
    };
    node.consume_batches("many", ["in"], options(), many).await
}

fn fenced_keys(one: &Leadership, other: &blocking::Leadership<'_>) -> (Kv, blocking::Kv) {
    (one.kv(), other.kv())
}

async fn health(node: &RaftNode, facts: ClusterFacts) -> Result<[Vec<ConsumerStatus>; 2]> {
    let _: Option<Duration> = node.status().lease;
    let health: Health = node.health().await?;
    let _: [bool; 2] = [health.is_ok(), health.is_node_ok];
    let _: ClusterVerdict = health.verdict;
    Ok([health.consumers, facts.consumers])
}

fn a_consumer(status: ConsumerStatus) -> Option<Problem> {
    let _: (String, String, Option<String>) = (status.name, status.state, status.node);
    let _: (u64, u64, Option<u64>) = (status.handled, status.lost, status.idle_ms);
    status.problem
}

fn a_blocking_node(node: &blocking::RaftNode, publish: PublishOptions) -> io::Result<()> {
    let _: Health = node.health()?;
    let one = |message: Message, out: blocking::Output| {
        out.reply(&message, "yes")?;
        out.publish_with_properties("out", "1", publish, properties())
    };
    node.consume_with("one", ["in"], options(), one)?;
    let many = |_: Vec<Message>, out: blocking::Output| {
        let _: blocking::Kv = out.kv();
        Ok(())
    };
    node.consume_batches("many", ["in"], options(), many)
}

fn a_blocking_client(client: blocking::Messaging, request: &Message) -> Result<()> {
    client.set_will(will())?;
    client.reply(request, "yes")?;
    client.publish_with_properties("out", "1", PublishOptions::default(), properties())
}

fn blocking_keys(kv: blocking::Kv, transaction: Transaction, range: KeyRange) -> Result<i64> {
    let _: (Option<Bytes>, Option<String>) = (kv.get("door")?, kv.get_str("door")?);
    let _: [Written; 3] = [
        kv.put("door", "open")?,
        kv.delete("door")?,
        kv.compare_and_swap("door", None, Some(Bytes::new()))?,
    ];
    let _: (Transacted, Vec<KeyValue>) = (kv.transact(transaction)?, kv.list(range)?);
    let _: &Kv = kv.as_async();
    kv.add("total", 1_i64)
}
