//! The leader's connection to a consumer's session.
//!
//! ```text
//! read the recorded filters ─► CONNECT ─► check the lease ─► SUBSCRIBE ─► unsubscribe from dropped filters, record
//!                                 ▲                              └─► messages …
//!                                 └──── the connection breaks, or its buffer has overflowed
//! ```
//!
//! Every connection subscribes, even to a session that is present: a leader may have died right after creating it.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{DisconnectReason, Event, Events, Incoming, Persistence, Qos, SessionSetup};
use replica::{Action, Transaction};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::consumer::Consumer;
use super::message::call_error;
use super::time_slice::TimeSlice;
use super::{BUFFER_BYTES, Message, MessagingError, Output, filter};
use crate::boxed::Boxed;
use crate::error::{Error, Result};
use crate::handle::leadership::{FINISH_TIMEOUT, Leadership};

const PERSISTENCE: Persistence = Persistence {
    expiry: Duration::from_secs(7 * 24 * 3600),
    max_incoming: 16 << 20,
};

/// How many publishes a handler may be ahead of the connection.
const MAX_QUEUED: usize = 64;

/// Some brokers hang up instead of refusing a filter or a publish. This many hang-ups in a row count as a refusal.
const MAX_HANG_UPS: u32 = 5;

/// The first pause between connections that make no progress. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Inbox<'a> {
    consumer: &'a Consumer,
    filters: Vec<String>,
    /// The filters of the session at the broker, or `None` if it is not known to exist.
    recorded: Option<String>,
    /// Whether the cluster's copy of `recorded` has to be written.
    is_outdated: bool,
    connection: Option<Connection>,
    /// The packet id of the message that is being handled.
    current: Option<u16>,
    hang_ups: u32,
    /// How often each kind of warning has occurred.
    warnings: HashMap<&'static str, u64>,
    slice: TimeSlice,
}

struct Connection {
    events: Events,
    out: Output,
    leadership: Arc<Leadership>,
    /// How many filters the broker has granted.
    granted: usize,
    /// Whether any message has come that needs an acknowledgement.
    awaits_ack: bool,
}

impl<'a> Inbox<'a> {
    pub(super) fn new(consumer: &'a Consumer, filters: Vec<String>) -> Inbox<'a> {
        Inbox {
            consumer,
            filters,
            recorded: None,
            is_outdated: false,
            connection: None,
            current: None,
            hang_ups: 0,
            warnings: HashMap::new(),
            slice: TimeSlice::new(),
        }
    }

    /// Returns the next message to handle, or `None` once the lead is being handed over.
    pub(super) async fn next(
        &mut self,
        leadership: &Arc<Leadership>,
    ) -> Result<Option<(Message, Output)>> {
        poll_fn(|cx| self.slice.poll_proceed(cx)).await;
        if leadership.is_stop_requested() {
            return Ok(None);
        }
        tokio::select! {
            biased;
            received = self.receive(leadership) => received.map(Some),
            () = leadership.stop_requested() => Ok(None),
        }
    }

    /// Acknowledges the last message, unless one of its publishes may have been left out.
    pub(super) fn acknowledge(&mut self) {
        if let Some((packet_id, connection)) = self.current.take().zip(self.connection.as_ref())
            && connection.out.is_active()
        {
            connection.out.publisher().acknowledge(packet_id);
        }
    }

    pub(super) async fn close(&mut self) {
        // In a task, so that it completes even if this future is dropped.
        if let Some(connection) = self.connection.take() {
            self.hang_ups = 0;
            let _ = tokio::spawn(connection.close()).await;
        }
    }

    async fn receive(&mut self, leadership: &Arc<Leadership>) -> Result<(Message, Output)> {
        loop {
            let Some(connection) = &mut self.connection else {
                self.connection = Some(self.connect(leadership).await?);
                continue;
            };
            let out = connection.out.clone();
            // After a disconnect, the remaining events say why.
            if out.publisher().epoch().is_some() && !out.is_active() {
                self.connection = None;
                continue;
            }
            match connection.events.next().await.ok_or(Error::Closed)? {
                Event::Message(message) if out.is_active() => {
                    self.current = message.packet_id;
                    connection.awaits_ack |= message.packet_id.is_some();
                    match self.is_wanted(&message) {
                        true => return Ok((Message::new(message), out)),
                        false => self.acknowledge(),
                    }
                }
                Event::Subscribed { .. } => {
                    connection.granted += 1;
                    if connection.granted == self.filters.len()
                        && self.is_outdated
                        && out.is_active()
                    {
                        Box::pin(self.record(out.publisher())).await;
                    }
                }
                event => self.on_event(event).await?,
            }
        }
    }

    fn connect<'b>(&'b mut self, leadership: &'b Arc<Leadership>) -> Boxed<'b, Result<Connection>> {
        Box::pin(async move {
            sleep(RETRY_PAUSE * ((1 << self.hang_ups) - 1)).await;
            let node = &self.consumer.node;
            if let Ok(recorded) = node.get_str(&self.consumer.key()).await {
                self.is_outdated = recorded != Some(self.filters.join("\0"));
                self.recorded = recorded.or(self.recorded.take());
            }
            let options = session_options(node.messaging().endpoint().options().await?);
            let setup = SessionSetup::without_will(self.consumer.client_id(), Vec::new());
            let (publisher, mut events) = mqtt::connect(options, move |_| setup.clone())?;
            loop {
                match events.next().await.ok_or(Error::Closed)? {
                    Event::Connected { .. } => break,
                    Event::Disconnected { reason, .. } if reason.is_permanent() => {
                        return Err(reason.into());
                    }
                    Event::Disconnected { reason, .. } => {
                        self.warn("connect", || format!("{reason}; retrying"))
                    }
                    _ => {}
                }
            }
            if !publisher.is_resumed() {
                self.on_new_session();
            }
            let out = Output::new(publisher, leadership);
            if out.is_active() {
                let filters = self.filters.iter().map(|it| (it.clone(), Qos::AtLeastOnce));
                out.publisher()
                    .subscribe(filters)
                    .map_err(|error| call_error(error.into(), ""))?;
            }
            Ok(Connection {
                events,
                out,
                leadership: Arc::clone(leadership),
                granted: 0,
                awaits_ack: false,
            })
        })
    }

    fn on_new_session(&self) {
        let id = self.consumer.client_id();
        match self.recorded {
            None => self.consumer.info(&format!(
                "the broker keeps its messages from now on, in the new session {id}"
            )),
            Some(_) => self.consumer.warn(&format!(
                "the broker has forgotten the session {id}, so messages may have been lost; \
                 let it keep sessions across restarts (Mosquitto: persistence true), and allow a user several connections"
            )),
        }
    }

    /// Unsubscribes from the filters that only another version of the program had, and records the present ones.
    async fn record(&mut self, publisher: &mqtt::Publisher) {
        let retained = self
            .consumer
            .swap_retained_record(self.filters.join("\0"))
            .await;
        // A cluster of `elect` that was formed anew has lost the key.
        if self.recorded.is_none() && retained.is_some() {
            self.recorded = retained;
            if !publisher.is_resumed() {
                self.on_new_session();
            }
        }
        let recorded = self
            .recorded
            .iter()
            .flat_map(|it| it.split('\0').map(str::to_owned));
        let dropped = recorded.filter(|it| mqtt::is_topic_filter(it) && !self.filters.contains(it));
        publisher.unsubscribe_inherited(dropped.collect());
        let kv = self.consumer.node.kv();
        if timeout(kv.timeout(), publisher.flushed()).await.is_ok() {
            let filters = self.recorded.insert(self.filters.join("\0"));
            let put = Action::put(self.consumer.key(), filters.clone());
            if let Err(error) = kv.transact(Transaction::of([put])).await {
                self.warn("record", || {
                    format!("cannot record its filters until it next connects: {error}")
                });
            }
        }
    }

    fn is_wanted(&mut self, message: &Incoming) -> bool {
        let topic = &message.topic;
        // MQTT 3.1.1 replays these for every SUBSCRIBE.
        if message.retained {
            return false;
        }
        if !self.filters.iter().any(|it| filter::matches(it, topic)) {
            self.warn("filter", || {
                format!("skipped a message on {topic:?}, which only a former filter matches")
            });
            return false;
        }
        // A filter such as `#` also matches the cluster's own traffic.
        let root = self.consumer.node.topic_root();
        let is_below_root = |it: &String| {
            it.strip_prefix(root)
                .is_some_and(|rest| rest.starts_with('/'))
        };
        if is_below_root(topic) && !self.filters.iter().any(is_below_root) {
            return false;
        }
        if message.packet_id.is_none() {
            self.warn("qos", || format!(
                "a message on {topic:?} arrived with QoS 0, and a failover can lose such messages; \
                 publish with QoS 1, or set Mosquitto's upgrade_outgoing_qos true"
            ));
        }
        true
    }

    async fn on_event(&mut self, event: Event) -> Result<()> {
        let refused = |topic, reason| Err(MessagingError::Refused { topic, reason }.into());
        match event {
            Event::Oversized {
                topic,
                size,
                packet_id,
            } => {
                let max = PERSISTENCE.max_incoming >> 20;
                self.consumer.warn(&format!(
                    "skipped a message of {size} bytes on {topic:?}: the limit is {max} MiB"
                ));
                self.current = packet_id;
                self.acknowledge();
            }
            Event::Overflowed => self.close().await,
            Event::Dropped { total } => {
                self.consumer.warn(&format!(
                    "the handler is too slow, and {total} messages with QoS 0 were dropped"
                ));
            }
            Event::SubscribeRefused { filter, detail } => return refused(filter, detail),
            // The connection ends, and the next one repeats the message.
            Event::PublishRefused { topic, answer }
                if answer.is_throttled() || answer.is_mishap() =>
            {
                self.warn("publish", || {
                    format!("the broker did not take a message on {topic:?}: {answer}")
                });
            }
            Event::PublishRefused { topic, answer } => {
                return refused(topic.to_string(), answer.to_string());
            }
            Event::Disconnected { reason, .. } => return self.on_disconnected(&reason),
            _ => {}
        }
        Ok(())
    }

    fn on_disconnected(&mut self, reason: &DisconnectReason) -> Result<()> {
        let was_stuck = self.connection.take().is_some_and(|it| {
            let has_acked_nothing = it.awaits_ack && it.out.publisher().sent_acks() == 0;
            it.granted < self.filters.len() || has_acked_nothing
        });
        let has_hung_up = matches!(
            reason.kind(),
            DisconnectReason::ClosedByBroker { .. }
                | DisconnectReason::Protocol { .. }
                | DisconnectReason::PacketTooLarge { .. }
        );
        self.hang_ups = if was_stuck && has_hung_up {
            self.hang_ups + 1
        } else {
            1
        };
        if self.hang_ups > MAX_HANG_UPS {
            return Err(Error::Refused(format!(
                "{reason}, {MAX_HANG_UPS} times in a row: check that it allows subscriptions to {:?}, and all that the handler publishes",
                self.filters
            )));
        }
        self.warn("disconnect", || match reason {
            DisconnectReason::TakenOver => {
                "another client, such as a former leader, took the session; reconnecting".to_owned()
            }
            _ => format!("{reason}; reconnecting"),
        });
        Ok(())
    }

    /// Logs the 1st, 10th, 100th and so on of each kind of warning.
    fn warn(&mut self, kind: &'static str, text: impl FnOnce() -> String) {
        match *self
            .warnings
            .entry(kind)
            .and_modify(|count| *count += 1)
            .or_insert(1)
        {
            1 => self.consumer.warn(&text()),
            count if count == 10_u64.pow(count.ilog10()) => self
                .consumer
                .warn(&format!("{} ({count} times so far)", text())),
            _ => {}
        }
    }
}

impl Drop for Inbox<'_> {
    fn drop(&mut self) {
        if let Some((connection, runtime)) = self.connection.take().zip(Handle::try_current().ok())
        {
            runtime.spawn(connection.close());
        }
    }
}

impl Connection {
    /// Completes the pending publishes and acknowledgements while the lease lasts. A hand-over waits for that.
    async fn close(self) {
        tokio::select! {
            biased;
            () = self.leadership.lost() => {}
            () = self.out.publisher().disconnect_within(FINISH_TIMEOUT) => {}
        }
    }
}

fn session_options(mut options: mqtt::Options) -> mqtt::Options {
    options.persistence = Some(PERSISTENCE);
    options.max_packet = mqtt::MQTT_MAX_PACKET;
    (options.inbound_queue, options.inbound_bytes) = (1 << 17, BUFFER_BYTES);
    options.outbound_queue = MAX_QUEUED;
    options
}
