//! The keys that were changed since the watches were last looked at, and how much of the history has turned over.
//!
//! They are noted as they are applied: one step may apply more than the history keeps.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::history::cost;
use protocol::state::store::Store;
use raft::Time;

/// Clients are told how far there is nothing for them whenever this part of the history has been replaced: the
/// next node that leads must still keep what follows the place that they know.
const PART: usize = 3;

/// But not more often than this: where the history turns over within a second, the place that a client knows
/// is gone before it finds the next leader.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Changes {
    /// The revision up to which they were noted; `None` while there are no watches.
    noted: Option<u64>,
    keys: BTreeSet<Bytes>,
    /// Some are no longer kept: any key may have changed.
    is_any_key: bool,
    /// How many there were since clients were told their places, and how large they were.
    count: usize,
    bytes: usize,
    told_at: Time,
}

/// The keys that may have changed.
pub(super) enum Changed {
    Keys(BTreeSet<Bytes>),
    Any,
}

impl Changes {
    /// Notes what was applied since the last time.
    pub(super) fn note(&mut self, store: &Store) {
        let revision = store.revision();
        let Some(before) = self.noted.filter(|before| *before != revision) else {
            return;
        };
        match store.changes_after(before) {
            Some(events) => {
                for event in events {
                    self.count += 1;
                    self.bytes += cost(event);
                    self.keys.insert(event.key().clone());
                }
            }
            None => self.is_any_key = true,
        }
        self.noted = Some(revision);
    }

    /// Takes the changes noted since the last call, and starts noting if that was off.
    pub(super) fn take(&mut self, store: &Store) -> Changed {
        self.note(store);
        self.noted = Some(store.revision());
        let keys = std::mem::take(&mut self.keys);
        match std::mem::take(&mut self.is_any_key) {
            true => Changed::Any,
            false => Changed::Keys(keys),
        }
    }

    /// There are no watches any more.
    pub(super) fn stop(&mut self) {
        *self = Changes::default();
    }

    /// When clients are next to be told how far there is nothing for them, if so much has changed that they are.
    pub(super) fn places_due_at(&self, store: &Store) -> Option<Time> {
        let bounds = store.bounds();
        let is_much =
            self.count >= bounds.history / PART || self.bytes >= bounds.history_bytes / PART;
        is_much.then_some(self.told_at + PAUSE)
    }

    pub(super) fn places_told(&mut self, now: Time) {
        (self.count, self.bytes, self.told_at) = (0, 0, now);
    }
}
