//! One connection of an [`Inbox`](crate::consumer::inbox::Inbox): its settings, its start, and the waits for its events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{DisconnectReason, Event, Events, Incoming, Persistence, Qos};
use replica::Step;
use replica::consumer::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::backlog::Backlog;
use super::catch_up::{CatchUp, Parts};
use super::consume::Consumer;
use super::copies::Packet;
use super::idle_check::IdleCheck;
use super::listener::MARKS;
use super::loss_watch::LossWatch;
use super::window::Window;
use super::{ConsumeOptions, MAX_INCOMING, standby_buffers};
use crate::error::{Error, Result};
use crate::messaging::message::call_error;
use crate::messaging::{BUFFER_BYTES, LastWill, PublishOptions};
use crate::node::leadership::{FINISH_TIMEOUT, Leadership};

const PERSISTENCE: Persistence = Persistence::new(Duration::from_hours(7 * 24), MAX_INCOMING);

/// How many publishes a handler may be ahead of the connection.
const MAX_QUEUED: usize = 64;

/// A time without messages that counts as a pause, and the same in commit times.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_COMMITS: u32 = 2;

/// How long connecting may take before another node gets a chance, and the same in commit times.
const CONNECT_LIMIT: Duration = Duration::from_secs(8);
const CONNECT_COMMITS: u32 = 10;

/// How many messages may wait. Mosquitto 2.0.11 sends a whole backlog at once, and again to the next connection.
const MAX_WAITING: usize = 1 << 17;

/// For how many marks a listener can say that messages were missed.
const MAX_CHECKED_MARKS: usize = 16;

pub(super) struct Connection {
    pub(super) events: Events,
    pub(super) window: Window,
    pub(super) leadership: Arc<Leadership>,
    /// How many filters the broker has yet to grant.
    pub(super) pending: usize,
    /// All filters are granted, and differ from the recorded ones.
    pub(super) is_record_due: bool,
    /// Set while the SUBSCRIBE is put off. The filters count as granted meanwhile.
    pub(super) subscribe_by: Option<Instant>,
    /// Whether any message has come that needs an acknowledgement.
    pub(super) awaits_ack: bool,
    /// No further message follows on this connection.
    pub(super) has_overflowed: bool,
    pub(super) idle: IdleCheck,
    pub(super) catch_up: Option<Box<CatchUp>>,
    pub(super) backlog: Backlog,
    /// The latest marks before which the session should have had every message, or `None` while there are other gaps.
    pub(super) checked_marks: Option<VecDeque<u64>>,
    /// The last start that messages with QoS 0 have overtaken, until it arrives.
    pub(super) overtaken_start: Option<u64>,
}

pub(super) async fn until_connected(
    events: &mut Events,
    on_retry: impl Fn(&DisconnectReason),
) -> Result<()> {
    loop {
        match events.next().await.ok_or(Error::Closed)? {
            Event::Connected { .. } => return Ok(()),
            Event::Disconnected { reason, .. } if reason.is_permanent() => {
                return Err(reason.into());
            }
            Event::Disconnected { reason, .. } => on_retry(&reason),
            _ => {}
        }
    }
}

/// Reports and backs off if connecting takes long, although the node itself reaches the broker.
pub(super) async fn report_unreachable(consumer: &Consumer) -> ! {
    let node = &consumer.node;
    loop {
        let limit = CONNECT_LIMIT.max(CONNECT_COMMITS * node.kv().commit_time());
        let mut status = node.watch_status();
        if timeout(
            limit,
            status.wait_for(|it| !it.brokers.iter().any(|it| it.connected)),
        )
        .await
        .is_ok()
        {
            sleep(PAUSE).await;
        } else {
            consumer.set_step(Step::Unreachable);
            consumer.back_off();
        }
    }
}

impl Connection {
    pub(super) fn subscribe(&mut self, packets: Vec<Packet>, plain: Vec<String>) -> Result<()> {
        (self.pending, self.subscribe_by) = (plain.len(), None);
        let publisher = self.window.out.publisher();
        for (filters, id) in packets {
            self.pending += filters.len();
            publisher.subscribe_identified(filters, id);
        }
        let subscribed = publisher.subscribe(plain.into_iter().map(|it| (it, Qos::AtLeastOnce)));
        subscribed.map_err(|error| call_error(error.into(), ""))
    }

    /// Subscribes to the marks, and sends the one up to which the connection catches up. Call this after `subscribe`.
    ///
    /// With `must_wait`, the mark could overtake a subscription that the session lacks so far.
    pub(super) async fn follow_marks(
        &mut self,
        consumer: &Consumer,
        must_wait: bool,
    ) -> Result<()> {
        let (topic, publisher) = (consumer.topic(MARKS), self.window.out.publisher());
        if self.window.progress.is_some() && !consumer.matches(&topic) {
            let subscribed = publisher.subscribe([(topic, Qos::AtLeastOnce)]);
            subscribed.map_err(|error| call_error(error.into(), ""))?;
        } else if self.window.progress.is_some() {
            publisher.unsubscribe_inherited(vec![topic]);
        }
        let Some(catch_up) = &mut self.catch_up else {
            return Ok(());
        };
        if must_wait {
            publisher.flushed_unless_ended().await;
        }
        catch_up.request_end(consumer, &mut self.window).await
    }

    /// Notes a message with QoS 1, even one that is skipped.
    pub(super) fn on_packet(&mut self, consumer: &Consumer, message: &Incoming) {
        let is_first = !std::mem::replace(&mut self.awaits_ack, true);
        if let Some(catch_up) = &mut self.catch_up
            && is_first
            && message.packet_id == Some(1)
            && consumer.signal(message).is_none()
        {
            catch_up.on_new_session();
        }
    }

    /// Sends the last report of this connection.
    pub(super) async fn end_reports(&mut self) {
        let may_repeat = self.catch_up.as_ref().is_some_and(|it| it.may_repeat());
        self.window.end_reports(may_repeat).await;
    }

    /// Passes on the messages that the next leader may lack. Call this after [`end_reports`](Self::end_reports).
    pub(super) async fn offer_buffer(&self, consumer: &Consumer) {
        if let Some(progress) = &self.window.progress {
            let offering = standby_buffers::offer(consumer, progress, self.window.out.publisher());
            tokio::select! {
                biased;
                () = self.leadership.lost() => {}
                _ = timeout(FINISH_TIMEOUT, offering) => {}
            }
        }
    }

    /// Fills in from the buffer what the broker has dropped before the message with this checksum.
    pub(super) async fn on_gap(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        next: u32,
    ) -> Result<()> {
        self.checked_marks = None;
        if self.catch_up.is_none()
            && let Some(mut catch_up) = CatchUp::begin(consumer, &mut self.window, false).await?
        {
            catch_up.request_end(consumer, &mut self.window).await?;
            self.catch_up = Some(Box::new(catch_up));
        }
        if let Some((catch_up, mut parts)) = self.merging(consumer, losses).await? {
            catch_up.on_gap(&mut parts, next);
        }
        Ok(())
    }

    /// Takes a message for the handler.
    pub(super) async fn push(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        message: Incoming,
    ) -> Result<()> {
        let has_dup_flag = message.has_dup_flag;
        let Some(mut waiting) = self.window.admit(consumer, losses, message) else {
            return Ok(());
        };
        waiting.ahead_of = self.overtaken_start.filter(|_| waiting.packet_id.is_none());
        self.backlog.on_message();
        if self.catch_up.is_some()
            && let Some((catch_up, mut parts)) = Box::pin(self.merging(consumer, losses)).await?
        {
            return Box::pin(catch_up.on_message(&mut parts, waiting, has_dup_flag)).await;
        }
        self.window.append(waiting);
        Ok(())
    }

    /// Takes a message on the consumer's own topics.
    pub(super) async fn on_signal(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        signal: &Signal,
    ) -> Result<()> {
        let mut has_merged = false;
        if let Some((catch_up, mut parts)) = self.merging(consumer, losses).await? {
            has_merged = catch_up.on_signal(&mut parts, signal).await;
        }
        match *signal {
            Signal::Mark(mark) | Signal::Start(mark) => {
                self.overtaken_start.take_if(|it| *it == mark);
                if let Some(marks) = &mut self.checked_marks {
                    marks.push_front(mark);
                    marks.truncate(MAX_CHECKED_MARKS);
                }
                self.window.pass_mark(mark).await?;
            }
            Signal::Starting(start) => self.overtaken_start = Some(start),
            Signal::Missed {
                mark,
                count,
                filters,
            } if filters == consumer.filters_checksum() => {
                if let Some(marks) = self.checked_marks.as_mut().filter(|it| it.contains(&mark)) {
                    // The other listeners say the same.
                    marks.retain(|it| *it != mark);
                    losses.on_missed(count);
                }
            }
            _ => {}
        }
        if has_merged {
            (self.catch_up, self.checked_marks) = (None, Some(VecDeque::new()));
            self.backlog.on_merged(consumer);
        }
        Ok(())
    }

    /// No message has come for a while.
    pub(super) async fn on_pause(&mut self, consumer: &Consumer) -> Result<()> {
        if let Some(progress) = &mut self.window.progress {
            progress.flush().await?;
        }
        match &mut self.catch_up {
            Some(catch_up) => catch_up.repeat_request(consumer, &mut self.window).await,
            None => Ok(()),
        }
    }

    /// Returns the merge that is under way, once it can take messages.
    async fn merging<'a, 'b>(
        &'a mut self,
        consumer: &'a Consumer,
        losses: &'a mut LossWatch<'b>,
    ) -> Result<Option<(&'a mut CatchUp, Parts<'a, 'b>)>> {
        let window = &mut self.window;
        if let Some(catch_up) = &mut self.catch_up
            && !catch_up.prepare(consumer, window).await?
        {
            self.catch_up = None;
        }
        let parts = Parts {
            consumer,
            window,
            losses,
        };
        Ok(self.catch_up.as_deref_mut().map(|it| (it, parts)))
    }

    /// Whether the listener hears the messages that arrive now, so that the next connection can fill them in.
    pub(super) fn is_heard(&self, consumer: &Consumer) -> bool {
        self.window.progress.is_some() && consumer.listener.state().buffer.is_on()
    }

    /// Whether the listener has every message that this connection has not handled.
    pub(super) fn is_backed_up(&self, consumer: &Consumer) -> bool {
        self.window.progress.is_some() && consumer.listener.state().buffer.is_complete()
    }

    /// Returns the next event, or `None` if the handler is to be called with the messages so far.
    pub(super) async fn next_for_batch(&mut self, consumer: &Consumer) -> Option<Event> {
        if self.window.is_full(consumer) {
            return None;
        }
        if let Some(event) = self.events.try_next() {
            return Some(event);
        }
        let patience = self.window.patience(consumer.options.batch_wait);
        if patience.is_zero() || self.has_overflowed {
            return None;
        }
        timeout(patience, self.events.next()).await.ok()?
    }

    /// Returns the next event, or `None` after a pause.
    pub(super) async fn next_event(&mut self, consumer: &Consumer) -> Result<Option<Event>> {
        if let Some(event) = self.events.try_next() {
            return Ok(Some(event));
        }
        if self.catch_up.is_none() && self.pending == 0 {
            self.backlog.on_idle(consumer);
        }
        let pause = PAUSE.max(PAUSE_COMMITS * consumer.node.shared().commit_time.get());
        if let Ok(event) = timeout(pause, self.events.next()).await {
            return event.map(Some).ok_or(Error::Closed);
        }
        if self.window.out.publisher().is_broker_silent() {
            consumer.set_step(Step::Unreachable);
        } else if self.pending == 0 {
            if self.catch_up.is_none() {
                self.backlog.on_passed();
            }
            consumer.set_step(Step::Waiting);
            // The messages that the handler was waiting with have expired.
            consumer.end_wait();
        }
        Ok(None)
    }

    /// Completes the pending publishes and acknowledgements while the lease lasts. A hand-over waits for that.
    pub(super) async fn close(self) {
        tokio::select! {
            biased;
            () = self.leadership.lost() => {}
            () = self.window.out.publisher().disconnect_within(FINISH_TIMEOUT) => {}
        }
    }
}

pub(super) fn availability(options: &ConsumeOptions) -> Option<LastWill> {
    let retain = PublishOptions::default().retain(true);
    Some(LastWill::new(options.availability.as_ref()?, "offline", retain).birth("online"))
}

pub(super) fn session_options(
    mut options: mqtt::Options,
    consumer: &ConsumeOptions,
    doubts_dup_flags: bool,
) -> mqtt::Options {
    options.persistence = Some(Persistence {
        // The next batch arrives while the handler works on this one.
        window: PERSISTENCE.window.max(2 * consumer.limit() as u16),
        retain_as_published: consumer.retain_as_published,
        doubts_dup_flags,
        ..PERSISTENCE
    });
    options.max_packet = mqtt::MQTT_MAX_PACKET;
    (options.inbound_queue, options.inbound_bytes) = (MAX_WAITING, BUFFER_BYTES);
    options.outbound_queue = MAX_QUEUED;
    options
}
