//! The state as bytes, as of one entry, made piece by piece while later entries are applied.
//!
//! Pairs are nearly all of it and are encoded in the order of their keys. Of a pair that changes before
//! its turn the old value is kept until then. Leases, sessions and changes of late are bounded, and
//! copied when the encoding begins.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use raft::{ClientId, Index};

use crate::state::large_buffer::LargeBuffer;
use crate::state::leases::Lease;
use crate::state::pair::Pair;
use crate::state::sessions::ClientRecord;
use crate::state::store::{SNAPSHOT_VERSION, Store};
use crate::state::{KeyEvent, LeaseId};
use crate::wire::{Value, append_to};

/// A snapshot under construction.
#[derive(Clone, Debug)]
pub(crate) struct Encoding {
    applied: Index,
    encoded: LargeBuffer,
    /// The bytes that are encoded in this step.
    bytes: Vec<u8>,
    /// How far the pairs have come; `None`: there are none left.
    pairs: Option<Bound<Bytes>>,
    /// Pairs behind that have changed since, as they were; `None`: there was none.
    before: BTreeMap<Bytes, Option<Pair>>,
    leases: VecDeque<(LeaseId, u64)>,
    /// The field between leases and sessions, until it is encoded.
    forgotten: Option<Index>,
    sessions: VecDeque<(ClientId, ClientRecord)>,
    /// The field between sessions and changes, until it is encoded.
    compacted: Option<u64>,
    events: VecDeque<KeyEvent>,
}

impl Encoding {
    /// Begins with the state as it stands.
    pub(crate) fn begin(store: &Store) -> Encoding {
        let leases = store.leases.iter();
        let sessions = store.sessions.iter();
        let room = store.bytes + store.history.bytes();
        let mut encoding = Encoding {
            applied: store.applied,
            encoded: LargeBuffer::with_capacity(room + room / 4),
            bytes: Vec::new(),
            pairs: Some(Bound::Unbounded),
            before: BTreeMap::new(),
            leases: leases
                .map(|(lease, Lease { ttl_ms, .. })| (lease, *ttl_ms))
                .collect(),
            forgotten: Some(store.sessions.forgotten()),
            sessions: sessions
                .map(|(client, session)| (*client, session.clone()))
                .collect(),
            compacted: Some(store.history.compacted()),
            events: store.history.events().clone(),
        };
        let bytes = &mut encoding.bytes;
        append_to(&SNAPSHOT_VERSION, bytes);
        append_to(&(store.revision, store.applied, store.digest), bytes);
        append_to(&store.settings, bytes);
        let lengths = [store.pairs.len(), store.leases.len(), store.sessions.len()];
        append_to(&lengths.map(|length| length as u64), bytes);
        encoding
    }

    /// Takes note of what a key was before it changed.
    pub(crate) fn on_change(&mut self, key: &Bytes, before: Option<&Pair>) {
        let is_ahead = match &self.pairs {
            Some(Bound::Excluded(last)) => key > last,
            Some(_) => true,
            None => false,
        };
        if is_ahead && !self.before.contains_key(key) {
            self.before.insert(key.clone(), before.cloned());
        }
    }

    /// Encodes about `piece` bytes more; `pairs` are those of the state by now. True once it is done.
    pub(crate) fn go_on(&mut self, pairs: &BTreeMap<Bytes, Pair>, piece: usize) -> bool {
        let is_done = self.encode(pairs, piece);
        self.encoded.extend(&self.bytes);
        self.bytes.clear();
        is_done
    }

    fn encode(&mut self, pairs: &BTreeMap<Bytes, Pair>, piece: usize) -> bool {
        let end = self.bytes.len().saturating_add(piece);
        if let Some(from) = self.pairs.take() {
            self.pairs = self.encode_pairs(pairs, from, end);
        }
        while self.bytes.len() < end {
            let bytes = &mut self.bytes;
            if let Some(lease) = self.leases.pop_front() {
                append_to(&lease, bytes);
            } else if let Some(forgotten) = self.forgotten.take() {
                append_to(&forgotten, bytes);
            } else if let Some((client, session)) = self.sessions.pop_front() {
                append_to(&client, bytes);
                append_to(&session, bytes);
            } else if let Some(compacted) = self.compacted.take() {
                append_to(&(compacted, self.events.len() as u64), bytes);
            } else if let Some(event) = self.events.pop_front() {
                append_to(&event, bytes);
            } else {
                return true;
            }
        }
        false
    }

    /// Returns how far it has come, if more is left.
    fn encode_pairs(
        &mut self,
        pairs: &BTreeMap<Bytes, Pair>,
        from: Bound<Bytes>,
        end: usize,
    ) -> Option<Bound<Bytes>> {
        let mut last = from.clone();
        let mut present = pairs.range((from, Bound::Unbounded)).peekable();
        while self.bytes.len() < end {
            let changed = self.before.first_key_value().map(|(key, _)| key);
            let is_changed = match (changed, present.peek()) {
                (Some(changed), Some((key, _))) => changed <= *key,
                (changed, _) => changed.is_some(),
            };
            let (key, pair) = if is_changed {
                let (key, before) = self.before.pop_first()?;
                present.next_if(|(present, _)| **present == key);
                (key, before)
            } else {
                let (key, pair) = present.next()?;
                (key.clone(), Some(pair.clone()))
            };
            last = Bound::Excluded(key.clone());
            if let Some(pair) = pair {
                append_to(&Value(key), &mut self.bytes);
                append_to(&pair, &mut self.bytes);
            }
        }
        Some(last)
    }

    /// The entry up to which the state is encoded, and its bytes.
    pub(crate) fn finish(self) -> (Index, Bytes) {
        (self.applied, self.encoded.into())
    }
}
