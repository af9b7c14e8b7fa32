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

use raft::Time;
use replica::Step;
use replica::consumer::{Judgement, Plan};

use super::consumer::Consumer;
use super::dead_letter::{self, StoredAttempts};
use super::exact::{Exact, settled};
use super::{BUFFER_BYTES, Message, Output};
use crate::clock;
use crate::error::Result;
use crate::handle::builder::STALL_TIMEOUT;
use crate::state::staged::Staged;

pub(super) struct Window {
    pub(super) out: Output,
    waiting: VecDeque<Waiting>,
    bytes: usize,
    pub(super) exact: Option<Exact>,
    pub(super) attempts: Option<StoredAttempts>,
    /// How many messages were given up since the last success.
    given_up: u32,
    /// When the first attempt at the oldest message began, and whether the node has backed off since.
    first_attempt: Option<(Time, bool)>,
}

struct Waiting {
    message: Message,
    packet_id: Option<u16>,
    /// The ids of the skipped messages that came next. MQTT requires acknowledgements in order.
    skipped: Vec<u16>,
}

/// One call of the handler, with the oldest messages.
pub(super) struct Call {
    pub(super) out: Output,
    count: usize,
    is_careful: bool,
    stamp: Option<u64>,
}

impl Window {
    pub(super) fn new(out: Output) -> Window {
        Window {
            out,
            waiting: VecDeque::new(),
            bytes: 0,
            exact: None,
            attempts: None,
            given_up: 0,
            first_attempt: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self, limit: usize) -> bool {
        self.waiting.len() >= limit || self.bytes >= BUFFER_BYTES
    }

    /// Adds a message for the handler, unless it has been committed before.
    pub(super) fn push(&mut self, mut message: Message, packet_id: Option<u16>) {
        if let Some((exact, id)) = self.exact.as_mut().zip(packet_id) {
            match exact
                .receipts
                .judge(id, message.checksum(), message.redelivered)
            {
                Judgement::Committed => return self.skip(packet_id),
                Judgement::Doubtful => message.redelivered = true,
                Judgement::New => {}
            }
        }
        self.bytes += message.payload.len();
        self.waiting.push_back(Waiting {
            message,
            packet_id,
            skipped: Vec::new(),
        });
    }

    /// Acknowledges a message in its turn, without handling it.
    pub(super) fn skip(&mut self, packet_id: Option<u16>) {
        match self.waiting.iter_mut().rfind(|it| it.packet_id.is_some()) {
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

    /// Prepares the next call. Returns `None` if it has given up the oldest message instead.
    pub(super) async fn begin(&mut self, consumer: &Consumer) -> Result<Option<Call>> {
        let now = clock::now();
        let (since, has_backed_off) = self.first_attempt.get_or_insert((now, false));
        consumer.set_step(Step::Handling(*since));
        // Another node may do better with the remaining attempts.
        if now.since(*since) >= STALL_TIMEOUT
            && self.attempts.is_some()
            && !std::mem::replace(has_backed_off, true)
        {
            consumer.back_off();
        }
        let (oldest, count) = (
            &self.waiting[0].message,
            self.waiting.len().min(consumer.options.limit()),
        );
        let mut call = Call {
            out: self.out.clone(),
            count,
            is_careful: false,
            stamp: None,
        };
        if let Some((stored, (topic, limit))) = self
            .attempts
            .as_mut()
            .zip(consumer.options.dead_letter.as_ref())
        {
            match stored
                .attempts
                .plan(*limit, oldest.checksum(), oldest.redelivered, count)
            {
                Plan::Call { count, is_careful } => {
                    (call.count, call.is_careful) = (count, is_careful)
                }
                Plan::GiveUp(attempt) => {
                    Box::pin(dead_letter::publish(
                        consumer, &self.out, topic, oldest, &attempt,
                    ))
                    .await?;
                    self.given_up += 1;
                    consumer.set_step(Step::Waiting);
                    // The fault may be in this machine rather than in the messages.
                    if self.given_up > 1 {
                        consumer.back_off();
                    }
                    return self.remove(consumer, 1).await.map(|()| None);
                }
            }
            stored.save(consumer, &self.out).await?;
        }
        if let Some(exact) = &self.exact {
            call.stamp = Box::pin(exact.stamp(consumer, &self.out)).await?;
            call.out.1 = Some(Arc::new(Staged::new()));
        }
        Ok(Some(call))
    }

    /// Returns the messages for a call, and marks them as redelivered for any later one.
    pub(super) fn messages(&mut self, call: &Call) -> Vec<Message> {
        self.waiting
            .iter_mut()
            .take(call.count)
            .map(|it| {
                let message = it.message.clone();
                it.message.redelivered = true;
                message
            })
            .collect()
    }

    /// Commits and acknowledges a call that has succeeded.
    pub(super) async fn complete(&mut self, consumer: &Consumer, call: &Call) -> Result<()> {
        if let Some((exact, staged)) = self.exact.as_mut().zip(call.out.1.as_ref()) {
            let handled = self.waiting.iter().take(call.count);
            let handled = handled
                .filter_map(|it| Some((it.packet_id?, it.message.checksum())))
                .collect();
            let mut changes = staged.finish().await;
            changes
                .then
                .extend(self.attempts.as_ref().and_then(|it| it.deletion(consumer)));
            if !Box::pin(exact.commit(consumer, &self.out, changes, call.stamp, handled)).await? {
                consumer.warn_rarely("conflict", || "another writer has changed a key that the handler has read, so it runs again".to_owned());
                // That is no failure of the message.
                self.attempts
                    .iter_mut()
                    .for_each(|it| it.attempts.record = None);
                return Ok(());
            }
            self.attempts
                .iter_mut()
                .for_each(StoredAttempts::on_deleted);
        } else if call.is_careful {
            settled(&self.out).await?;
        }
        self.given_up = 0;
        self.remove(consumer, call.count).await?;
        consumer.on_handled(call.count);
        if call.is_careful {
            // Sends the acknowledgements before the next call can kill the process.
            self.out.publisher().settled().await;
        }
        Ok(())
    }

    /// Records a failed call, and returns the pause before the next attempt.
    pub(super) async fn retry(
        &mut self,
        consumer: &Consumer,
        call: &Call,
        cause: &str,
    ) -> Result<Duration> {
        let Some((stored, (_, limit))) = self
            .attempts
            .as_mut()
            .zip(consumer.options.dead_letter.as_ref())
        else {
            return Ok(Duration::ZERO);
        };
        let pause =
            stored
                .attempts
                .on_failure(self.waiting[0].message.checksum(), call.count, cause);
        stored.save(consumer, &self.out).await?;
        let has_attempts_left = stored
            .attempts
            .record
            .as_ref()
            .is_some_and(|it| it.count < *limit);
        Ok(pause * u32::from(has_attempts_left))
    }

    async fn remove(&mut self, consumer: &Consumer, count: usize) -> Result<()> {
        // First, or a crash would leave the record to the next message with the same contents.
        if let Some(stored) = &mut self.attempts {
            stored.attempts.on_done(self.waiting[0].message.checksum());
            stored.save(consumer, &self.out).await?;
        }
        self.first_attempt = None;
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
