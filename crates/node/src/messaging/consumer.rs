//! A consumer that fails over.
//!
//! All nodes share one persistent MQTT session for each consumer, and only the leader connects to it. The broker keeps
//! the messages meanwhile, and repeats those that were not acknowledged. `inbox.rs` manages that connection.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};

use replica::{Action, ConsumerProgress, KeyRange, Step, Transaction};

use super::inbox::Inbox;
use super::traits::BrokerTraits;
use super::{ConsumeOptions, Endpoint, Message, MessagingError, Output, filter};
use crate::brokers::setup::{checked, plain_session};
use crate::clock;
use crate::error::{Error, Result};
use crate::handle::lead::unless_closed;
use crate::handle::node::RaftNode;
use crate::handle::shared::lock;
use crate::handle::worker::Worker;

/// How much of a payload the log shows when its handler fails.
const SHOWN_BYTES: usize = 60;

impl RaftNode {
    /// Calls `handler` for each message that matches `filters`, whenever this node is the leader.
    ///
    /// Call this with the same `name` on every node. Each message that was published with QoS 1 or 2 is handled **at
    /// least once and in order**, as long as the broker keeps it. It is acknowledged when the handler has returned `Ok`
    /// and the broker has accepted what the handler published.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> Result<(), Box<dyn std::error::Error>> {
    /// node.consume("alarms", ["sensors/#"], async |message, out| {
    ///     match message.text().parse::<f64>() {
    ///         Ok(degrees) if degrees > 90.0 => out.publish("alarms/high", &message.topic).await?,
    ///         Ok(_) => {}
    ///         Err(error) => eprintln!("skipping a message on {}: {error}", message.topic),
    ///     }
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// A planned hand-over waits up to ten seconds for the running handler, and repeats nothing. If the lease ends, the
    /// handler is dropped at its next `.await`. Possible repeats are marked as [`redelivered`](Message::redelivered).
    ///
    /// The broker collects messages from the moment that a leader first subscribes, so a consumer gets no retained
    /// messages from before. `docs/messaging.md` lists the limits of brokers, above all the length of their queues.
    ///
    /// Inside `tokio::spawn`, write `async move |message, out|`. A closure that borrows makes the compiler report that
    /// "implementation of `Send` is not general enough".
    ///
    /// This returns `Ok` when the node is shut down. If it is dropped, and the node has no other work, the node leads
    /// only if no other can.
    ///
    /// # Errors
    ///
    /// Returns the handler's error. The node then [gives up the lead](Self::try_lead), and the next leader gets
    /// **the same message**. So return `Ok` for a message that no node could handle.
    ///
    /// Also fails if the node has several brokers, or if the broker refuses the connection, a filter or a publish.
    pub async fn consume<E>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        handler: impl AsyncFnMut(Message, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E>
    where
        E: From<Error> + Display,
    {
        self.consume_with(name, filters, ConsumeOptions::default(), handler)
            .await
    }

    /// Like [`consume`](Self::consume), with [options](ConsumeOptions).
    ///
    /// # Errors
    /// Fails like [`consume`](Self::consume).
    pub async fn consume_with<E>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        options: ConsumeOptions,
        mut handler: impl AsyncFnMut(Message, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E>
    where
        E: From<Error> + Display,
    {
        let filters = checked_filters(filters.into_iter().map(Into::into).collect())?;
        let consumer = Consumer::new(self, name, filters)?;
        let worker = Worker::consuming(self, name, &consumer.filters).await;
        let worker = worker.ok_or_else(|| consumer.already_running())?;
        let mut inbox = Inbox::new(&consumer);
        while let Some(leadership) = unless_closed(self.leadership().await)?.map(Arc::new) {
            let handling = async {
                while let Some((message, out)) = inbox.next(&leadership).await? {
                    let mut handled = Handled(&consumer, Some(message.clone()));
                    consumer.set_step(Step::Handling(clock::now()));
                    let call = handler(message, out.clone());
                    let result = match options.timeout {
                        None => call.await,
                        Some(limit) => {
                            tokio::time::timeout(limit, call).await.unwrap_or_else(|_| {
                                Err(Error::from(MessagingError::HandlerTimedOut(limit)).into())
                            })
                        }
                    };
                    match result {
                        Err(error) if !out.is_active() => {
                            consumer.warn(&format!(
                                "the handler failed after it was interrupted: {error}"
                            ));
                            continue;
                        }
                        _ if !out.is_active() => continue,
                        Ok(()) => inbox.acknowledge(),
                        Err(error) => {
                            handled.report(&error);
                            return Err(error);
                        }
                    }
                    handled.1 = None;
                    consumer.on_handled();
                }
                Ok(())
            };
            let done = worker
                .attempt(&leadership, || handling, |done| done.is_err())
                .await;
            inbox.finish().await;
            done.transpose()?;
        }
        Ok(())
    }

    /// Deletes a consumer's session from the broker, **with all messages that it has not handled**.
    ///
    /// Stop the consumer on all nodes first, or its leader creates the session again.
    ///
    /// # Errors
    /// Fails if the consumer runs on this node, or if the broker or the leader does not answer.
    pub async fn remove_consumer(&self, name: &str) -> Result<()> {
        let consumer = Consumer::new(self, name, Vec::new())?;
        if self.shared().work().history.runs(name) {
            return Err(consumer.already_running());
        }
        self.shared().work().history.remove_consumer(name);
        let keys = [
            KeyRange::Key(consumer.key().into()),
            KeyRange::Prefix(consumer.subkey("").into()),
        ];
        self.kv()
            .transact(Transaction::of(keys.map(Action::Delete)))
            .await?;
        consumer.swap_retained_record(String::new()).await;
        let (id, timeout) = (consumer.client_id(), self.kv().timeout());
        let options = self.messaging().endpoint().options().await?;
        // A clean session replaces the persistent one, and ends with its connection.
        let (publisher, _events) = plain_session(
            options,
            move |_| id.clone(),
            &[],
            timeout,
            Error::TimedOut(timeout),
        )
        .await?;
        publisher.disconnect().await;
        Ok(())
    }
}

/// A consumer's names at the broker and in the cluster, its log, and its row in the node's table of work.
pub(super) struct Consumer {
    pub(super) node: RaftNode,
    name: String,
    pub(super) filters: Vec<String>,
    pub(super) endpoint: Arc<Endpoint>,
    /// The node's topic for itself. Every access list allows it, and nodes ignore empty messages there.
    pub(super) own_topic: String,
    /// How often each kind of warning has occurred.
    warnings: Mutex<HashMap<&'static str, u64>>,
}

impl Consumer {
    fn new(node: &RaftNode, name: &str, filters: Vec<String>) -> Result<Consumer> {
        let name = checked("consumer", name)?.to_string();
        if node.messaging().endpoint().broker_count() != 1 {
            return Err(invalid(
                "a consumer needs exactly one broker, since its session and its messages exist only there",
            ));
        }
        Ok(Consumer {
            node: node.clone(),
            name,
            filters,
            endpoint: Arc::clone(node.messaging().endpoint()),
            own_topic: format!("{}/rpc/{1}/{1}", node.topic_root(), node.name()),
            warnings: Mutex::default(),
        })
    }

    fn already_running(&self) -> Error {
        invalid(&format!(
            "the consumer {:?} is already running on this node",
            self.name
        ))
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.filters.iter().any(|it| filter::matches(it, topic))
    }

    pub(super) fn traits(&self) -> &BrokerTraits {
        &self.endpoint.traits
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut ConsumerProgress)) {
        change(self.node.shared().work().history.progress(&self.name));
    }

    pub(super) fn set_step(&self, step: Step) {
        self.update(|it| (it.step, it.is_broker_unfit) = (step, self.traits().is_unfit()));
    }

    fn on_handled(&self) {
        self.update(|it| {
            (it.step, it.handled_at) = (Step::Waiting, Some(clock::now()));
            it.handled += 1;
        });
    }

    /// Lets a node go first that may reach the session.
    pub(super) fn back_off(&self) {
        self.node
            .shared()
            .work()
            .history
            .back_off_work(Some(&self.name), clock::now());
        self.node.wake();
    }

    /// The same on all nodes, and in all releases. The checksum tells clusters apart.
    pub(super) fn client_id(&self) -> String {
        let path = format!("{}/{}", self.node.topic_root(), self.name);
        let name = self.name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        format!("consumer-{name}-{:08x}", crc32fast::hash(path.as_bytes()))
    }

    /// The key that lists the filters of the session.
    pub(super) fn key(&self) -> String {
        format!("{}{}", replica::reserved::CONSUMERS, self.name)
    }

    /// A further key of this consumer.
    pub(super) fn subkey(&self, name: &str) -> String {
        format!("{}/{name}", self.key())
    }

    pub(super) fn info(&self, text: &str) {
        self.node.log(format!("consumer {}: {text}", self.name));
    }

    pub(super) fn warn(&self, text: &str) {
        let line = format!("consumer {}: {text}", self.name);
        self.endpoint.log.warn(&line);
    }

    /// Logs the 1st, 10th, 100th and so on of each kind of warning.
    pub(super) fn warn_rarely(&self, kind: &'static str, text: impl FnOnce() -> String) {
        let count = *lock(&self.warnings)
            .entry(kind)
            .and_modify(|count| *count += 1)
            .or_insert(1);
        if count == 1 {
            self.warn(&text());
        } else if count == 10_u64.pow(count.ilog10()) {
            self.warn(&format!("{} ({count} times so far)", text()));
        }
    }
}

/// Names a message in the log unless its handler succeeds.
struct Handled<'a>(&'a Consumer, Option<Message>);

impl Handled<'_> {
    fn report(&mut self, error: &dyn Display) {
        if let Some(message) = self.take_description() {
            self.0.warn(&format!(
                "the handler failed on {message}: {error}. The next leader gets it again; to skip such a message, let the handler succeed"
            ));
        }
    }

    fn take_description(&mut self) -> Option<String> {
        let Message { topic, payload, .. } = self.1.take()?;
        let start = String::from_utf8_lossy(&payload[..payload.len().min(SHOWN_BYTES)]);
        Some(format!(
            "the message on {topic:?} ({} bytes, starting with {start:?})",
            payload.len()
        ))
    }
}

impl Drop for Handled<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report(&"it panicked");
        } else if let Some(Message { topic, .. }) = &self.1 {
            self.0.warn(&format!(
                "the handler was interrupted, so the message on {topic:?} will be delivered again"
            ));
        }
    }
}

/// Sorts the filters, and removes those that another one covers, since a broker may send a copy for each.
fn checked_filters(mut filters: Vec<String>) -> Result<Vec<String>> {
    if filters.is_empty() {
        return Err(invalid("a consumer needs at least one topic filter"));
    }
    filters.sort_unstable();
    let mut kept: Vec<String> = Vec::new();
    for new in filters {
        filter::check(&new)?;
        if !kept.iter().any(|old| filter::covers(old, &new)) {
            kept.retain(|old| !filter::covers(&new, old));
            kept.push(new);
        }
    }
    Ok(kept)
}

fn invalid(why: &str) -> Error {
    MessagingError::Invalid(why.to_owned()).into()
}
