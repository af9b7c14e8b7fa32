//! The answers to a watch, one after the other.

use std::time::Duration;

use bytes::Bytes;
use integration_rules::ApiAnswer;
use raft_over_mqtt::kv::{Kv, Watch};
use replica::{Cursor, KeyRange};
use tokio::time::{Instant, timeout_at};

use super::calls::api_error;

/// Answers a watch until its time is over.
#[derive(Debug)]
pub struct JsonChanges {
    changes: Watch,
    /// The position that the client has received.
    told: Cursor,
    /// Without a deadline, the watch lasts as long as the client listens.
    deadline: Option<Instant>,
    id: Option<String>,
    has_begun: bool,
    has_ended: bool,
}

impl JsonChanges {
    pub(crate) fn new(
        kv: &Kv,
        range: KeyRange,
        from: Cursor,
        lasts: Option<Duration>,
        id: Option<String>,
    ) -> JsonChanges {
        JsonChanges {
            changes: kv.watch_from(range, from),
            told: from,
            deadline: lasts.map(|lasts| Instant::now() + lasts),
            id,
            has_begun: false,
            has_ended: false,
        }
    }

    /// The next answers, JSON objects of about `most` bytes each; `None` after the last. The first comes
    /// at once: it tells the client that the watch has begun, and from where on. Safe to cancel.
    pub async fn next(&mut self, most: usize) -> Option<Vec<Bytes>> {
        if self.has_ended {
            return None;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            // Of one that was renewed, the place may have moved on meanwhile.
            let place = self.changes.cursor().max(self.told);
            let previous = std::mem::replace(&mut self.told, place);
            let begun = ApiAnswer::watched(&[], previous, self.told, usize::MAX);
            return Some(self.payloads(begun));
        }
        let batch = match self.deadline {
            Some(deadline) => timeout_at(deadline, self.changes.next_batch()).await,
            None => Ok(self.changes.next_batch().await),
        };
        let answers = match batch {
            Ok(Ok(events)) => {
                let previous = std::mem::replace(&mut self.told, self.changes.cursor());
                ApiAnswer::watched(&events, previous, self.told, most)
            }
            Ok(Err(error)) => {
                self.has_ended = true;
                vec![api_error(error).into_answer(None)]
            }
            Err(_) => {
                self.has_ended = true;
                vec![ApiAnswer::watch_ended(self.told, self.changes.cursor())]
            }
        };
        Some(self.payloads(answers))
    }

    /// The position from which a new watch misses nothing: a revision, and how many of its changes to skip. It moves on
    /// also while there is nothing to tell.
    pub fn position(&self) -> (u64, u32) {
        let place = self.changes.cursor().max(self.told);
        (place.revision, place.skip)
    }

    /// Goes on for longer, as if begun anew from `from`. False if that is not where the client was told to go on:
    /// then it has to begin anew.
    pub(crate) fn renew(&mut self, range: &KeyRange, from: Cursor, lasts: Duration) -> bool {
        let goes_on = self.has_begun && !self.has_ended && from == self.told;
        if !goes_on || self.changes.range() != range {
            return false;
        }
        self.deadline = Some(Instant::now() + lasts);
        self.has_begun = false;
        true
    }

    fn payloads(&self, answers: Vec<ApiAnswer>) -> Vec<Bytes> {
        let id = self.id.as_deref();
        let payload = |answer: ApiAnswer| answer.to(id).into_payload();
        answers.into_iter().map(payload).collect()
    }
}
