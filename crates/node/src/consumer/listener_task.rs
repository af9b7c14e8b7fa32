//! The task that keeps a [`Listener`](super::listener::Listener) connected while its node is the leader or one of the next.

use std::sync::Arc;
use std::time::Duration;

use mqtt::{Event, Incoming, Persistence, Publisher, Qos, SessionSetup, rt};
use replica::ActiveNode;
use replica::consumer::Signal;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::MAX_INCOMING;
use super::consume::Consumer;
use super::copies::{Copies, Kind};
use super::inbox_connection::until_connected;
use super::listener::{BUFFER_LIMIT, MARKS, REPORTS, STANDBYS, measure};
use super::standby_buffers::{self, Offered};
use crate::boxed::boxed;
use crate::brokers::setup::random;
use crate::clock;
use crate::messaging::traits::BrokerTraits;

/// How many nodes listen while any of them may become the leader.
const CANDIDATES: usize = 5;

/// How often a node looks whether it is among them.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a broken connection, and after one on which the broker has returned no mark.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
const REFUSED_PAUSE: Duration = Duration::from_mins(1);

/// A broker that has hung for longer than the keep-alive drops the connection, and the messages for it.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// How many connections in a row may end without a mark before that counts as a refusal.
const MAX_FAILURES: u32 = 3;

/// Ends a task when it is dropped.
pub(super) struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Consumer {
    pub(super) fn start_listening(self: &Arc<Self>) -> AbortOnDrop {
        let mut task = Task {
            consumer: Arc::clone(self),
            leader: None,
            checked_at: Instant::now(),
            answering: None,
            offered: None,
        };
        AbortOnDrop(rt::spawn(boxed(async move { task.run().await })))
    }
}

struct Task {
    consumer: Arc<Consumer>,
    /// The name and term of the last leader that this node has known.
    leader: Option<(String, u64)>,
    checked_at: Instant,
    /// The task that sends this node's buffer to the leader.
    answering: Option<AbortOnDrop>,
    offered: Option<Offered>,
}

/// How a connection has ended.
#[derive(PartialEq)]
enum End {
    Unwanted,
    Broken,
    /// Before the broker returned a mark.
    Failed,
}

impl Task {
    async fn run(&mut self) {
        let consumer = Arc::clone(&self.consumer);
        let (listener, mut failures) = (&consumer.listener, 0);
        while consumer.may_listen() {
            if !self.is_wanted() {
                listener.update(|state| state.buffer.clear());
                self.next_check().await;
                continue;
            }
            let end = self.listen().await.unwrap_or(End::Failed);
            (self.answering, self.offered) = (None, None);
            listener.on_interrupted();
            failures = if end == End::Failed { failures + 1 } else { 0 };
            if failures < MAX_FAILURES {
                sleep(RECONNECT_PAUSE).await;
                continue;
            }
            if listener.state().has_access != Some(true) {
                listener.update(|state| state.has_access = Some(false));
                consumer.warn_rarely("listen", || {
                    format!(
                        "it cannot listen beside its session, so a failover loses messages with QoS 0; \
                         allow the nodes a further connection, and to read and write {} and {}",
                        consumer.topic(MARKS),
                        consumer.topic(REPORTS)
                    )
                });
                sleep(REFUSED_PAUSE).await;
            } else {
                sleep(CHECK_INTERVAL).await;
            }
        }
        listener.update(|state| {
            state.buffer.clear();
            state.has_access = Some(false);
        });
    }

    /// Waits until the leader changes, or it is time to look at the other nodes again. It is cancel safe.
    async fn next_check(&self) {
        let mut status = self.consumer.node.shared().status.subscribe();
        let known = self.leader.as_ref().map(|(name, term)| (name, *term));
        let changed = async {
            let is_new = |leader: Option<(&String, u64)>| leader.is_some() && leader != known;
            let waiting = status.wait_for(|it| is_new(it.leader.as_ref().zip(Some(it.term))));
            if waiting.await.is_err() {
                std::future::pending().await
            }
        };
        let _ = timeout_at(self.checked_at + CHECK_INTERVAL, changed).await;
    }

    /// Notes the present leader, and returns whether this node is that or one of the next.
    fn is_wanted(&mut self) -> bool {
        let node = &self.consumer.node;
        let status = node.shared().status.borrow().clone();
        self.checked_at = Instant::now();
        if let Some(name) = &status.leader {
            let former = self.leader.replace((name.clone(), status.term));
            let former = former.filter(|(it, term)| it == name && *term != status.term);
            let buffer = &mut self.consumer.listener.state().buffer;
            buffer.on_leader(status.term, former.map(|(_, term)| term));
        }
        let standbys = self.consumer.candidates(status.leader.as_deref());
        let rank = |it: &ActiveNode| {
            let is_voter = status.voters.iter().any(|name| name == it.name.as_str());
            (!is_voter, it.metric, it.name.clone())
        };
        let own = standbys.iter().find(|it| it.name.as_str() == node.name());
        let limit = status.leader.as_ref().map_or(CANDIDATES, |_| STANDBYS);
        let is_next = |own| standbys.iter().filter(|it| rank(it) < own).count() < limit;
        // The next leaders may have begun to listen later, so they may lack the messages that follow this node's start.
        let buffer = &self.consumer.listener.state().buffer;
        own.map(rank).is_none_or(is_next)
            || buffer.is_on() && buffer.lacks_messages() && !buffer.is_empty()
    }

    /// Runs one connection. Returns `None` if it could not be opened.
    async fn listen(&mut self) -> Option<End> {
        let consumer = Arc::clone(&self.consumer);
        let listener = &consumer.listener;
        let mut options = consumer.endpoint.options().await.ok()?;
        options.persistence = Some(Persistence {
            is_clean: true,
            retain_as_published: consumer.options.retain_as_published,
            ..Persistence::new(Duration::ZERO, MAX_INCOMING)
        });
        options.max_packet = mqtt::MQTT_MAX_PACKET;
        options.keep_alive = options.keep_alive.max(KEEP_ALIVE);
        (options.inbound_queue, options.inbound_bytes) = (usize::MAX, BUFFER_LIMIT / 2);
        let setup = SessionSetup::without_will(consumer.endpoint.client_id().ok()?, Vec::new());
        let (publisher, mut events) = mqtt::connect(options, move |_| setup.clone()).ok()?;
        {
            let mut connecting = std::pin::pin!(until_connected(&mut events, |_| ()));
            // A leader that comes and goes meanwhile must be noticed.
            loop {
                tokio::select! {
                    connected = &mut connecting => break connected.ok()?,
                    () = self.next_check() => drop(self.is_wanted()),
                }
            }
        }
        let mut copies = subscribe(&consumer, &publisher).await?;
        listener.update(|state| state.is_subscribed = true);
        self.announce_lead(&publisher);
        // A merge needs this test, which has no result if the broker was away when the consumer started.
        if consumer.traits().keeps_ids.get().is_none() {
            let (endpoint, topic) = (Arc::clone(&consumer.endpoint), consumer.own_topic.clone());
            rt::spawn(boxed(BrokerTraits::test_ids_ahead(endpoint, topic)));
        }
        let (mut has_started, mut deadline) = (false, None);
        loop {
            if listener.state().buffer.needs_start() {
                let mark = u64::from_be_bytes(random().ok()?);
                listener.state().buffer.on_starting(mark);
                self.tell_session(&publisher, &Signal::Starting(mark), Qos::AtMostOnce);
                self.tell_session(&publisher, &Signal::Start(mark), Qos::AtLeastOnce);
                deadline = Some(consumer.echo_deadline());
            }
            let broken = if has_started {
                End::Broken
            } else {
                End::Failed
            };
            let event = match events.try_next() {
                Some(event) if self.checked_at.elapsed() < CHECK_INTERVAL => {
                    tokio::task::coop::consume_budget().await;
                    event
                }
                Some(event) if self.is_wanted() => event,
                Some(_) => break,
                None => tokio::select! {
                    biased;
                    () = listener.must_reconnect.notified() => return Some(End::Broken),
                    () = self.next_check() => {
                        let known = self.leader.clone();
                        if !self.is_wanted() || !consumer.may_listen() {
                            break;
                        }
                        if self.leader != known {
                            self.announce_lead(&publisher);
                        }
                        continue;
                    }
                    event = events.next() => event?,
                    () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Some(broken),
                },
            };
            match event {
                Event::Message(message) => {
                    message.packet_id.inspect(|id| publisher.acknowledge(*id));
                    self.on_message(message, &publisher, &mut copies);
                }
                Event::Disconnected { .. }
                | Event::Dropped { .. }
                | Event::Overflowed
                | Event::SubscribeRefused { .. } => return Some(broken),
                _ => {}
            }
            if deadline.is_some() && listener.state().buffer.is_on() {
                listener.update(|it| (it.has_access, it.started_at) = (Some(true), clock::now()));
                (has_started, deadline) = (true, None);
            }
        }
        listener.on_interrupted();
        publisher.disconnect().await;
        Some(End::Unwanted)
    }

    fn on_message(&mut self, mut message: Incoming, publisher: &Publisher, copies: &mut Copies) {
        let consumer = &self.consumer;
        // MQTT 3.1.1 replays retained messages for every SUBSCRIBE.
        let is_replay = message.retained && !publisher.is_v5();
        if is_replay || copies.judge(&message, &consumer.filters) == Kind::Copy {
            return;
        }
        if let Some(signal) = consumer.signal(&message) {
            self.on_signal(&signal, publisher);
        } else if message.topic.strip_prefix(&consumer.topic_stem) == Some(REPORTS) {
            if let Some(offered) = &mut self.offered {
                offered.on_piece(consumer, &message.payload);
            }
            (consumer.listener).update(|it| {
                it.answers
                    .iter_mut()
                    .for_each(|it| it.push(&message.payload))
            });
        } else if !consumer.is_own_traffic(&message.topic) {
            let (sum, size) = measure(&message);
            message.packet_id = None;
            let has_filled = consumer.listener.state().buffer.push(sum, size, message);
            if has_filled {
                consumer.warn_rarely("buffer", || {
                    format!(
                        "{} MiB of messages are waiting, so only the broker keeps further ones, as far as it can",
                        BUFFER_LIMIT >> 20
                    )
                });
            }
        }
    }

    fn on_signal(&mut self, signal: &Signal, publisher: &Publisher) {
        let (consumer, listener) = (&self.consumer, &self.consumer.listener);
        listener.update(|state| state.buffer.on_signal(signal));
        let missed = listener.state().buffer.take_missed();
        if let Some((mark, count)) = missed {
            let filters = consumer.filters_checksum();
            let missed = Signal::Missed {
                mark,
                count,
                filters,
            };
            self.tell_session(publisher, &missed, Qos::AtMostOnce);
        }
        let own_request = listener.state().answers.as_ref().map(|it| it.fence());
        match *signal {
            Signal::Start(_) => self.announce_lead(publisher),
            Signal::Offer(request) => self.offered = Offered::accept(consumer, request),
            // The rest of an offer would come too late.
            Signal::Report(_) => self.offered = None,
            Signal::Request(request) if own_request != Some(request.fence) => {
                let sending = standby_buffers::answer(consumer, publisher, request);
                let task = rt::spawn(boxed(async { sending.await.unwrap_or_default() }));
                self.answering = Some(AbortOnDrop(task));
            }
            _ => {}
        }
    }

    fn tell_session(&self, publisher: &Publisher, signal: &Signal, qos: Qos) {
        let topic = self.consumer.topic(MARKS);
        let _ = publisher.publish(topic, signal.encode().into(), qos, false);
    }

    /// Tells the other listeners that this node is going to report, if it is the leader.
    fn announce_lead(&self, publisher: &Publisher) {
        let consumer = &self.consumer;
        let state = consumer.listener.state();
        if let Some((name, term)) = &self.leader
            && name == consumer.node.name()
            && state.unreported_term != Some(*term)
        {
            let (topic, signal) = (consumer.topic(REPORTS), Signal::Leads(*term).encode());
            let _ = publisher.publish(topic, signal.into(), Qos::AtMostOnce, false);
        }
    }
}

/// Subscribes, so that whatever is published next will be heard.
async fn subscribe(consumer: &Consumer, publisher: &Publisher) -> Option<Copies> {
    let mut copies = Copies::default();
    let (packets, mut plain) = match publisher.has_subscription_ids() {
        true => copies.plan(&consumer.filters, &[]),
        false => (Vec::new(), consumer.filters.clone()),
    };
    let at_qos_0 = |filter| (filter, Qos::AtMostOnce);
    for (filters, id) in packets {
        let filters = filters.into_iter().map(|(filter, _)| at_qos_0(filter));
        publisher.subscribe_identified(filters.collect(), id);
    }
    let own = [MARKS, REPORTS].map(|it| consumer.topic(it));
    plain.extend(own.into_iter().filter(|it| !consumer.matches(it)));
    publisher.subscribe(plain.into_iter().map(at_qos_0)).ok()?;
    publisher.flushed_unless_ended().await.then_some(copies)
}
