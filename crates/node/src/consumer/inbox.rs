//! The leader's connection to a consumer's session.
//!
//! ```text
//! CONNECT, read the records ─► check the lease ─► SUBSCRIBE ─► unsubscribe from dropped filters, record
//!    ▲                                               └─► messages …
//!    └──── the connection breaks, or its buffer has overflowed
//! ```
//!
//! Every connection subscribes, even to a session that is present: a leader may have died right after creating it. But
//! with MQTT 3.1.1 each SUBSCRIBE adds all retained messages to the broker's queue. So a connection that finds a backlog
//! subscribes only after that, and a handler that keeps failing does not fill the queue.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqtt::{DisconnectReason, Event, Incoming, Publisher, Qos, SessionSetup, rt};
use replica::Step;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::backlog::Backlog;
use super::catch_up::CatchUp;
use super::consume::Consumer;
use super::copies::{Copies, Kind, Packet};
use super::exact::{Exact, STAMP, round_trip, settled};
use super::idle_check::{IdleAction, IdleCheck};
use super::inbox_connection::{
    Connection, availability, report_unreachable, session_options, until_connected,
};
use super::listener::MARKS;
use super::loss_watch::LossWatch;
use super::prepared::Prepared;
use super::progress::Progress;
use super::recorded_filters::RecordedFilters;
use super::window::Window;
use super::withheld::Withheld;
use super::{MAX_INCOMING, Output};
use crate::boxed::{Boxed, boxed};
use crate::clock;
use crate::error::messaging::MessagingError;
use crate::error::{Error, Result};
use crate::messaging::message::{PROPERTIES_DROPPED, checksum};
use crate::messaging::time_slice::TimeSlice;
use crate::messaging::traits::BrokerTraits;
use crate::node::leadership::Leadership;

/// Some brokers hang up instead of refusing a filter or a publish. This many hang-ups in a row count as a refusal.
const MAX_HANG_UPS: u32 = 5;

/// The first pause between connections that make no progress. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long a backlog may put off the SUBSCRIBE of MQTT 3.1.1.
const SUBSCRIBE_DELAY: Duration = Duration::from_mins(1);

pub(super) struct Inbox<'a> {
    consumer: &'a Consumer,
    pub(super) recorded: RecordedFilters,
    losses: LossWatch<'a>,
    copies: Copies,
    withheld: Withheld,
    /// How often the node itself had connected when the session was last opened. That grows if the broker restarts.
    node_connects: u64,
    connection: Option<Connection>,
    /// Why the broker refused a publish of the last connection.
    refusal: Option<String>,
    /// Whether the handler has had the retained messages under this leadership.
    has_begun: bool,
    hang_ups: u32,
    slice: TimeSlice,
}

impl<'a> Inbox<'a> {
    pub(super) fn new(consumer: &'a Consumer) -> Inbox<'a> {
        Inbox {
            consumer,
            recorded: RecordedFilters::default(),
            losses: LossWatch::new(consumer),
            copies: Copies::default(),
            withheld: Withheld::default(),
            node_connects: 1,
            connection: None,
            refusal: None,
            has_begun: false,
            hang_ups: 0,
            slice: TimeSlice::new(),
        }
    }

    /// Waits for messages to handle. Returns `None` once the lead is being handed over.
    pub(super) async fn next(
        &mut self,
        leadership: &Arc<Leadership>,
    ) -> Result<Option<(&mut Window, &mut LossWatch<'a>)>> {
        if leadership.is_stop_requested() {
            return Ok(None);
        }
        tokio::select! {
            biased;
            received = self.receive(leadership) => received?,
            () = leadership.stop_requested() => {}
        }
        let connection = self
            .connection
            .as_mut()
            .filter(|_| !leadership.is_stop_requested());
        Ok(connection.map(|it| (&mut it.window, &mut self.losses)))
    }

    /// Ends this leader's turn.
    pub(super) async fn finish(&mut self) {
        self.consumer.set_step(Step::Connecting);
        self.consumer.end_wait();
        if let Some(connection) = &mut self.connection {
            // The successor could not see a gap before its first message. An inactive connection has discarded some.
            if connection.window.out.is_active()
                && !connection.is_backed_up(self.consumer)
                && let Some(Event::Message(next)) = connection.events.try_next()
            {
                self.losses
                    .on_message(&next.topic, next.packet_id, next.duplicate);
            }
            connection.end_reports().await;
            Box::pin(connection.offer_buffer(self.consumer)).await;
            self.losses.on_merge_ended();
            self.losses
                .report(|| connection.window.out.kv(), false)
                .await;
        }
        self.losses.on_lead_ended();
        self.has_begun = false;
        self.close().await;
    }

    async fn close(&mut self) {
        // In a task, so that it completes even if this future is dropped.
        if let Some(connection) = self.connection.take() {
            self.hang_ups = 0;
            let _ = rt::spawn(boxed(connection.close())).await;
        }
    }

    /// Fills the window with the messages that are waiting, and waits if there are none.
    async fn receive(&mut self, leadership: &Arc<Leadership>) -> Result<()> {
        if self.connection.as_ref().is_some_and(|it| it.is_record_due) {
            Box::pin(self.record_filters()).await;
        }
        loop {
            poll_fn(|cx| self.slice.poll_proceed(cx)).await;
            let Some(connection) = &mut self.connection else {
                self.connection = Some(self.connect(leadership).await?);
                continue;
            };
            let out = connection.window.out.clone();
            // After a disconnect, the remaining events say why.
            if out.publisher().epoch().is_some() && !out.is_active() {
                (self.connection, self.hang_ups) = (None, self.hang_ups.max(1));
                continue;
            }
            let event = if out.is_active() && !connection.window.is_empty() {
                match connection.next_for_batch(self.consumer).await {
                    None => return Ok(()),
                    event => event,
                }
            } else if connection.has_overflowed && out.is_active() {
                connection.end_reports().await;
                self.close().await;
                continue;
            } else {
                self.wait_for_event(&out).await?
            };
            match event {
                Some(event) => self.dispatch(event, &out).await?,
                None => self.on_silence(&out).await?,
            }
        }
    }

    /// Waits for the next event while the window is empty. Returns `None` if the broker stays silent.
    async fn wait_for_event(&mut self, out: &Output) -> Result<Option<Event>> {
        let connection = self.connection.as_mut().expect("`receive` has connected");
        if self.consumer.options.retained && !self.has_begun {
            self.has_begun = settled(out).await.is_ok();
        }
        if connection
            .subscribe_by
            .is_some_and(|at| at <= Instant::now())
            && out.is_active()
        {
            connection.subscribe(Vec::new(), self.consumer.filters.clone())?;
        }
        if connection.catch_up.is_none()
            && connection.pending == 0
            && !self.consumer.traits().is_testing()
            && connection.backlog.needs_marker()
        {
            self.losses.request_marker(out.publisher());
        }
        connection.next_event(self.consumer).await
    }

    /// The backlog has ended. Subscribes next if that was put off, and otherwise checks for losses and a dead connection.
    async fn on_silence(&mut self, out: &Output) -> Result<()> {
        let connection = self.connection.as_mut().expect("`receive` has connected");
        let paused = Box::pin(connection.on_pause(self.consumer)).await;
        self.consumer.unless_interrupted(paused, out)?;
        if let Some(at) = &mut connection.subscribe_by {
            *at = Instant::now();
            return Ok(());
        }
        if !self.consumer.traits().is_testing() && self.withheld.needs_packet() {
            self.losses.request_marker(out.publisher());
        }
        self.losses.on_pause(out.publisher());
        self.losses.report(|| out.kv(), false).await;
        self.check_idle(out);
        Ok(())
    }

    /// Handles one event of the connection.
    async fn dispatch(&mut self, event: Event, out: &Output) -> Result<()> {
        let connection = self.connection.as_mut().expect("`receive` has connected");
        match event {
            Event::Message(message) if out.is_active() => {
                connection.idle = IdleCheck::default();
                self.on_message(message, out).await?
            }
            Event::Oversized {
                topic,
                size,
                packet_id,
            } if out.is_active() => {
                let max = MAX_INCOMING >> 20;
                self.consumer.warn(&format!(
                    "skipped a message of {size} bytes on {topic:?}: the limit is {max} MiB"
                ));
                self.losses.on_message(&topic, packet_id, true);
                self.losses.add(1);
                connection.window.skip(packet_id);
            }
            Event::Overflowed => connection.has_overflowed = true,
            // The next connection fills them in.
            Event::Dropped { .. } if connection.is_heard(self.consumer) => {
                connection.has_overflowed = true;
            }
            Event::Subscribed { filter } | Event::SubscribeRefused { filter, .. }
                if filter == self.consumer.topic(MARKS) => {}
            // Any further subscription is that of the marker.
            Event::SubscribeRefused { .. } if connection.pending == 0 => {}
            Event::Subscribed { .. } if connection.pending == 0 => {
                self.losses.send_marker(out.publisher());
            }
            Event::SubscribeRefused { ref filter, .. }
                if self.consumer.filters.contains(filter) =>
            {
                Box::pin(self.restore_former_filters(out)).await;
                self.on_event(event)?;
            }
            // A former filter may be forbidden by now.
            Event::Subscribed { .. } | Event::SubscribeRefused { .. } => {
                connection.pending -= 1;
                if connection.pending == 0 && out.is_active() {
                    self.consumer.set_step(Step::Waiting);
                    connection.is_record_due = self.recorded.is_outdated;
                    // That takes round trips, for which a first batch need not wait.
                    if connection.window.is_empty() {
                        Box::pin(self.record_filters()).await;
                    }
                }
            }
            event => self.on_event(event)?,
        }
        Ok(())
    }

    fn check_idle(&mut self, out: &Output) {
        let node = &self.consumer.node;
        // The broker's tests use the marker's topic.
        let checks = node.has_replicas() && !self.consumer.traits().is_testing();
        let connection = self.connection.as_mut().filter(|_| checks);
        match connection.and_then(|it| {
            it.idle
                .on_pause(node.shared().commit_time.get(), clock::now())
        }) {
            Some(IdleAction::SendMarker) => self.losses.request_marker(out.publisher()),
            Some(IdleAction::Reconnect) => {
                self.consumer.warn_rarely("idle", || {
                    "the broker does not deliver a test message to the session; reconnecting"
                        .to_owned()
                });
                self.connection = None;
            }
            None => {}
        }
    }

    async fn on_message(&mut self, mut message: Incoming, out: &Output) -> Result<()> {
        // MQTT 3.1.1 replays retained messages for every SUBSCRIBE.
        let kind = match message.retained && !out.publisher().is_v5() {
            true => Kind::Copy,
            false => self.copies.judge(&message, &self.consumer.filters),
        };
        if kind == Kind::Doubtful && self.consumer.traits().sends_copies.get() != Some(&false) {
            message.duplicate = true;
            if self.consumer.options.is_exact {
                self.losses.doubt_count();
            }
            self.consumer.warn_rarely("copy", || format!(
                "two of its filters, or a new and a former one, match {:?}, so such messages may be handled and counted twice; \
                 use MQTT 5, set Mosquitto's allow_duplicate_messages false, or let no filters overlap",
                message.topic
            ));
        }
        let (consumer, packet_id) = (self.consumer, message.packet_id);
        let (is_copy, has_gaps) = (
            kind == Kind::Copy,
            consumer.traits().keeps_ids.get() != Some(&false),
        );
        if let Some(connection) = self.connection.as_mut().filter(|_| packet_id.is_some()) {
            connection.on_packet(consumer, &message);
        }
        if let Some(id) = packet_id.filter(|_| has_gaps) {
            let earlier = self.withheld.on_packet(&message, id, is_copy);
            self.losses.on_deliveries(earlier.deliveries);
            if let Some((copy, is_needed)) = earlier.copy {
                Box::pin(self.pass_on(copy, !is_needed, out)).await?;
            }
        }
        let follows_gap = (self.losses).on_message(&message.topic, packet_id, message.duplicate);
        if let Some(connection) = self.connection.as_mut().filter(|_| follows_gap) {
            let next = checksum(&message.topic, &message.payload);
            let filling = Box::pin(connection.on_gap(consumer, &mut self.losses, next));
            consumer.unless_interrupted(filling.await, out)?;
        }
        if is_copy && has_gaps && packet_id.is_some() && self.withheld.hold(&message) {
            return Ok(());
        }
        self.pass_on(message, is_copy, out).await
    }

    /// Passes a message on to the handler, or acknowledges it in its turn.
    async fn pass_on(&mut self, message: Incoming, is_copy: bool, out: &Output) -> Result<()> {
        let (consumer, packet_id) = (self.consumer, message.packet_id);
        let is_wanted = !is_copy && self.is_wanted(&message, out).await;
        self.losses.report(|| out.kv(), true).await;
        let Some(connection) = &mut self.connection else {
            return Ok(());
        };
        let expired = connection.window.expire_receipt(consumer, packet_id).await;
        consumer.unless_interrupted(expired, out)?;
        if is_wanted {
            let pushed = connection.push(consumer, &mut self.losses, message).await;
            return consumer.unless_interrupted(pushed, out).map(drop);
        }
        if message.topic == consumer.own_topic && connection.catch_up.is_none() {
            connection.backlog.on_passed();
        }
        if let Some(signal) = consumer.signal(&message).filter(|_| !is_copy) {
            let taken = Box::pin(connection.on_signal(consumer, &mut self.losses, &signal)).await;
            consumer.unless_interrupted(taken, out)?;
        }
        connection.window.skip(packet_id);
        Ok(())
    }

    fn connect<'b>(&'b mut self, leadership: &'b Arc<Leadership>) -> Boxed<'b, Result<Connection>> {
        Box::pin(async move {
            self.consumer.set_step(Step::Connecting);
            sleep(RETRY_PAUSE * ((1 << self.hang_ups.min(MAX_HANG_UPS)) - 1)).await;
            let connects = self.consumer.node.shared().connects.load(Ordering::Relaxed);
            // After a broken connection, the node itself may not have noticed a restart yet.
            let may_have_restarted = self.hang_ups > 0 || connects > self.node_connects;
            let options = session_options(
                self.consumer.endpoint.options().await?,
                &self.consumer.options,
                may_have_restarted,
            );
            let setup = match availability(&self.consumer.options) {
                Some(will) => will.setup(self.consumer.client_id()),
                None => SessionSetup::without_will(self.consumer.client_id(), Vec::new()),
            };
            let (publisher, mut events) = mqtt::connect(options, move |_| setup.clone())?;
            let (consumer, kv) = (self.consumer, leadership.kv());
            let connecting = async {
                let warn =
                    |reason: &_| consumer.warn_rarely("connect", || format!("{reason}; retrying"));
                tokio::select! {
                    connected = until_connected(&mut events, warn) => connected?,
                    never = report_unreachable(consumer) => match never {},
                }
                consumer.await_listener().await;
                Result::Ok(())
            };
            let fetching = async {
                let prepared = Box::pin(Prepared::fetch(consumer, &kv));
                let recording = Box::pin(self.recorded.prepare(consumer, &kv));
                let (prepared, recorded, ()) =
                    tokio::join!(prepared, recording, self.losses.load());
                Ok(recorded.and(prepared))
            };
            let ((), prepared) = tokio::try_join!(connecting, fetching)?;
            self.node_connects = connects.max(1);
            if !publisher.is_resumed() {
                self.on_new_session();
            }
            self.losses.on_connected(&publisher);
            self.withheld = Withheld::default();
            let out = Output::new(publisher, leadership);
            let mut connection = Connection {
                events,
                window: Window::new(out.clone()),
                leadership: Arc::clone(leadership),
                pending: consumer.filters.len(),
                is_record_due: false,
                subscribe_by: None,
                awaits_ack: false,
                has_overflowed: false,
                idle: IdleCheck::default(),
                catch_up: None,
                backlog: Backlog::new(consumer),
                checked_marks: None,
                overtaken_start: None,
            };
            if let Some(prepared) = consumer.unless_interrupted(prepared, &out)?
                && out.is_active()
            {
                let opened = Box::pin(self.open(&mut connection, prepared)).await;
                consumer.unless_interrupted(opened, &out)?;
            }
            let testing =
                BrokerTraits::test(Arc::clone(&consumer.endpoint), consumer.own_topic.clone());
            rt::spawn(boxed(testing));
            consumer.test_drops();
            Ok(connection)
        })
    }

    /// Subscribes, and does what the options ask for on a new connection.
    async fn open(&mut self, connection: &mut Connection, mut prepared: Prepared) -> Result<()> {
        let (consumer, out) = (self.consumer, connection.window.out.clone());
        let (options, publisher) = (&consumer.options, out.publisher());
        let was_subscribed = publisher.is_resumed() && self.recorded.are_current();
        let has_lost_keys = publisher.is_resumed() && self.recorded.was_missing;
        prepared.use_copies(consumer, has_lost_keys).await;
        self.has_begun &= publisher.is_resumed();
        let (is_beginning, will) = (options.retained && !self.has_begun, availability(options));
        let (packets, plain) = self.plan_subscriptions(publisher);
        let is_subscribing_anew = !publisher.is_resumed() || !was_subscribed && !packets.is_empty();
        let committed = prepared.exact.as_ref().map(|(it, _)| &it.reports[..]);
        connection.window.progress =
            Progress::begin(consumer, &out, committed.unwrap_or_default()).await?;
        connection.catch_up =
            (CatchUp::begin(consumer, &mut connection.window, true).await?).map(Box::new);
        let subscribing = async {
            let may_wait = was_subscribed && !publisher.is_v5();
            if let Some(loaded) = prepared.exact {
                let resumed =
                    Exact::resume(consumer, &out, &connection.events, &mut self.losses, loaded);
                connection.window.exact = Some(resumed.await?);
            } else if may_wait {
                round_trip(consumer, &out).await?;
            }
            if may_wait && connection.events.has_message() {
                connection.pending = 0;
                connection.subscribe_by = Some(Instant::now() + SUBSCRIBE_DELAY);
                consumer.set_step(Step::Waiting);
            } else {
                connection.subscribe(packets, plain)?;
            }
            connection
                .follow_marks(consumer, is_subscribing_anew)
                .await?;
            // So that no message is missed which follows the birth or the retained messages.
            if !was_subscribed && (is_beginning || will.is_some()) {
                publisher.flushed_unless_ended().await;
            }
            will.iter().for_each(|it| it.publish_birth(publisher));
            Result::Ok(())
        };
        let reading = async {
            if !is_beginning {
                return Ok(None);
            }
            let reading = consumer.read_retained(prepared.retained_connection);
            let (retained, saved) = match &mut prepared.retained_attempts {
                Some(pass) => tokio::join!(reading, pass.save(&out)),
                None => (reading.await, Ok(())),
            };
            saved.and(retained.map(Some).ok_or(MessagingError::Interrupted.into()))
        };
        let retained = match was_subscribed {
            true => tokio::try_join!(subscribing, reading)?.1,
            false => {
                subscribing.await?;
                reading.await?
            }
        };
        let window = &mut connection.window;
        window.attempts = prepared.attempts;
        if let Some(stored) = &mut window.attempts
            && let Some((record, refusal)) =
                stored.attempts.record.as_mut().zip(self.refusal.take())
        {
            record.cause = Some(refusal);
        }
        if let Some(retained) = retained {
            window
                .push_retained(retained, prepared.retained_attempts)
                .await?;
        }
        if (options.retained || will.is_some()) && consumer.broker_retains_nothing() {
            consumer.warn_rarely("unretained", || {
                "its options `retained` and `availability` need a broker that retains messages (Mosquitto: retain_available true)".to_owned()
            });
        }
        if options.retain_as_published && !publisher.is_v5() {
            consumer.warn_rarely("retain", || {
                "it cannot see the publisher's retain flag, which needs MQTT 5".to_owned()
            });
        }
        Ok(())
    }

    /// Returns the packets with subscription identifiers, and the filters that need none.
    fn plan_subscriptions(&mut self, publisher: &Publisher) -> (Vec<Packet>, Vec<String>) {
        let (wanted, former) = (self.recorded.wanted(self.consumer), self.recorded.list());
        self.copies = Copies::default();
        let (packets, plain) = match publisher.has_subscription_ids() {
            true => self.copies.plan(&wanted, &former),
            false => (Vec::new(), wanted.clone()),
        };
        self.copies.expect_unidentified(&plain);
        self.copies.expect_unidentified(&former);
        self.losses
            .on_filters_dropped(self.recorded.dropped(self.consumer));
        let is_changing = wanted != former;
        self.copies
            .learn(self.losses.former_overlap(former, is_changing));
        (packets, plain)
    }

    /// Undoes the lowering of former filters to QoS 0, after the broker has refused a new one.
    async fn restore_former_filters(&mut self, out: &Output) {
        let dropped = self.recorded.dropped(self.consumer);
        if !dropped.is_empty() {
            let _ =
                (out.publisher()).subscribe(dropped.into_iter().map(|it| (it, Qos::AtLeastOnce)));
            out.publisher().flushed_unless_ended().await;
            self.losses.add(0);
            self.losses.report(|| out.kv(), false).await;
        }
    }

    fn on_new_session(&mut self) {
        let id = self.consumer.client_id();
        if !self.recorded.exist() {
            return self.consumer.info(&format!(
                "the broker keeps its messages from now on, in the new session {id}"
            ));
        }
        self.losses.add(0);
        self.consumer.warn(&format!(
            "the broker has forgotten the session {id}, so messages may have been lost; \
             let it keep sessions across restarts (Mosquitto: persistence true and a persistence_location), \
             allow a user several connections, and let all nodes use the same end of a bridge"
        ));
    }

    async fn record_filters(&mut self) {
        if let Some(connection) = &mut self.connection
            && std::mem::take(&mut connection.is_record_due)
            && connection.window.out.is_active()
        {
            let out = connection.window.out.clone();
            self.learn_dropped_filters(&out).await;
            self.losses.report(|| out.kv(), false).await;
            self.recorded.replace(self.consumer, &out).await;
        }
    }

    async fn learn_dropped_filters(&mut self, out: &Output) {
        let existed = self.recorded.exist();
        self.recorded.swap_copy(self.consumer).await;
        if !existed && self.recorded.exist() && !out.publisher().is_resumed() {
            self.on_new_session();
        }
        let dropped = self.recorded.dropped(self.consumer);
        self.copies.expect_unidentified(&dropped);
        self.losses.on_filters_dropped(dropped);
    }

    async fn is_wanted(&mut self, message: &Incoming, out: &Output) -> bool {
        let (consumer, topic) = (self.consumer, &message.topic);
        let is_matched = consumer.matches(topic);
        if *topic == consumer.own_topic && !is_matched && message.packet_id.is_some() {
            out.publisher().unsubscribe([topic.as_str()]);
        }
        if consumer.is_own_traffic(topic) {
            return false;
        }
        // The handler gets any other topic, since a broker may have its own kinds of filters, or rewrite topics.
        if !is_matched {
            Box::pin(self.learn_dropped_filters(out)).await;
            if self.losses.is_of_former_filter(topic) {
                self.losses.add(1);
                consumer.warn_rarely("filter", || {
                    format!("discarded a message on {topic:?}, which only a former filter matches")
                });
                return false;
            }
        }
        if message.packet_id.is_none() && !consumer.may_listen() {
            self.consumer.warn_rarely("qos", || format!(
                "a message on {topic:?} arrived with QoS 0, and a failover can lose such messages; \
                 publish with QoS 1, or set Mosquitto's upgrade_outgoing_qos true"
            ));
        }
        true
    }

    fn on_event(&mut self, event: Event) -> Result<()> {
        let refused = |topic, reason| Err(MessagingError::Refused { topic, reason }.into());
        match event {
            Event::ShorterExpiry(expiry) => self.consumer.warn_rarely("expiry", || format!(
                "the broker keeps the session for only {expiry:?} without a leader, and then its messages are lost; \
                 raise the broker's maximum session expiry if an outage can take longer"
            )),
            Event::Dropped { total } => {
                // This event comes each time that the total has doubled.
                self.losses.add(total.div_ceil(2));
                self.consumer.warn(&format!(
                    "the handler is too slow, and {total} messages with QoS 0 were dropped"
                ));
            }
            Event::PropertiesDropped => {
                self.consumer.warn_rarely("properties", || PROPERTIES_DROPPED.to_owned());
            }
            Event::SubscribeRefused { filter, detail } => return refused(filter, detail),
            // The connection ends, and the next one repeats the message.
            Event::PublishRefused { topic, answer }
                if answer.is_throttled() || answer.is_mishap() =>
            {
                self.consumer.warn_rarely("publish", || {
                    format!("the broker did not take a message on {topic:?}: {answer}")
                });
            }
            Event::PublishRefused { answer, .. } if answer.is_too_large() && self.shrink() => {
                // Further refusals on this connection are for the same reason.
                (self.connection, self.hang_ups) = (None, 1);
            }
            Event::PublishRefused { topic, answer } => {
                let options = &self.consumer.options;
                let is_own = options.own_topics().any(|it| **it == *topic) || *topic == self.consumer.topic(STAMP);
                let refused: Result<()> = refused(topic.to_string(), answer.to_string());
                if options.dead_letter.is_none() || is_own {
                    return refused;
                }
                self.refusal = refused.err().map(|it| it.to_string());
            }
            Event::Disconnected { reason, .. } => return self.on_disconnected(&reason),
            _ => {}
        }
        Ok(())
    }

    fn shrink(&self) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|it| it.window.shrink(self.consumer))
    }

    fn on_disconnected(&mut self, reason: &DisconnectReason) -> Result<()> {
        let was_stuck = self.connection.as_ref().is_some_and(|it| {
            let has_acked_nothing = it.awaits_ack && it.window.out.publisher().sent_acks() == 0;
            it.pending > 0 || has_acked_nothing
        });
        let has_hung_up = matches!(
            reason.kind(),
            DisconnectReason::ClosedByBroker { .. }
                | DisconnectReason::Protocol { .. }
                | DisconnectReason::PacketTooLarge { .. }
        );
        // Some brokers hang up on a packet that is too large. Once is not enough to tell that from a broken link.
        self.hang_ups = if was_stuck && has_hung_up && !(self.hang_ups > 1 && self.shrink()) {
            self.hang_ups + 1
        } else {
            1
        };
        self.connection = None;
        let attempts = self
            .consumer
            .options
            .dead_letter
            .as_ref()
            .map_or(0, |(_, attempts)| *attempts);
        if self.hang_ups.saturating_sub(attempts) > MAX_HANG_UPS {
            return Err(Error::Refused(format!(
                "{reason}, {MAX_HANG_UPS} times in a row: check that it allows subscriptions to {:?}, and all that the handler publishes",
                self.consumer.filters
            )));
        }
        self.consumer.warn_rarely("disconnect", || match reason {
            DisconnectReason::TakenOver => {
                "another client, such as a former leader, took the session; reconnecting".to_owned()
            }
            _ => format!("{reason}; reconnecting"),
        });
        Ok(())
    }
}

impl Drop for Inbox<'_> {
    fn drop(&mut self) {
        if let Some((connection, runtime)) = self.connection.take().zip(Handle::try_current().ok())
        {
            rt::spawn_on(&runtime, boxed(connection.close()));
        }
    }
}
