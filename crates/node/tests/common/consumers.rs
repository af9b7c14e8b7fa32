//! Consumers named `test`, and helpers that feed and observe them.

use std::ops::Range;

use raft_over_mqtt::admin::Health;
use raft_over_mqtt::messaging::{ConsumeOptions, Message, Messaging, Subscription};
use raft_over_mqtt::{Error, RaftNode, Result};
use testkit::wait_for_answer;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{SOON, mqtt, within};

pub(crate) async fn next_text(subscription: &mut Subscription) -> String {
    within(SOON, subscription.next())
        .await
        .unwrap()
        .text()
        .into_owned()
}

/// Forwards to `out`, and fails on the payload `poison`.
pub(crate) fn forward(node: RaftNode, filters: &[&str]) -> JoinHandle<Result<()>> {
    let filters: Vec<String> = filters.iter().map(|it| it.to_string()).collect();
    tokio::spawn(async move {
        let topic = "out".to_owned();
        node.consume("test", filters, async move |message, out| {
            match &message.payload[..] {
                b"poison" => Err(Error::Refused("cannot parse".to_owned())),
                payload => out.publish(&topic, payload).await,
            }
        })
        .await
    })
}

pub(crate) async fn until_subscribed(node: &RaftNode, filters: &[&str]) {
    let recorded = async || node.get_str("_/consumer/test").await.ok().flatten();
    assert!(wait_for_answer(SOON, async || recorded().await == Some(filters.join("\0"))).await);
}

pub(crate) async fn observe(url: &str) -> (Messaging, Subscription) {
    let client = mqtt(url).messaging();
    let out = client.subscribe("out").await.unwrap();
    (client, out)
}

pub(crate) fn has_warned(node: &RaftNode, words: &str) -> bool {
    node.log_lines(0)
        .iter()
        .any(|line| line.level == "warn" && line.message.contains(words))
}

pub(crate) async fn stop(consumer: JoinHandle<Result<()>>) {
    consumer.abort();
    assert!(consumer.await.unwrap_err().is_cancelled());
}

pub(crate) async fn send(sensor: &Messaging, numbers: Range<u64>) {
    let mut publishes =
        Vec::from_iter(numbers.map(|it| Box::pin(sensor.publish("in", it.to_string()))));
    // The first poll queues a message.
    publishes.retain_mut(|it| {
        futures_util::FutureExt::now_or_never(it)
            .map(Result::unwrap)
            .is_none()
    });
    for publish in publishes {
        within(4 * SOON, publish).await.unwrap();
    }
}

pub(crate) async fn health_when(node: &RaftNode, holds: impl Fn(&Health) -> bool) -> Health {
    let mut health = node.health().await.unwrap();
    let has_held = wait_for_answer(2 * SOON, async || {
        health = node.health().await.unwrap();
        holds(&health)
    });
    assert!(has_held.await, "{health:#?}");
    health
}

/// Reports each batch, fails on `poison`, and otherwise adds its length to the key `total`.
pub(crate) fn count(
    node: RaftNode,
    options: ConsumeOptions,
) -> (
    JoinHandle<Result<()>>,
    mpsc::UnboundedReceiver<Vec<Message>>,
) {
    let (batches, received) = mpsc::unbounded_channel();
    let task = tokio::spawn(async move {
        node.consume_batches("test", ["in"], options, async move |batch, out| {
            let sum = out.kv().add("total", batch.len() as i64).await?;
            assert_eq!(out.kv().get_str("total").await?, Some(sum.to_string()));
            let _ = batches.send(batch.clone());
            match batch.iter().any(|it| it.payload == "poison") {
                true => Err(Error::Refused("cannot parse".to_owned())),
                false => Ok(()),
            }
        })
        .await
    });
    (task, received)
}

pub(crate) async fn until_total(node: &RaftNode, total: &str) {
    let has_come = wait_for_answer(SOON, async || {
        node.get_str("total").await.ok().flatten().as_deref() == Some(total)
    });
    assert!(
        has_come.await,
        "{:?}\n{:#?}",
        node.get_str("total").await,
        node.log_lines(0)
    );
}
