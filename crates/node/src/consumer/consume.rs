//! A consumer that fails over.
//!
//! All nodes share one persistent MQTT session for each consumer, and only the leader connects to it. The broker keeps
//! the messages meanwhile, and repeats those that were not acknowledged. `inbox.rs` manages that connection,
//! `window.rs` its unacknowledged messages, and `handling.rs` calls the handler.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use mqtt::{Incoming, rt};
use replica::consumer::{BatchSize, Signal};
use replica::{Action, ConsumerProgress, KeyRange, Step, Transaction};

use super::listener::{Listener, MARKS, REPORTS};
use super::stored_attempts::{COPY, PASS_COPY};
use super::{ConsumeOptions, Output, exact, handling};
use crate::boxed::boxed;
use crate::brokers::setup::{checked, plain_session};
use crate::clock;
use crate::error::messaging::MessagingError;
use crate::error::{Error, ErrorKind, Result};
use crate::messaging::traits::BrokerTraits;
use crate::messaging::{Endpoint, Message, filter};
use crate::mutex::lock;
use crate::node::RaftNode;

/// The most messages in one call of `consume_batches`, unless the options say otherwise.
const DEFAULT_BATCH: usize = 100;

const SHARED_FILTER: &str = "a broker can forget a `$share` filter when it restarts, as Mosquitto does, and messages are then lost unnoticed; \
     remove that prefix, since only the leader subscribes anyway";
const UNSEEN_DROPS: &str = "this broker may not show when it drops messages, and those would not be counted as lost; \
     make its queue long enough for the longest backlog";

/// # Handling messages on the leader
impl RaftNode {
    /// Calls `handler` for each message that matches `filters`, whenever this node is the leader.
    ///
    /// Call this on every node with the same `name`, which follows the rules for a node's name. Each message is handled
    /// **at least once and in order**, if the broker has kept it or a node
    /// [has heard it](ConsumeOptions::standbys_listen). It is acknowledged when the handler has returned `Ok` and the
    /// broker has accepted what the handler published.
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
    /// A planned hand-over waits up to ten seconds for the running handler, and repeats nothing. So do not await a
    /// shutdown inside the handler. After that time, or if the lease ends, the handler is dropped at its next `.await`,
    /// with a warning. See [`Message::redelivered`] for the ways in which a message can come twice.
    ///
    /// A message whose [expiry](crate::messaging::Properties::expiry_seconds) passes before its call is skipped, and counted.
    ///
    /// The broker collects messages from the moment that a leader first subscribes, so a consumer gets no retained
    /// messages from before. It reads 32 MiB ahead in its session, and about as much again in a batch. Its second
    /// subscription keeps 64 MiB, and the rest is left at the broker.
    /// `docs/messaging.md` lists the limits of brokers, above all the length of their queues.
    ///
    /// This returns `Ok` when the node is shut down. If it is dropped, and the node has no other work, the node leads
    /// only if no other can.
    ///
    /// # Filters
    ///
    /// A wildcard such as `#` leaves out the cluster's own topics, and the consumer's dead letters and availability.
    /// A message that matches two filters, such as `+/heat` and `hall/#`, is handled once. That needs the subscription
    /// identifiers of MQTT 5. Without them the broker may deliver it twice, and the consumer then warns.
    ///
    /// A leader unsubscribes from the filters that only another version of your program had, with a warning, and counts
    /// their remaining messages as lost. For that, the cluster records the filters under `_/consumer/NAME`, which does
    /// not count as storing keys. Since [`elect`](Self::elect) may form a new cluster, a copy is retained below
    /// `PREFIX/CLUSTER/consumers/`.
    ///
    /// # Blocking
    ///
    /// A handler may block its thread for up to the [`stall_timeout`](crate::NodeBuilder::stall_timeout), even if that is
    /// the runtime's only worker. On a `current_thread` runtime it would stop the node too, so use `spawn_blocking` there.
    ///
    /// # Compiler errors
    ///
    /// If the compiler cannot infer the error type, end the handler with `Ok::<_, std::io::Error>(())`.
    ///
    /// Inside `tokio::spawn`, write `async move |message, out|`. A closure that borrows makes the compiler report that
    /// "implementation of `Send` is not general enough".
    ///
    /// # Errors
    ///
    /// Returns the handler's error. The node then [gives up the lead](Self::try_lead), and the next leader gets
    /// **the same message**. So return `Ok` for a message that no node could handle, and [`Output::not_now`] for a fault
    /// that will pass. A panic also gives up the lead.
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
        handler: impl AsyncFnMut(Message, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E>
    where
        E: From<Error> + Display,
    {
        if options.batch.is_some() {
            return Err(invalid(
                "this handler takes one message at a time: call `consume_batches` for a batch",
            )
            .into());
        }
        let filters = checked_filters(filters.into_iter().map(Into::into).collect())?;
        let consumer = Consumer::new(self, name, filters, options)?;
        handling::run(consumer, |mut batch| batch.remove(0), handler).await
    }

    /// Like [`consume_with`](Self::consume_with), but passes all waiting messages to one call, up to
    /// [a limit](ConsumeOptions::batch). They are acknowledged together. A batch is never empty, and
    /// waits to fill up only with [`batch_wait`](ConsumeOptions::batch_wait).
    ///
    /// ```no_run
    /// # use raft_over_mqtt::messaging::ConsumeOptions;
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let options = ConsumeOptions::default().exactly_once(true);
    /// node.consume_batches("meter", ["pulses"], options, async |pulses, out| {
    ///     out.kv().add("total", pulses.len() as i64).await?;
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like [`consume`](Self::consume).
    pub async fn consume_batches<E>(
        &self,
        name: &str,
        filters: impl IntoIterator<Item = impl Into<String>>,
        mut options: ConsumeOptions,
        handler: impl AsyncFnMut(Vec<Message>, Output) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E>
    where
        E: From<Error> + Display,
    {
        options.batch.get_or_insert(DEFAULT_BATCH);
        let filters = checked_filters(filters.into_iter().map(Into::into).collect())?;
        let consumer = Consumer::new(self, name, filters, options)?;
        handling::run(consumer, |batch| batch, handler).await
    }

    /// Deletes a consumer's session from the broker, **with all messages that it has not handled**.
    ///
    /// Stop the consumer on all nodes first, or its leader creates the session again.
    ///
    /// With MQTT 5, an unused session also expires after seven days, and the log warns if the broker grants less. With
    /// MQTT 3.1.1 the broker decides, Mosquitto by `persistent_client_expiration`.
    ///
    /// # Errors
    /// Fails if the consumer runs on this node, or if the broker or the leader does not answer.
    pub async fn remove_consumer(&self, name: &str) -> Result<()> {
        let consumer = Consumer::new(self, name, Vec::new(), ConsumeOptions::default())?;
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
        let clear = |suffix| consumer.swap_retained(consumer.topic(suffix), Some(String::new()));
        tokio::join!(
            clear(""),
            clear(exact::STAMP),
            clear(COPY),
            clear(PASS_COPY)
        );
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
    pub(super) name: String,
    pub(super) options: ConsumeOptions,
    pub(super) filters: Vec<String>,
    pub(super) endpoint: Arc<Endpoint>,
    /// The node's topic for itself. Every access list allows it, and nodes ignore empty messages there.
    pub(super) own_topic: String,
    pub(super) listener: Listener,
    /// The start of the consumer's own topics.
    pub(super) topic_stem: String,
    /// How often each kind of warning has occurred.
    warnings: Mutex<HashMap<&'static str, u64>>,
    limits: Mutex<Limits>,
}

/// The sizes that a consumer has found by trying. They outlast its connections.
pub(super) struct Limits {
    pub(super) batch: BatchSize,
    /// The most bytes of the next dead letter, after the broker has refused a larger one.
    pub(super) letter: Option<usize>,
}

impl Consumer {
    fn new(
        node: &RaftNode,
        name: &str,
        filters: Vec<String>,
        options: ConsumeOptions,
    ) -> Result<Consumer> {
        options.check()?;
        let name = checked("consumer", name)?.to_string();
        if node.messaging().endpoint().broker_count() != 1 {
            return Err(invalid(
                "a consumer needs exactly one broker, since its session and its messages exist only there. Reach a broker cluster through one address, such as its load balancer",
            ));
        }
        let client_id = client_id(node, &name);
        Ok(Consumer {
            listener: Listener::new(),
            topic_stem: format!("{}/consumers/{client_id}", node.topic_root()),
            node: node.clone(),
            name,
            filters,
            limits: Mutex::new(Limits {
                batch: BatchSize::new(options.limit()),
                letter: None,
            }),
            options,
            endpoint: Arc::clone(node.messaging().endpoint()),
            own_topic: format!("{}/rpc/{1}/{1}", node.topic_root(), node.name()),
            warnings: Mutex::default(),
        })
    }

    pub(super) fn already_running(&self) -> Error {
        invalid(&format!(
            "the consumer {:?} is already running on this node",
            self.name
        ))
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.filters.iter().any(|it| filter::matches(it, topic))
    }

    /// Whether a message comes from the cluster or from this consumer itself, and only matches a wildcard such as `#`.
    pub(super) fn is_own_traffic(&self, topic: &str) -> bool {
        let root = self.node.topic_root();
        let is_below_root = |it: &str| {
            it.strip_prefix(root)
                .is_some_and(|rest| rest.starts_with('/'))
        };
        let is_asked_for = || {
            self.filters
                .iter()
                .any(|it| is_below_root(it) && filter::matches(it, topic))
                && [exact::STAMP, COPY, PASS_COPY]
                    .iter()
                    .all(|it| topic != self.topic(it))
                // Two consumers of such topics would otherwise report each other's reports without end.
                && !topic.ends_with(MARKS)
                && !topic.ends_with(REPORTS)
        };
        is_below_root(topic) && !is_asked_for() || self.options.own_topics().any(|it| it == topic)
    }

    /// Returns the signal in a message on the consumer's topics for marks and reports.
    pub(super) fn signal(&self, message: &Incoming) -> Option<Signal> {
        let suffix = message.topic.strip_prefix(&self.topic_stem)?;
        Signal::parse(&message.payload).filter(|_| [MARKS, REPORTS].contains(&suffix))
    }

    /// Turns an error that the next connection may not have into `None`, and gives up this connection.
    pub(super) fn unless_interrupted<T>(
        &self,
        result: Result<T>,
        out: &Output,
    ) -> Result<Option<T>> {
        match result {
            Err(error)
                if !matches!(
                    error.kind(),
                    ErrorKind::Invalid | ErrorKind::TooLarge | ErrorKind::Full | ErrorKind::Refused
                ) || !out.is_active() =>
            {
                if out.is_active()
                    && !matches!(error, Error::Messaging(MessagingError::Interrupted))
                {
                    self.warn_rarely("keys", || {
                        format!("cannot use the cluster's keys: {error}; reconnecting")
                    });
                }
                out.interrupt();
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    pub(super) fn limits(&self) -> MutexGuard<'_, Limits> {
        lock(&self.limits)
    }

    pub(super) fn traits(&self) -> &BrokerTraits {
        &self.endpoint.traits
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut ConsumerProgress)) {
        change(self.node.shared().work().history.progress(&self.name));
    }

    pub(super) fn set_step(&self, step: Step) {
        let (caveat, mut is_new) = (self.caveat(), false);
        self.update(|it| {
            (it.step, it.is_broker_unfit) = (step, self.traits().is_unfit());
            is_new = std::mem::replace(&mut it.caveat, caveat) != caveat;
        });
        if let Some(caveat) = caveat.filter(|_| is_new) {
            self.warn(caveat);
        }
    }

    /// Returns a kind of loss that this consumer would not notice.
    fn caveat(&self) -> Option<&'static str> {
        if self.filters.iter().any(|it| filter::is_shared(it)) {
            return Some(SHARED_FILTER);
        }
        let results = [&self.traits().keeps_ids, &self.traits().shows_drops];
        (results.iter().any(|it| it.get() == Some(&false))).then_some(UNSEEN_DROPS)
    }

    /// Returns the topic on which this node tests whether the broker shows its drops.
    pub(super) fn drop_test_topic(&self) -> String {
        let node = crc32fast::hash(self.node.name().as_bytes());
        format!("{}/consumers/test-{node:08x}", self.node.topic_root())
    }

    pub(super) fn test_drops(&self) {
        let testing = BrokerTraits::test_drops(Arc::clone(&self.endpoint), self.drop_test_topic());
        rt::spawn(boxed(testing));
    }

    pub(super) fn broker_retains_nothing(&self) -> bool {
        self.node.shared().retains_nothing.load(Ordering::Relaxed)
    }

    pub(super) fn on_handled(&self, count: usize) {
        self.update(|it| {
            (it.step, it.handled_at) = (Step::Waiting, Some(clock::now()));
            (it.handled, it.wait) = (it.handled + count as u64, None);
        });
    }

    pub(super) fn on_not_now(&self, cause: &str) {
        let mut is_new = false;
        self.update(|it| {
            is_new = it.wait.is_none();
            let since = it.wait.take().map_or_else(clock::now, |(since, _)| since);
            (it.step, it.wait) = (Step::Waiting, Some((since, cause.into())));
        });
        if is_new {
            self.warn(&format!(
                "waiting, since the handler cannot take messages now: {cause}"
            ));
        }
    }

    pub(super) fn end_wait(&self) {
        self.update(|it| it.wait = None);
    }

    /// Lets another node go first for a while.
    pub(super) fn back_off(&self) {
        self.node
            .shared()
            .work()
            .history
            .back_off_work(Some(&self.name), clock::now());
        self.node.wake();
    }

    /// Backs off in case the handler fails only on this machine, unless no other node could try.
    pub(super) fn let_another_try(&self, why: &str) {
        if self.node.presence_manager().active_nodes_count() > 1 {
            self.warn(&format!(
                "{why}; the fault may be in this node, so it lets another try"
            ));
            self.back_off();
        }
    }

    pub(super) fn client_id(&self) -> String {
        client_id(&self.node, &self.name)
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

    #[track_caller]
    pub(super) fn warn(&self, text: &str) {
        let line = format!("consumer {}: {text}", self.name);
        self.endpoint.log.warn(&line);
    }

    /// Logs the 1st, 10th, 100th and so on of each kind of warning.
    #[track_caller]
    pub(super) fn warn_rarely(&self, kind: &'static str, text: impl FnOnce() -> String) {
        if let Some(text) = self.rarely(kind, text) {
            self.warn(&text);
        }
    }

    pub(super) fn info_rarely(&self, kind: &'static str, text: impl FnOnce() -> String) {
        if let Some(text) = self.rarely(kind, text) {
            self.info(&text);
        }
    }

    fn rarely(&self, kind: &'static str, text: impl FnOnce() -> String) -> Option<String> {
        let count = *lock(&self.warnings)
            .entry(kind)
            .and_modify(|count| *count += 1)
            .or_insert(1);
        (count == 10_u64.pow(count.ilog10())).then(|| match count {
            1 => text(),
            _ => format!("{} ({count} times so far)", text()),
        })
    }
}

/// The same on all nodes, and in all releases. The checksum tells clusters apart.
fn client_id(node: &RaftNode, name: &str) -> String {
    let path = format!("{}/{name}", node.topic_root());
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    format!("consumer-{name}-{:08x}", crc32fast::hash(path.as_bytes()))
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
