//! Counts the attempts at a message, until it goes to the dead-letter topic.
//!
//! A batch that fails is retried whole, and then by halves. Only a call with one message counts as an attempt at it.
//!
//! A handler that kills its process cannot record its failure. So some calls are recorded before they begin: the first
//! redelivery on a connection, the retries of a single message, and the parts of a batch that has crashed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The pause after a message's first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_DOUBLINGS: u32 = 4;

/// How many calls with redeliveries wait for their acknowledgement, so that a message that kills comes first next time.
const CAREFUL_CALLS: u32 = 256;

/// A crash costs far more than an error, so its batch is cut into more parts than two.
const CRASH_PARTS: usize = 16;

const MAX_CAUSE_CHARS: usize = 4_000;

/// Returns the pause after so many calls in a row have not succeeded.
pub fn pause_after(calls: u32) -> Duration {
    FIRST_PAUSE * (1 << calls.saturating_sub(1).min(MAX_DOUBLINGS))
}

/// The record of the message that is being retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The checksum of its topic and payload. Some brokers redeliver it under another packet id.
    pub checksum: u32,
    /// How often the handler has been called with this message alone.
    pub count: u32,
    /// Why the last call failed, or `None` if its process or connection ended.
    pub cause: Option<String>,
    /// How many messages that call had. Version 0.5 does not record this.
    #[serde(default)]
    batch: usize,
}

/// What to do with the oldest waiting messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Call the handler.
    Call {
        /// The number of messages.
        count: usize,
        /// Whether to wait until the broker has accepted the handler's publishes, before the next call.
        is_careful: bool,
    },
    /// Publish the oldest on the dead-letter topic.
    GiveUp(Attempt),
}

/// The state of one connection.
#[derive(Clone, Debug, Default)]
pub struct Attempts {
    /// The caller stores this after each change, before it acts.
    pub record: Option<Attempt>,
    /// The record before the planned call.
    previous: Option<Attempt>,
    /// A call with this many of the oldest messages has failed or crashed.
    suspects: usize,
    /// The most suspects in one call.
    part: usize,
    has_crashed: bool,
    redelivered_calls: u32,
}

impl Attempts {
    /// Begins a connection with the stored record.
    pub fn resume(record: Option<Attempt>) -> Attempts {
        Attempts {
            record,
            ..Attempts::default()
        }
    }

    /// Plans the next call. `checksum` and `is_redelivered` describe the oldest of the `waiting` messages.
    pub fn plan(
        &mut self,
        limit: u32,
        checksum: u32,
        is_redelivered: bool,
        waiting: usize,
    ) -> Plan {
        let known = self.record.clone().filter(|it| it.checksum == checksum);
        let tried = known.as_ref().map_or(0, |it| it.count);
        match known {
            // A single interruption may have come before the handler began.
            Some(known) if tried >= limit && (tried > 1 || known.cause.is_some()) => {
                // The rest of its batch is probably fine.
                self.suspects = 0;
                return Plan::GiveUp(known);
            }
            // The record is from an earlier connection.
            Some(known) if self.suspects == 0 => {
                self.has_crashed = known.cause.is_none();
                self.suspects = match known.batch {
                    _ if tried > 0 => 1,
                    0 => waiting,
                    batch => batch,
                };
                let parts = if self.has_crashed { CRASH_PARTS } else { 2 };
                self.part = self.suspects.div_ceil(parts);
            }
            _ => {}
        }
        self.redelivered_calls = self.redelivered_calls.saturating_add(is_redelivered.into());
        let count = match self.suspects {
            0 => waiting,
            suspects => waiting.min(suspects).min(self.part),
        };
        let is_recorded = self.suspects > 0 && (self.has_crashed || count == 1)
            || is_redelivered && self.redelivered_calls == 1;
        self.previous.clone_from(&self.record);
        if is_recorded {
            self.record = Some(Attempt {
                checksum,
                count: tried + u32::from(count == 1),
                cause: None,
                batch: count,
            });
        }
        Plan::Call {
            count,
            is_careful: is_recorded || is_redelivered && self.redelivered_calls <= CAREFUL_CALLS,
        }
    }

    /// Makes the next call one that is recorded before it begins, if it is a redelivery.
    pub fn record_next_redelivery(&mut self) {
        self.redelivered_calls = 0;
    }

    /// A call with `count` messages has failed. Returns the pause before the next.
    pub fn on_failure(&mut self, checksum: u32, count: usize, cause: &str) -> Duration {
        let tried = self
            .record
            .take()
            .filter(|it| it.checksum == checksum)
            .map_or(u32::from(count == 1), |it| it.count);
        self.record = Some(Attempt {
            checksum,
            count: tried,
            cause: Some(cause.chars().take(MAX_CAUSE_CHARS).collect()),
            batch: count,
        });
        let is_first = std::mem::replace(&mut self.suspects, count) == 0;
        self.part = if is_first { count } else { count.div_ceil(2) };
        self.has_crashed = false;
        pause_after(tried) * u32::from(is_first || count == 1)
    }

    /// The planned call has not succeeded, but that is no fault of its messages.
    pub fn on_excused(&mut self) {
        self.record.clone_from(&self.previous);
    }

    /// The oldest `count` messages have been handled, skipped or given up. `checksum` describes the first.
    pub fn on_done(&mut self, checksum: u32, count: usize) {
        self.record.take_if(|it| it.checksum == checksum);
        self.suspects = self.suspects.saturating_sub(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bad_message_is_given_up_whether_it_fails_or_kills() {
        for (batch, kills) in [(1, false), (1, true), (10, false), (10, true)] {
            let (mut attempts, mut is_redelivered) = (Attempts::default(), false);
            let (mut next, mut alone, mut given_up) = (0, 0, Vec::new());
            for _ in 0..40 {
                match attempts.plan(3, next, is_redelivered, batch) {
                    Plan::Call { count, .. } if (next..next + count as u32).contains(&5) => {
                        alone += u32::from(count == 1);
                        match kills {
                            true => {
                                (attempts, is_redelivered) =
                                    (Attempts::resume(attempts.record), true)
                            }
                            false => drop(attempts.on_failure(next, count, "bad")),
                        }
                    }
                    Plan::Call { count, .. } => {
                        attempts.on_done(next, count);
                        next += count as u32;
                    }
                    Plan::GiveUp(_) => {
                        attempts.on_done(next, 1);
                        given_up.push(next);
                        next += 1;
                    }
                }
            }
            // The very first crash is not recorded.
            assert_eq!(
                (given_up, alone),
                (vec![5], 3 + u32::from(kills && batch == 1)),
                "{batch}, {kills}"
            );
            assert_eq!(attempts.record, None);
        }
    }

    /// Returns the sizes of the calls until `messages` are done, or one is given up.
    fn calls(messages: u32, mut fails: impl FnMut(std::ops::Range<u32>) -> bool) -> Vec<usize> {
        let (mut attempts, mut next, mut sizes) = (Attempts::default(), 0, Vec::new());
        while next < messages
            && let Plan::Call { count, .. } =
                attempts.plan(2, next, false, (messages - next) as usize)
        {
            sizes.push(count);
            if fails(next..next + count as u32) {
                attempts.on_failure(next, count, "bad");
            } else {
                attempts.on_done(next, count);
                next += count as u32;
            }
        }
        sizes
    }

    #[test]
    fn a_failed_batch_is_retried_whole_and_then_by_halves() {
        let mut is_first = true;
        assert_eq!(calls(500, |_| std::mem::take(&mut is_first)), [500, 500]);
        assert_eq!(calls(8, |it| it.contains(&5)), [8, 8, 4, 4, 2, 1, 1, 1]);
    }

    #[test]
    fn an_excused_call_uses_no_attempt() {
        let mut attempts = Attempts::default();
        attempts.plan(2, 7, false, 1);
        attempts.on_failure(7, 1, "bad");
        let failed = attempts.record.clone();
        for _ in 0..5 {
            assert!(matches!(attempts.plan(2, 7, true, 1), Plan::Call { .. }));
            attempts.on_excused();
        }
        assert_eq!(attempts.record, failed);
    }

    #[test]
    fn a_record_without_a_size_stands_for_all_waiting_messages() {
        let record = Attempt {
            checksum: 7,
            count: 0,
            cause: Some("bad".to_owned()),
            batch: 0,
        };
        let plan = Attempts::resume(Some(record)).plan(2, 7, true, 100);
        assert!(matches!(plan, Plan::Call { count: 50, .. }), "{plan:?}");
    }
}
