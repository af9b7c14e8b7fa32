//! Fills in the messages that the session lacks from this node's buffer: on each new connection, and after a gap.
//!
//! `crates/replica/src/consumer/merge.rs` has the rules. This file publishes the marks, and waits for the listener, whose
//! connection can be behind that of the session.

use mqtt::Incoming;
use replica::consumer::{Merge, Merged, Signal};
use tokio::time::Instant;

use super::consume::Consumer;
use super::listener::State;
use super::loss_watch::LossWatch;
use super::standby_buffers;
use super::waiting::Waiting;
use super::window::Window;
use crate::error::Result;
use crate::messaging::BUFFER_BYTES;

/// How many messages beyond two batches a leader may have handled without reporting them.
const UNREPORTED: usize = 256;

pub(super) struct CatchUp {
    /// `None` until the listener has heard all reports.
    merge: Option<Merge<Waiting>>,
    is_new_session: bool,
    is_new_connection: bool,
    /// The marks and fences that the listener has yet to be seen with, and when they were published.
    unheard: Vec<(u64, Instant)>,
    /// The listener has all that the session had received at this time.
    heard_until: Option<Instant>,
    /// The listener has missed a mark, so there is no use in waiting for it.
    has_lost_listener: bool,
    /// Each fence and mark that ends the merge.
    ends: Vec<(u64, u64)>,
    /// When such a mark counts as dropped, unless the session delivers further messages with QoS 1.
    resend_at: Instant,
    held_bytes: usize,
    /// How many of the next messages from the buffer a handler may have seen.
    repeats: usize,
}

/// The parts of a connection that a [`CatchUp`] works on.
pub(super) struct Parts<'a, 'b> {
    pub(super) consumer: &'a Consumer,
    pub(super) window: &'a mut Window,
    pub(super) losses: &'a mut LossWatch<'b>,
}

impl CatchUp {
    /// Begins to catch up, if the listener is subscribed and the broker has passed the test of its packet ids.
    /// [`request_end`](Self::request_end) has to follow.
    pub(super) async fn begin(
        consumer: &Consumer,
        window: &mut Window,
        is_new_connection: bool,
    ) -> Result<Option<CatchUp>> {
        let may_merge = consumer.listener.state().is_subscribed
            && consumer.traits().keeps_ids.get() == Some(&true);
        let Some(progress) = window.progress.as_mut().filter(|_| may_merge) else {
            return Ok(None);
        };
        progress.flush().await?;
        let now = Instant::now();
        Ok(Some(CatchUp {
            merge: None,
            is_new_session: is_new_connection && !window.out.publisher().is_resumed(),
            is_new_connection,
            unheard: vec![(progress.fence(false).await?, now)],
            heard_until: None,
            has_lost_listener: false,
            ends: Vec::new(),
            resend_at: consumer.echo_deadline(),
            held_bytes: 0,
            repeats: 0,
        }))
    }

    /// Publishes a mark whose arrival ends the merge. The session must have subscribed to the filters and the marks.
    pub(super) async fn request_end(
        &mut self,
        consumer: &Consumer,
        window: &mut Window,
    ) -> Result<()> {
        let progress = window.progress.as_mut().expect("`begin` has checked it");
        let now = Instant::now();
        let (fence, mark) = (progress.fence(true).await?, progress.mark().await?);
        self.ends.push((fence, mark));
        self.unheard.push((mark, now));
        self.resend_at = consumer.echo_deadline();
        Ok(())
    }

    /// Publishes another such mark if the broker may have dropped the last one, because its queue was full.
    pub(super) async fn repeat_request(
        &mut self,
        consumer: &Consumer,
        window: &mut Window,
    ) -> Result<()> {
        match self.resend_at <= Instant::now() {
            true => self.request_end(consumer, window).await,
            false => Ok(()),
        }
    }

    /// Waits for the listener to hear all reports, and completes its buffer. Returns false if there can be no merge.
    pub(super) async fn prepare(
        &mut self,
        consumer: &Consumer,
        window: &mut Window,
    ) -> Result<bool> {
        if self.merge.is_some() {
            return Ok(true);
        }
        self.await_listener(consumer).await;
        if consumer.listener.state().buffer.lacks_messages() && consumer.count_standbys() > 0 {
            Box::pin(self.ask_standbys(consumer, window)).await?;
        }
        if self.has_lost_listener {
            return Ok(false);
        }
        let buffer = &consumer.listener.state().buffer;
        self.merge = Some(Merge::new(buffer, self.is_new_session, window.unreported()));
        if self.is_new_connection && buffer.may_repeat() {
            self.repeats = 2 * consumer.options.limit() + UNREPORTED;
        }
        Ok(true)
    }

    async fn ask_standbys(&mut self, consumer: &Consumer, window: &mut Window) -> Result<()> {
        let progress = window.progress.as_ref().expect("`begin` has checked it");
        let ask = || async {
            consumer.await_listener().await;
            let is_on = consumer.listener.state().buffer.is_on();
            Result::Ok(is_on && standby_buffers::fetch(consumer, progress).await?)
        };
        // A listener that has missed a leader empties its buffer at the first request, and starts again.
        if !(ask().await? || ask().await?) {
            return Ok(());
        }
        // The buffer may lack the marks so far if it has only just started.
        let has_end = |(_, mark): &(u64, u64)| consumer.listener.state().buffer.has_heard(*mark);
        if std::mem::take(&mut self.has_lost_listener) || !self.ends.iter().all(has_end) {
            (self.ends, self.unheard) = Default::default();
            self.request_end(consumer, window).await?;
        }
        Ok(())
    }

    /// Waits until the listener has the oldest of the `unheard` marks.
    async fn await_listener(&mut self, consumer: &Consumer) {
        let Some(&(mark, published_at)) = self.unheard.first() else {
            return;
        };
        let listener = &consumer.listener;
        // A report that follows a missed one empties the buffer of its marks too.
        let has_heard = |state: &State| {
            let mut marks = self.unheard.iter().map(|(it, _)| *it);
            state.buffer.has_heard(mark) || marks.any(|it| state.buffer.has_heard(it))
        };
        if !self.has_lost_listener {
            let is_over = |state: &_| has_heard(state) || !state.is_subscribed;
            listener.wait_for(consumer.echo_deadline(), is_over).await;
            self.has_lost_listener = !has_heard(&listener.state());
            if self.has_lost_listener && listener.state().is_subscribed {
                listener.reconnect();
            }
        }
        self.unheard.remove(0);
        self.heard_until = Some(published_at);
    }

    /// The session has had no message so far. The leader that created it may have ended before it said so.
    pub(super) fn on_new_session(&mut self) {
        self.is_new_session = true;
        self.merge.iter_mut().for_each(Merge::on_new_session);
    }

    /// Whether it is still open which of the buffer's messages a handler has seen.
    pub(super) fn may_repeat(&self) -> bool {
        self.merge.is_none() || self.repeats > 0
    }

    /// Publishes another mark to end the merge, if the session has got beyond the last one without it.
    async fn replace_missed_end(&mut self, consumer: &Consumer, window: &mut Window) -> Result<()> {
        let last = self.merge.as_ref().zip(self.ends.last());
        match last
            .is_some_and(|(merge, end)| merge.has_passed(&consumer.listener.state().buffer, end.1))
        {
            true => self.request_end(consumer, window).await,
            false => Ok(()),
        }
    }

    fn merge(&mut self) -> &mut Merge<Waiting> {
        self.merge.as_mut().expect("`prepare` comes first")
    }

    /// The broker has dropped messages before this one.
    pub(super) fn on_gap(&mut self, parts: &mut Parts<'_, '_>, next: u32) {
        let (is_complete, merged) = {
            let buffer = &parts.consumer.listener.state().buffer;
            let merge = self.merge();
            (merge.is_complete(buffer), merge.on_gap(buffer, next))
        };
        parts.losses.on_gap_filled(is_complete);
        self.pass_on(parts, merged);
    }

    /// Takes a message for the handler. After a broker's restart all count as redelivered, so only the DUP flag tells a repeat.
    pub(super) async fn on_message(
        &mut self,
        parts: &mut Parts<'_, '_>,
        message: Waiting,
        has_dup_flag: bool,
    ) -> Result<()> {
        let (consumer, checksum) = (parts.consumer, message.message.checksum());
        if message.packet_id.is_none() {
            self.held_bytes += message.message.payload.len() + size_of::<Waiting>();
            if self.held_bytes <= BUFFER_BYTES {
                self.merge().hold(checksum, message);
            } else {
                self.merge()
                    .take(&consumer.listener.state().buffer, checksum);
                parts.window.append(message);
            }
            return self.repeat_request(consumer, parts.window).await;
        }
        while !self.has_lost_listener
            && self.heard_until < Some(message.arrived)
            && (self.merge()).is_ahead_of(&consumer.listener.state().buffer, checksum)
        {
            if self.unheard.is_empty() {
                self.request_end(consumer, parts.window).await?;
            }
            self.await_listener(consumer).await;
        }
        self.resend_at = consumer.echo_deadline();
        let merged = {
            let buffer = &consumer.listener.state().buffer;
            (self.merge()).on_message(buffer, (checksum, message), has_dup_flag)
        };
        self.pass_on(parts, merged);
        self.replace_missed_end(consumer, parts.window).await
    }

    /// Takes a mark or a fence of the session. Returns true if that has ended the merge.
    pub(super) async fn on_signal(&mut self, parts: &mut Parts<'_, '_>, signal: &Signal) -> bool {
        let (consumer, listener) = (parts.consumer, &parts.consumer.listener);
        let mark = match *signal {
            Signal::Mark(mark) | Signal::Start(mark) => mark,
            Signal::Fence(fence) if self.ends.iter().any(|(it, _)| *it == fence) => {
                self.merge().on_fence(fence);
                return false;
            }
            Signal::Starting(start) => {
                self.merge().on_starting(start);
                return false;
            }
            _ => return false,
        };
        let Some(&(fence, _)) = self.ends.iter().find(|(_, it)| *it == mark) else {
            let merged = self.merge().on_mark(&listener.state().buffer, mark);
            self.pass_on(parts, merged);
            return false;
        };
        while self.unheard.iter().any(|(it, _)| *it == mark) {
            self.await_listener(consumer).await;
        }
        let merge = self.merge.take().expect("`prepare` comes first");
        let merged = merge.finish(&listener.state().buffer, fence, mark);
        self.pass_on(parts, merged);
        parts.losses.on_merge_ended();
        true
    }

    fn pass_on(&mut self, parts: &mut Parts<'_, '_>, merged: Vec<Merged<Incoming, Waiting>>) {
        for item in merged {
            match item {
                Merged::Filled(mut incoming) => {
                    incoming.duplicate = self.repeats > 0;
                    parts.losses.on_filled_in(&incoming);
                    parts.window.append(Waiting::new(incoming));
                }
                Merged::Session(mut waiting) => {
                    // It may stand for an equal message from the buffer.
                    waiting.message.redelivered |= self.repeats > 0 && waiting.packet_id.is_none();
                    parts.window.append(waiting);
                }
                Merged::MissingMark => parts.losses.on_missing_mark(),
                Merged::Duplicate(waiting) => parts.window.skip(waiting.packet_id),
            }
            self.repeats = self.repeats.saturating_sub(1);
        }
    }
}
