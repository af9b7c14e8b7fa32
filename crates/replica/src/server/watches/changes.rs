//! Tracks the keys that have changed since the watches were last served, and how much of the history was replaced.
//!
//! Changes are recorded as they are applied, because one step may apply more than the history keeps.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::history::cost;
use protocol::state::store::Store;
use raft::Time;

/// Idle clients get their current position whenever one in this many parts of the history has been replaced. The next
/// leader must still have the changes after the position that they know.
const PART: usize = 3;

/// The shortest time between two such updates. If the history is replaced faster, a client's position is gone anyway
/// before it finds the next leader.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Changes {
    /// The revision up to which changes are recorded. `None` while there are no watches.
    noted: Option<u64>,
    keys: BTreeSet<Bytes>,
    /// Some changes have already left the history, so any key may have changed.
    is_any_key: bool,
    /// The number and the size of the changes since clients last got their positions.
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
    /// Records the changes that were applied since the last call.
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

    /// Stops recording, because no watches are left.
    pub(super) fn stop(&mut self) {
        *self = Changes::default();
    }

    /// Returns when to send idle clients their positions, if enough has changed to need that.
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
