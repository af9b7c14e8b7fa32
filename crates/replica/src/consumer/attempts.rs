//! Counts the attempts at a message, until it goes to the dead-letter topic.
//!
//! A handler that kills its process cannot record its failure. So the call for a *suspect* is recorded before it begins.
//! Suspects are a message that has failed, the members of a batch that has, and the first redelivery on a connection.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The pause after a message's first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_DOUBLINGS: u32 = 4;

/// How many calls with redeliveries wait for their acknowledgement, so that a message that kills comes first next time.
const CAREFUL_CALLS: u32 = 256;

const MAX_CAUSE_CHARS: usize = 1_000;

/// The record of the message that is being retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The checksum of its topic and payload. Some brokers redeliver it under another packet id.
    checksum: u32,
    /// How often the handler has been called with this message alone.
    pub count: u32,
    /// Why the last call failed, or `None` if its process or connection ended.
    pub cause: Option<String>,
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
    /// How many further messages go to the handler alone.
    singles: usize,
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
                self.singles = 0;
                return Plan::GiveUp(known);
            }
            // Without a call of its own, it stands for a whole batch.
            Some(_) if self.singles == 0 => self.singles = if tried == 0 { waiting } else { 1 },
            _ => {}
        }
        self.redelivered_calls = self.redelivered_calls.saturating_add(is_redelivered.into());
        let count = if self.singles > 0 { 1 } else { waiting };
        let is_suspect = self.singles > 0 || is_redelivered && self.redelivered_calls == 1;
        if is_suspect {
            self.record = Some(Attempt {
                checksum,
                count: tried + u32::from(count == 1),
                cause: None,
            });
        }
        Plan::Call {
            count,
            is_careful: is_suspect || is_redelivered && self.redelivered_calls <= CAREFUL_CALLS,
        }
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
        });
        self.singles = self.singles.max(count);
        FIRST_PAUSE * (1 << tried.saturating_sub(1).min(MAX_DOUBLINGS))
    }

    /// The planned messages have been handled or given up.
    pub fn on_done(&mut self, checksum: u32) {
        self.record.take_if(|it| it.checksum == checksum);
        self.singles = self.singles.saturating_sub(1);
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
                        attempts.on_done(next);
                        next += count as u32;
                    }
                    Plan::GiveUp(_) => {
                        attempts.on_done(next);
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
}
