//! The messages that one connection has received, up to their acknowledgement.
//!
//! ```text
//! push ─► begin ─► the handler ─► complete: commit, acknowledge
//!           ▲           └───────► retry ─┐
//!           └────────────────────────────┘
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{Incoming, PACKET_OVERHEAD};
use raft::Time;
use replica::consumer::{Attempt, Done, Judgement, Plan, pause_after};
use replica::{MAX_LAG, Step, Transaction};
use tokio::time::Instant;

use super::call_watch::{CallWatch, Excuse};
use super::consume::Consumer;
use super::dead_letter::Letter;
use super::exact::{Exact, settled};
use super::loss_watch::LossWatch;
use super::progress::Progress;
use super::staged::Staged;
use super::stored_attempts::StoredAttempts;
use super::waiting::Waiting;
use super::{MAX_INCOMING, Output};
use crate::clock;
use crate::error::{Error, Result};
use crate::kv::handle::STALL_TIMEOUT;
use crate::messaging::{BUFFER_BYTES, Message};

/// A dead letter of this size is not refused for being too large.
const SMALL_LETTER: usize = 256;

const LOST_DUP_FLAGS: &str = "the broker has restarted and does not mark its repeats, so the last batch may be counted twice; \
     on Mosquitto, use `persistence true` instead of the SQLite plugin";

pub(super) struct Window {
    pub(super) out: Output,
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// How many of the oldest messages are from the option `retained`. They never share a call with the others.
    retained: usize,
    pub(super) exact: Option<Exact>,
    pub(super) progress: Option<Progress>,
    pub(super) attempts: Option<StoredAttempts>,
    retained_attempts: Option<StoredAttempts>,
    /// How many messages were given up since the last success.
    given_up: u32,
    /// How many calls have answered "not now" at the oldest message.
    waits: u32,
    /// When the first attempt at the oldest message began, and whether the node has backed off since.
    first_attempt: Option<(Time, bool)>,
    /// How many messages the first call has had, and the largest.
    first_call: Option<usize>,
    largest_call: usize,
    /// The size of a dead letter that the broker has not accepted yet.
    letter_bytes: Option<usize>,
}

/// One call of the handler, with the oldest messages.
pub(super) struct Call {
    pub(super) out: Output,
    pub(super) watch: Arc<CallWatch>,
    /// The number of messages. It includes the `expired` ones, since a receipt must have no gap.
    pub(super) count: usize,
    expired: usize,
    is_careful: bool,
    pub(super) stamp: Option<u64>,
}

/// Why a call has to be repeated.
pub(super) enum Setback {
    Failed(String),
    Excused(Excuse),
}

impl Window {
    pub(super) fn new(out: Output) -> Window {
        Window {
            out,
            waiting: VecDeque::new(),
            bytes: 0,
            retained: 0,
            exact: None,
            progress: None,
            attempts: None,
            retained_attempts: None,
            given_up: 0,
            waits: 0,
            first_attempt: None,
            first_call: None,
            largest_call: 0,
            letter_bytes: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the next call has no room for a further message.
    pub(super) fn is_full(&self, consumer: &Consumer) -> bool {
        self.waiting.len() >= consumer.limits().batch.limit()
            || self.bytes >= BUFFER_BYTES
            || self.retained > 0
    }

    /// How much longer the next call may wait for further messages.
    pub(super) fn patience(&self, batch_wait: Duration) -> Duration {
        if batch_wait.is_zero() {
            return batch_wait;
        }
        let now = Instant::now();
        let each = self.waiting.iter().map(|it| it.patience(batch_wait, now));
        each.min().unwrap_or_default()
    }

    /// Returns a message for the handler, or skips it if it has been committed before.
    pub(super) fn admit(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        incoming: Incoming,
    ) -> Option<Waiting> {
        let (has_dup_flag, mut waiting) = (incoming.has_dup_flag, Waiting::new(incoming));
        if let Some((exact, id)) = self.exact.as_mut().zip(waiting.packet_id) {
            let message = &mut waiting.message;
            match exact.receipts.judge(id, message.checksum(), has_dup_flag) {
                Judgement::Committed => {
                    self.skip(Some(id));
                    return None;
                }
                Judgement::Doubtful => message.redelivered = true,
                Judgement::Ambiguous => {
                    message.redelivered = true;
                    losses.doubt_count();
                    consumer.warn(LOST_DUP_FLAGS);
                }
                Judgement::New => {}
            }
        }
        Some(waiting)
    }

    pub(super) fn append(&mut self, waiting: Waiting) {
        self.bytes += waiting.message.payload.len();
        self.waiting.push_back(waiting);
    }

    /// Reports a mark in its turn.
    pub(super) async fn pass_mark(&mut self, mark: u64) -> Result<()> {
        match (self.waiting.back_mut(), &mut self.progress) {
            (Some(before), Some(_)) => before.marks.push(mark),
            (None, Some(progress)) => progress.add(vec![Done::Mark { mark }]).await?,
            (_, None) => {}
        }
        Ok(())
    }

    /// Sends the last report of this connection. A successor repeats a few messages if that fails.
    ///
    /// With `may_repeat`, a handler may have seen messages that have not reached this window.
    pub(super) async fn end_reports(&mut self, may_repeat: bool) {
        let has_seen_more = self
            .waiting
            .front()
            .is_some_and(|it| it.message.redelivered);
        let _ = match &mut self.progress {
            Some(progress) if has_seen_more || may_repeat => progress.flush().await,
            Some(progress) => progress.end().await,
            None => Ok(()),
        };
    }

    /// Returns the entries that will be reported for the waiting messages.
    pub(super) fn unreported(&self) -> impl Iterator<Item = Done> {
        self.done(self.waiting.len())
    }

    /// The same for the oldest `count`. Listeners do not have the retained messages.
    fn done(&self, count: usize) -> impl Iterator<Item = Done> {
        let oldest = self.waiting.iter().take(count).skip(self.retained);
        oldest.flat_map(Waiting::done)
    }

    /// Adds the retained messages to an empty window.
    pub(super) async fn push_retained(
        &mut self,
        mut messages: Vec<Message>,
        mut attempts: Option<StoredAttempts>,
    ) -> Result<()> {
        if let Some(stored) = &mut attempts {
            stored.arrange(&mut messages);
            if messages.is_empty() {
                stored.end_pass();
                stored.save(&self.out).await?;
            }
        }
        (self.retained, self.retained_attempts) = (messages.len(), attempts);
        for message in messages {
            self.append(Waiting::of(message, None, Instant::now()));
        }
        Ok(())
    }

    /// Acknowledges a message in its turn, without handling it.
    pub(super) fn skip(&mut self, packet_id: Option<u16>) {
        match self.waiting.back_mut() {
            Some(before) => before.skipped.extend(packet_id),
            None => acknowledge(&self.out, packet_id),
        }
    }

    /// Deletes a receipt that is so far behind this packet id that its own ids could come round again.
    pub(super) async fn expire_receipt(
        &mut self,
        consumer: &Consumer,
        packet_id: Option<u16>,
    ) -> Result<()> {
        match &mut self.exact {
            Some(exact) if packet_id.is_some() && exact.receipts.has_expired(packet_id) => {
                Box::pin(exact.delete_receipt(consumer, &self.out)).await
            }
            _ => Ok(()),
        }
    }

    /// The broker has not taken a publish, perhaps for its size. Returns whether the next connection will try a smaller one.
    pub(super) fn shrink(&self, consumer: &Consumer) -> bool {
        // Calls run ahead of the broker's answers, so a later one can be larger than the one that was refused.
        let refused_call = match self.out.publisher().sent_acks() {
            0 => self.first_call.unwrap_or(0),
            _ => self.largest_call,
        };
        match self.letter_bytes {
            Some(bytes) if bytes > SMALL_LETTER => consumer.limits().letter = Some(bytes / 2),
            None if refused_call > 1 => consumer.limits().batch.halve(refused_call),
            _ => return false,
        }
        consumer.info_rarely("shrink", || {
            "the broker has not taken a publish, so it tries a smaller batch or dead letter"
                .to_owned()
        });
        true
    }

    /// Prepares the next call. Returns `None` if it has skipped or given up the oldest messages instead.
    pub(super) async fn begin(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
    ) -> Result<Option<(Call, Vec<Message>)>> {
        let alike = match self.retained {
            0 => self.waiting.len(),
            retained => retained,
        };
        let (oldest, now) = (self.waiting.iter().take(alike), Instant::now());
        let expired = oldest.take_while(|it| it.has_expired(now)).count();
        if expired > 0 {
            self.note_done(expired);
            self.remove(expired).await?;
            losses.on_expired(expired);
            return Ok(None);
        }
        if now - self.waiting[0].arrived >= MAX_LAG.saturating_add(consumer.options.batch_wait) {
            consumer.update(|it| it.is_caught_up = false);
        }
        self.show_attempt(consumer);
        let (mut count, mut is_careful) = (alike.min(consumer.limits().batch.limit()), false);
        if let Some((topic, limit)) = &consumer.options.dead_letter {
            match self.plan(*limit, count) {
                Some(Plan::GiveUp(attempt)) => {
                    Box::pin(self.give_up(consumer, losses, topic, &attempt)).await?;
                    return Ok(None);
                }
                Some(Plan::Call {
                    count: part,
                    is_careful: care,
                }) => (count, is_careful) = (part, care),
                None => {}
            }
            self.save_attempts().await?;
        }
        let (planned, now) = (self.waiting.iter_mut().take(count), Instant::now());
        let messages = Vec::from_iter(planned.filter_map(|it| it.deliver(now)));
        if messages.is_empty() {
            return Ok(None);
        }
        let watch = Arc::default();
        let mut call = Call {
            out: self.out.for_call(&watch),
            watch,
            count,
            expired: count - messages.len(),
            is_careful,
            stamp: None,
        };
        self.first_call.get_or_insert(count);
        self.largest_call = self.largest_call.max(count);
        if let Some(exact) = &self.exact {
            call.stamp = Box::pin(exact.stamp(consumer, &self.out)).await?;
            call.out.staged = Some(Arc::new(Staged::new()));
        }
        Ok(Some((call, messages)))
    }

    fn show_attempt(&mut self, consumer: &Consumer) {
        let now = clock::now();
        let (since, has_backed_off) = self.first_attempt.get_or_insert((now, false));
        consumer.set_step(Step::Handling(*since));
        if now.since(*since) >= STALL_TIMEOUT
            && self.attempts.is_some()
            && !std::mem::replace(has_backed_off, true)
        {
            consumer.let_another_try("the handler keeps failing on one message");
        }
    }

    fn plan(&mut self, limit: u32, count: usize) -> Option<Plan> {
        let oldest = &self.waiting[0].message;
        let (checksum, is_redelivered) = (oldest.checksum(), oldest.redelivered);
        let stored = self.stored_attempts()?;
        let is_repeat = stored.suspect_pass() || is_redelivered;
        Some(stored.attempts.plan(limit, checksum, is_repeat, count))
    }

    /// Publishes the oldest message as a dead letter, and counts it.
    async fn give_up(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        topic: &str,
        attempt: &Attempt,
    ) -> Result<()> {
        let (out, message) = (self.out.clone(), &self.waiting[0].message);
        let letter = Letter {
            message,
            attempt,
            consumer: &consumer.name,
            node: consumer.node.name(),
        };
        // A consumer must be able to collect the letter. Encoding can triple a topic.
        let max_packet = out.publisher().max_packet().min(MAX_INCOMING);
        let room = max_packet.saturating_sub(3 * topic.len() + PACKET_OVERHEAD);
        let room = consumer.limits().letter.map_or(room, |it| it.min(room));
        let (count, cause) = (attempt.count, letter.cause());
        let what = format!(
            "gave up the message on {:?} after {count} attempts",
            message.topic
        );
        if let Some(text) = letter.text(room) {
            // So that the broker's next answer is about the letter.
            settled(&out).await?;
            self.letter_bytes = Some(text.len());
            out.publish(topic, text).await?;
            settled(&out).await?;
            (self.letter_bytes, consumer.limits().letter) = (None, None);
            consumer.warn(&format!("{what}, and published it on {topic:?}: {cause}"));
            if out.publisher().was_unheard() {
                consumer.warn_rarely("unheard", || format!(
                    "nobody subscribes to {topic:?}, so its dead letter is gone; collect that topic with a persistent session"
                ));
            }
            losses.on_dead_letter();
        } else {
            consumer.warn(&format!(
                "{what}, and dropped it, since it is the dead letter of a dead letter; \
                 keep dead-letter topics outside the filters of consumers that fail on them: {cause}"
            ));
            losses.add(1);
        }
        if let Some(stored) = self.stored_attempts() {
            stored.on_given_up(attempt);
        }
        self.given_up += 1;
        consumer.set_step(Step::Waiting);
        if self.given_up > 1 {
            consumer.let_another_try("it has given up several messages in a row");
        }
        // Bad messages often come together, and each would cost a search through a full batch.
        consumer.limits().batch.halve(1);
        self.note_done(1);
        let ((), saved) = tokio::join!(losses.report(|| out.kv(), false), self.save_attempts());
        saved?;
        self.remove(1).await
    }

    /// Commits and acknowledges a call that has succeeded. Returns a setback if the cluster takes no writes for now.
    pub(super) async fn complete(
        &mut self,
        consumer: &Consumer,
        losses: &mut LossWatch<'_>,
        call: &Call,
    ) -> Result<Option<Setback>> {
        if let Some(staged) = &call.out.staged {
            let changes = staged.finish().await;
            let committed = Box::pin(self.commit(consumer, call, changes)).await;
            if let Err(Error::NotYet(..)) = committed {
                return Ok(call.watch.take_excuse().map(Setback::Excused));
            }
            if !committed? {
                consumer.warn_rarely("conflict", || "another writer has changed a key that the handler has read, so it runs again".to_owned());
                return self.excuse().await.map(|()| None);
            }
        } else {
            if call.is_careful {
                settled(&self.out).await?;
            }
            self.note_done(call.count);
        }
        self.given_up = 0;
        self.remove(call.count).await?;
        losses.on_expired(call.expired);
        consumer.on_handled(call.count - call.expired);
        consumer
            .limits()
            .batch
            .on_success(call.count, consumer.options.limit());
        if call.is_careful {
            // Sends the acknowledgements before the next call can kill the process.
            self.out.publisher().settled().await;
        }
        Ok(None)
    }

    /// Commits the handler's changes together with the end of the attempts. Returns false after a conflict.
    async fn commit(
        &mut self,
        consumer: &Consumer,
        call: &Call,
        mut changes: Transaction,
    ) -> Result<bool> {
        let handled = self.waiting.iter().take(call.count);
        let handled = handled
            .filter_map(|it| Some((it.packet_id?, it.message.checksum())))
            .collect();
        let reports = self.progress.as_ref();
        let reports = reports.map_or_else(Vec::new, |it| it.preview(self.done(call.count)));
        let before = self.stored_attempts().cloned();
        self.note_done(call.count);
        changes
            .then
            .extend(self.stored_attempts().and_then(StoredAttempts::take_change));
        let exact = self
            .exact
            .as_mut()
            .expect("only an exact consumer stages writes");
        let result = exact
            .commit(consumer, &self.out, changes, call, (handled, reports))
            .await;
        if !matches!(result, Ok(true))
            && let Some((stored, before)) = self.stored_attempts().zip(before)
        {
            *stored = before;
        }
        result.inspect_err(|error| call.watch.note(error))
    }

    /// Records a call that has not succeeded, and returns the pause before the next.
    pub(super) async fn retry(
        &mut self,
        consumer: &Consumer,
        call: &Call,
        setback: Setback,
    ) -> Result<Duration> {
        let pause = match setback {
            Setback::Failed(cause) => return self.on_failure(consumer, call, &cause).await,
            Setback::Excused(Excuse::TooLarge) => {
                consumer.limits().batch.halve(call.count);
                Duration::ZERO
            }
            Setback::Excused(Excuse::NotNow(cause)) => {
                (self.waits, self.first_attempt) = (self.waits.saturating_add(1), None);
                consumer.on_not_now(&cause);
                pause_after(self.waits)
            }
        };
        self.excuse().await.map(|()| pause)
    }

    async fn on_failure(
        &mut self,
        consumer: &Consumer,
        call: &Call,
        cause: &str,
    ) -> Result<Duration> {
        consumer.end_wait();
        let checksum = self.waiting[0].message.checksum();
        let limit = consumer.options.dead_letter.as_ref();
        let Some((stored, (_, limit))) = self.stored_attempts().zip(limit) else {
            return Ok(Duration::ZERO);
        };
        let pause = stored.attempts.on_failure(checksum, call.count, cause);
        let record = stored.attempts.record.as_ref();
        let has_attempts_left = record.is_some_and(|it| it.count < *limit);
        self.save_attempts().await?;
        Ok(pause * u32::from(has_attempts_left))
    }

    /// Takes back the attempt of the last call.
    async fn excuse(&mut self) -> Result<()> {
        if let Some(stored) = self.stored_attempts() {
            stored.attempts.on_excused();
        }
        self.save_attempts().await
    }

    /// The attempts at the oldest message, if there is a dead-letter topic.
    fn stored_attempts(&mut self) -> Option<&mut StoredAttempts> {
        match self.retained {
            0 => self.attempts.as_mut(),
            _ => self.retained_attempts.as_mut(),
        }
    }

    async fn save_attempts(&mut self) -> Result<()> {
        let stored = match self.retained {
            0 => &mut self.attempts,
            _ => &mut self.retained_attempts,
        };
        match stored {
            Some(stored) => stored.save(&self.out).await,
            None => Ok(()),
        }
    }

    /// Ends the attempts at the oldest messages. [`remove`](Self::remove) follows.
    fn note_done(&mut self, count: usize) {
        if self.attempts.is_none() {
            return;
        }
        let (checksum, ends_pass) = (self.waiting[0].message.checksum(), count == self.retained);
        match self.stored_attempts() {
            Some(stored) if ends_pass => stored.end_pass(),
            Some(stored) => stored.attempts.on_done(checksum, count),
            None => {}
        }
    }

    async fn remove(&mut self, count: usize) -> Result<()> {
        // First, or a crash would leave the record to the next message with the same contents.
        self.save_attempts().await?;
        let done = Vec::from_iter(self.done(count * usize::from(self.progress.is_some())));
        if let Some(progress) = &mut self.progress {
            progress.add(done).await?;
        }
        self.retained = self.retained.saturating_sub(count);
        (self.first_attempt, self.waits) = (None, 0);
        let done = self
            .waiting
            .drain(..count)
            .inspect(|it| self.bytes -= it.message.payload.len());
        acknowledge(
            &self.out,
            done.flat_map(|it| it.packet_id.into_iter().chain(it.skipped)),
        );
        Ok(())
    }
}

/// Acknowledges messages, unless one of their publishes may have been left out.
fn acknowledge(out: &Output, packet_ids: impl IntoIterator<Item = u16>) {
    if out.is_active() {
        packet_ids
            .into_iter()
            .for_each(|id| out.publisher().acknowledge(id));
    }
}
