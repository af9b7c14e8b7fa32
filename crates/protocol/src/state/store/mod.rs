//! Applies committed log entries to the key-value state.
//!
//! The state consists of an ordered map, its recent changes, the leases, and the client sessions
//! that deduplicate retries. It depends only on the applied entries, so two nodes at the same index
//! hold identical bytes. `digest`, a running checksum of those entries, lets them be compared.
//!
//! An entry that changes any number of keys gets one new revision, and an entry that changes
//! nothing gets none. Writes are atomic: `draft.rs` validates a whole write before any of it is
//! applied. `encoding.rs` serializes the state for snapshots.

pub(crate) mod claims;
pub mod draft;
mod encoding;

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use raft::{ClientId, Command, Entry, Index, Payload, RequestNumber, Settings, Term};

use crate::state::bounds::Bounds;
use crate::state::history::History;
use crate::state::leases::{Leases, MAX_LEASES};
use crate::state::pair::{PAIR_OVERHEAD, Pair, cost};
use crate::state::reserved::{MISSING_WRITES, TOKEN_CLOCK, TOKEN_FLOOR};
use crate::state::sessions::{ClientRecord, Introduction, Sessions};
use crate::state::store::draft::{Draft, Failed, SizeChange};
use crate::state::store::encoding::Encoding;
use crate::state::token_clock::WallClock;
use crate::state::tokens::{INDEX_RAISE, MARGIN, MAX_TOKEN_FLOOR};
use crate::state::{
    Action, ActionResult, Condition, Cursor, FILES, KeyEvent, KeyRange, LEASE_TTL_MS, LeaseGrant,
    LeaseId, MAX_ANSWER_BYTES, NODES, RESERVED, RangeReading, RangeRequest, Transacted,
    Transaction, Watched,
};
use crate::wire::command::LoggedWrite;
use crate::wire::{Answer, Operation, Reading, Value, Write, Written};

/// How many leases one answer lists.
const LISTED_LEASES: usize = 1_000;

/// The replicated state as of one applied entry.
#[derive(Clone, Debug, Default)]
pub struct Store {
    bounds: Bounds,
    pub(crate) pairs: BTreeMap<Bytes, Pair>,
    /// The cost of `pairs`.
    pub(crate) bytes: usize,
    pub(crate) revision: u64,
    pub(crate) history: History,
    pub(crate) leases: Leases,
    /// The clients' last answers, by which repeated requests are recognised.
    pub sessions: Sessions,
    pub(crate) settings: Settings,
    pub(crate) applied: Index,
    pub(crate) digest: u32,
    /// The snapshot that is being made of it.
    encoding: Option<Box<Encoding>>,
}

/// The answer to a command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The client that sent the request.
    pub client: ClientId,
    /// The client's number for the request.
    pub request: RequestNumber,
    /// The result.
    pub answer: Answer,
}

impl Store {
    /// This state with other bounds than the default; for tests.
    pub fn bounded(self, bounds: Bounds) -> Store {
        Store { bounds, ..self }
    }

    /// Returns the size limits in force.
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// How far the state has come.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// How many changes the state has seen.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A checksum over all that was applied.
    pub fn digest(&self) -> u32 {
        self.digest
    }

    /// The cost of all pairs, in bytes, against [`MAX_STATE_BYTES`](super::bounds::MAX_STATE_BYTES).
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The answer to a read that needs nothing but the state.
    pub fn read(&self, operation: &Operation) -> Answer {
        match operation {
            Operation::Get(key) => Answer::Read(self.get(key)),
            Operation::Range(range) => Answer::Range(self.range(range)),
            Operation::Leases(after) => {
                let leases = self.leases.after(*after).take(LISTED_LEASES);
                Answer::Leases(leases.map(|(lease, _)| lease).collect())
            }
            Operation::Write(_)
            | Operation::Change(..)
            | Operation::Transfer(_)
            | Operation::Members
            | Operation::KeepAlive(_)
            | Operation::Lease(_) => unreachable!("the leader answers this itself"),
        }
    }

    /// The value of `key` as it stands here.
    pub fn get(&self, key: &[u8]) -> Reading {
        let pair = self.pairs.get(key);
        Reading {
            revision: self.revision,
            value: pair.map(|pair| Value(pair.value.clone())),
            modified: pair.map_or(0, |pair| pair.modified),
        }
    }

    /// The pairs of a range as they stand here: as many as one answer holds.
    pub fn range(&self, request: &RangeRequest) -> RangeReading {
        let mut reading = RangeReading {
            revision: self.revision,
            ..RangeReading::default()
        };
        let (start, end) = request.range.bounds();
        let start = match &request.after {
            Some(Value(after)) if *after >= *request.range.start() => {
                Bound::Excluded(after.clone())
            }
            _ => start,
        };
        let found = self.between(&request.range, (start, end));
        if request.count_only {
            reading.count = Some(found.count() as u64);
            return reading;
        }
        let limit = match request.limit {
            0 => usize::MAX,
            limit => limit as usize,
        };
        let mut bytes = 0;
        for (key, pair) in found {
            let mut pair = pair.called(key);
            if request.keys_only {
                pair.value = Bytes::new();
            }
            bytes += pair.key.len() + pair.value.len() + PAIR_OVERHEAD;
            let enough = reading.pairs.len() >= limit || bytes > MAX_ANSWER_BYTES;
            if enough && !reading.pairs.is_empty() {
                reading.more = true;
                return reading;
            }
            reading.pairs.push(pair);
        }
        reading
    }

    /// Whether a key in one of the ranges has a lease. Of each range it looks at as many keys as one write can delete.
    pub fn has_leased_key(&self, ranges: &[KeyRange]) -> bool {
        ranges.iter().any(|range| {
            let mut pairs = self.between(range, range.bounds()).take(super::MAX_DELETED);
            pairs.any(|(_, pair)| pair.lease != LeaseId::NONE)
        })
    }

    /// The changes of a range from a cursor on, as far as they are here.
    pub fn changes(&self, range: &KeyRange, from: Cursor) -> Watched {
        self.history.since(range, from, self.revision)
    }

    /// The changes after a revision; `None` where not all of them are kept.
    pub fn changes_after(&self, revision: u64) -> Option<impl Iterator<Item = &KeyEvent>> {
        self.history.after(revision)
    }

    /// The newest revision whose changes are no longer kept.
    pub fn compacted(&self) -> u64 {
        self.history.compacted()
    }

    /// Every pair of the users, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let own = |key: &Bytes| key.starts_with(RESERVED);
        let pairs = self.pairs.iter().filter(move |(key, _)| !own(key));
        pairs.map(|(key, pair)| (key, &pair.value))
    }

    /// Every key, those of the cluster itself among them.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.pairs.keys()
    }

    /// Whether the state has keys of users, apart from the copies of services' files.
    pub fn has_keys(&self) -> bool {
        // Keys that begin alike stand together: if the first and the last do, so do all between them.
        let ends = [self.pairs.first_key_value(), self.pairs.last_key_value()];
        let mut ends = ends.into_iter().flatten();
        ends.any(|(key, _)| !key.starts_with(RESERVED))
    }

    /// Whether no user has written anything that is still there, or that is known to be missing.
    pub fn is_free_of_user_keys(&self) -> bool {
        let files = KeyRange::Prefix(Bytes::from_static(FILES));
        !self.has_keys()
            && self.missing_writes().is_none_or(|it| !it.has_keys)
            && self
                .pairs_of(&files)
                .all(|(_, pair)| pair.lease != LeaseId::NONE)
    }

    /// All keys of a range, with their values.
    pub fn key_values(&self, range: &KeyRange) -> Vec<crate::state::KeyValue> {
        self.pairs_of(range)
            .map(|(key, pair)| pair.called(key))
            .collect()
    }

    /// Iterates over the keys in a range, in order.
    pub fn pairs_of(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, &Pair)> {
        self.between(range, range.bounds())
    }

    /// The pairs of a range that lie within bounds.
    fn between(
        &self,
        range: &KeyRange,
        (start, end): (Bound<Bytes>, Bound<Bytes>),
    ) -> impl Iterator<Item = (&Bytes, &Pair)> {
        // A map refuses bounds that are the wrong way round, or empty on both sides.
        let is_empty = match (&start, &end) {
            (Bound::Excluded(start), Bound::Excluded(end) | Bound::Included(end))
            | (Bound::Included(start), Bound::Excluded(end)) => start >= end,
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        };
        let bounds = (!is_empty).then(|| self.pairs.range((start, end)));
        let pairs = bounds.into_iter().flatten();
        pairs.filter(|(key, _)| range.contains(key))
    }

    /// Looks up a key.
    pub fn pair(&self, key: &[u8]) -> Option<&Pair> {
        self.pairs.get(key)
    }

    /// Returns the current leases.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// A lease and its time to live.
    pub fn grant_of(&self, lease: LeaseId) -> Option<LeaseGrant> {
        let ttl_ms = self.leases.get(lease)?.ttl_ms;
        Some(LeaseGrant {
            lease,
            ttl_ms,
            drift_ppm: self.settings.drift_ppm,
        })
    }

    /// By how much a write would change the state as it stands here; one that would do nothing, by
    /// nothing.
    pub fn growth(&self, write: &Write) -> SizeChange {
        let mut draft = Draft::new(self);
        let drafted = match write {
            Write::Put { key, value, lease } => draft.put(key.clone(), value.clone(), *lease),
            Write::CompareAndSwap {
                key,
                expected,
                value: Some(Value(value)),
            } if self.get(key).value == *expected => draft.put(key.clone(), value.clone(), None),
            Write::Transaction(transaction) => {
                let branch = match self.all_hold(&transaction.conditions) {
                    true => &transaction.then,
                    false => &transaction.otherwise,
                };
                let mut actions = branch.iter();
                actions.try_for_each(|action| draft.act(action).map(drop))
            }
            _ => return SizeChange::default(),
        };
        drafted.map_or(SizeChange::default(), |()| draft.growth())
    }

    /// Whether it is known what came of a request: a copy of it is answered and changes nothing.
    pub fn remembers(&self, client: ClientId, request: RequestNumber) -> bool {
        self.sessions.remembers(client, request)
    }

    // Applying.

    /// Applies the next entry.
    pub fn apply(&mut self, entry: &Entry) -> Option<Applied> {
        assert_eq!(
            entry.index,
            self.applied + 1,
            "entries are applied in order, each once"
        );
        self.applied = entry.index;
        self.digest = entry.extend_digest(self.digest);
        match &entry.payload {
            Payload::Command(command) => self.apply_command(command, entry.term),
            Payload::Configuration(configuration, _) => {
                self.settings = configuration.settings;
                None
            }
            Payload::Noop | Payload::LeaseEpoch(_) => None,
        }
    }

    fn apply_command(&mut self, command: &Command, term: Term) -> Option<Applied> {
        let Command {
            client,
            request,
            data,
        } = command;
        let answer = match LoggedWrite::read(data) {
            Ok(logged) if logged.write.is_own() => {
                let raised = logged.write.raises_revision_to();
                self.revision = self.revision.max(raised.unwrap_or(0));
                if logged.write.ends_watches() {
                    self.history.forget(self.revision);
                }
                self.write(logged.write, None, term);
                return None;
            }
            Ok(logged) => self.apply_once(*client, *request, logged, term),
            // Written by a newer build: every node of this build skips it alike.
            Err(_) => Answer::SessionExpired,
        };
        Some(Applied {
            client: *client,
            request: *request,
            answer,
        })
    }

    /// Applies a write unless it was applied before.
    fn apply_once(
        &mut self,
        client: ClientId,
        request: RequestNumber,
        logged: LoggedWrite,
        term: Term,
    ) -> Answer {
        let LoggedWrite {
            settled,
            write,
            begun,
            lease_tag,
        } = logged;
        let from = Introduction {
            client,
            request,
            settled,
            begun,
        };
        if let Some(answer) = self.sessions.admit(from, self.applied) {
            return answer;
        }
        let answer = self.write(write, lease_tag, term);
        // A write that found no room may be done when it is asked for again.
        if !matches!(answer, Answer::Full(_)) {
            self.sessions.remember(client, request, answer.clone());
        }
        // A client that was admitted has a session, whatever it was answered.
        self.sessions.trim(self.bounds.sessions);
        answer
    }

    fn write(&mut self, write: Write, lease_tag: Option<u32>, term: Term) -> Answer {
        let done = match write {
            Write::Put { key, value, lease } => self.put(key, value, lease),
            Write::Delete { key } => Ok(self.delete(key)),
            Write::CompareAndSwap {
                key,
                expected,
                value,
            } => {
                let held = self.pairs.get(&key).map(|pair| &pair.value);
                let holds = held == expected.as_ref().map(|value| &value.0);
                match (holds, value) {
                    (false, _) => Ok(self.written(false)),
                    (true, Some(Value(value))) => self.put(key, value, None),
                    (true, None) => Ok(self.delete(key)),
                }
            }
            Write::Transaction(transaction) => self.transact(&transaction, term),
            Write::Grant { ttl_ms } => self.grant(lease_tag, ttl_ms),
            Write::Revoke(lease) => self.revoke(lease),
            Write::Expire(leases) => {
                self.end_leases(&leases);
                Ok(self.written(true))
            }
            Write::Own(actions) => self.act(&actions, true).map(|_| self.written(true)),
        };
        done.unwrap_or_else(Failed::into_answer)
    }

    fn written(&self, applied: bool) -> Answer {
        Answer::Written(Written {
            revision: self.revision,
            applied,
        })
    }

    fn put(&mut self, key: Bytes, value: Bytes, lease: Option<LeaseId>) -> Result<Answer, Failed> {
        if key.starts_with(RESERVED) {
            return Err(Failed::Reserved);
        }
        if lease.is_none() {
            self.set(&key, value)?;
            return Ok(self.written(true));
        }
        let mut draft = Draft::new(self);
        draft.put(key, value, lease)?;
        let events = draft.finish(false)?;
        self.commit(events);
        Ok(self.written(true))
    }

    /// Sets one key that goes with no lease: what a draft of it would do, without one.
    fn set(&mut self, key: &Bytes, value: Bytes) -> Result<(), Failed> {
        let revision = self.revision + 1;
        let mut pair = Pair {
            value,
            created: revision,
            modified: revision,
            version: 1,
            lease: LeaseId::NONE,
        };
        let after = self.bytes + cost(key, &pair);
        let most = self.bounds.state_bytes;
        let (key, before) = match self.pairs.get_mut(key) {
            Some(held) => {
                let after = after - cost(key, held);
                if after > self.bytes.max(most) {
                    return Err(Failed::Full(most as u64));
                }
                (pair.created, pair.version) = (held.created, held.version + 1);
                (key.clone(), Some(std::mem::replace(held, pair.clone())))
            }
            None if after > most => return Err(Failed::Full(most as u64)),
            None => {
                // The key stays for longer than the entry that it came with.
                let key = Bytes::copy_from_slice(key);
                self.pairs.insert(key.clone(), pair.clone());
                (key, None)
            }
        };
        self.revision = revision;
        self.changed(KeyEvent::Put(pair.called(&key)), before);
        self.history.trim(self.revision, self.bounds);
        Ok(())
    }

    fn delete(&mut self, key: Bytes) -> Answer {
        let there = !key.starts_with(RESERVED) && self.pairs.contains_key(&key);
        if there {
            let revision = self.revision + 1;
            self.commit(vec![KeyEvent::Delete { key, revision }]);
        }
        self.written(there)
    }

    fn transact(&mut self, transaction: &Transaction, term: Term) -> Result<Answer, Failed> {
        let Transaction {
            conditions,
            then,
            otherwise,
        } = transaction;
        if transaction.actions().any(writes_nodes) {
            return Err(Failed::Reserved);
        }
        let succeeded = self.all_hold(conditions);
        let branch = if succeeded { then } else { otherwise };
        let results = self.act(branch, false)?;
        Ok(Answer::Transacted(Box::new(Transacted {
            revision: self.revision,
            succeeded,
            results,
            term: term.0,
        })))
    }

    fn all_hold(&self, conditions: &[Condition]) -> bool {
        let holds = |condition: &Condition| condition.holds(self.pairs.get(&condition.key));
        conditions.iter().all(holds)
    }

    /// Carries out actions, as one; our own also where the state is full.
    fn act(&mut self, actions: &[Action], own: bool) -> Result<Vec<ActionResult>, Failed> {
        let mut draft = Draft::new(self);
        let results = actions.iter().map(|action| draft.act(action));
        let results = results.collect::<Result<Vec<_>, _>>()?;
        let events = draft.finish(own)?;
        self.commit(events);
        Ok(results)
    }

    fn grant(&mut self, tag: Option<u32>, ttl_ms: u64) -> Result<Answer, Failed> {
        let bounds = LEASE_TTL_MS;
        let ttl_ms = ttl_ms.clamp(*bounds.start(), *bounds.end());
        let lease = self.leases.grant(self.applied, tag, ttl_ms);
        let lease = lease.ok_or(Failed::Full(MAX_LEASES as u64))?;
        let grant = self.grant_of(lease);
        Ok(grant.map_or(Answer::NoSuchLease, Answer::Granted))
    }

    fn revoke(&mut self, lease: LeaseId) -> Result<Answer, Failed> {
        if self.leases.get(lease).is_none() {
            return Err(Failed::NoSuchLease);
        }
        self.end_leases(&[lease]);
        Ok(self.written(true))
    }

    /// Ends leases; what goes with them goes at one revision.
    fn end_leases(&mut self, leases: &[LeaseId]) {
        let revision = self.revision + 1;
        let ended = leases.iter().filter_map(|lease| self.leases.remove(*lease));
        let keys = ended.flat_map(|lease| lease.keys);
        let events = keys.map(|key| KeyEvent::Delete { key, revision });
        let events = events.collect();
        self.commit(events);
    }

    /// Makes checked changes, all at the next revision.
    fn commit(&mut self, events: Vec<KeyEvent>) {
        if events.is_empty() {
            return;
        }
        self.revision += 1;
        for event in events {
            let before = match &event {
                KeyEvent::Put(put) => {
                    let pair = Pair {
                        value: put.value.clone(),
                        created: put.created,
                        modified: put.modified,
                        version: put.version,
                        lease: put.lease,
                    };
                    self.pairs.insert(put.key.clone(), pair)
                }
                KeyEvent::Delete { key, .. } => self.pairs.remove(key),
            };
            self.changed(event, before);
        }
        self.history.trim(self.revision, self.bounds);
    }

    /// Takes note of a change of the pairs, and of what was there before.
    fn changed(&mut self, event: KeyEvent, before: Option<Pair>) {
        if let Some(encoding) = &mut self.encoding {
            encoding.on_change(event.key(), before.as_ref());
        }
        let (after, to) = match &event {
            KeyEvent::Put(put) => (event.size() + PAIR_OVERHEAD, put.lease),
            KeyEvent::Delete { .. } => (0, LeaseId::NONE),
        };
        self.bytes += after;
        self.bytes -= before.as_ref().map_or(0, |pair| cost(event.key(), pair));
        let from = before.map_or(LeaseId::NONE, |pair| pair.lease);
        self.leases.attach(event.key(), from, to);
        self.history.push(event);
    }

    // Snapshots.

    /// The whole state as bytes.
    pub fn snapshot(&self) -> Bytes {
        let mut encoding = Encoding::begin(self);
        while !encoding.go_on(&self.pairs, PIECE) {}
        encoding.finish().1
    }

    /// Begins a snapshot of the state as it stands; [`Store::encode`] makes it.
    pub fn begin_snapshot(&mut self) {
        self.encoding = Some(Box::new(Encoding::begin(self)));
    }

    /// Whether a snapshot is being made.
    pub fn is_encoding(&self) -> bool {
        self.encoding.is_some()
    }

    /// Adds about `piece` bytes to the snapshot that was begun. Returns it once it is complete, with the
    /// last entry whose effect is in it.
    pub fn encode(&mut self, piece: usize) -> Option<(Index, Bytes)> {
        let encoding = self.encoding.as_mut()?;
        match encoding.go_on(&self.pairs, piece) {
            true => Some(self.encoding.take()?.finish()),
            false => None,
        }
    }

    /// Returns this state with an index and a revision beyond all that its cluster can have reached since.
    ///
    /// The changes in between are unknown, so no watch continues across them. Keys keep their revisions, and leases
    /// their ids. The operator who restores a state accepts that it lacks later writes.
    pub(crate) fn raised(&self, clock: Option<WallClock>) -> Store {
        let mut raised = self.clone();
        raised.applied = Index(self.applied.0 + INDEX_RAISE);
        raised.revision = self.revision + INDEX_RAISE;
        if let Some(tied) = raised.pairs.get_mut(TOKEN_CLOCK) {
            match clock.and_then(|clock| clock.highest_token(self.revision)) {
                Some(highest) => raised.revision = highest + MARGIN,
                None => tied.modified += INDEX_RAISE,
            }
        }
        if let Some(record) = raised.pairs.remove(MISSING_WRITES) {
            raised.bytes -= cost(MISSING_WRITES, &record);
            raised
                .leases
                .attach(&MISSING_WRITES.into(), record.lease, LeaseId::NONE);
        }
        raised.sessions = self.sessions.raised(INDEX_RAISE);
        raised.history = History::restored(raised.revision, Vec::new());
        raised
    }

    /// The revision of the state that a snapshot of this version holds.
    pub fn revision_of(bytes: &[u8]) -> Option<u64> {
        let mut decoder = minicbor::Decoder::new(bytes);
        let version: u32 = decoder.decode().ok()?;
        let (revision, _, _): (u64, Index, u32) = decoder.decode().ok()?;
        (version == SNAPSHOT_VERSION).then_some(revision)
    }

    /// The digest in a snapshot, without reading the state. All versions begin alike.
    pub fn digest_of(bytes: &[u8]) -> Option<u32> {
        let mut decoder = minicbor::Decoder::new(bytes);
        let version: u32 = decoder.decode().ok()?;
        let (_, _, digest): (u64, Index, u32) = decoder.decode().ok()?;
        (version <= SNAPSHOT_VERSION).then_some(digest)
    }

    /// The state that a snapshot holds.
    ///
    /// # Errors
    /// When the bytes are no snapshot that this build reads.
    pub fn restore(bytes: &[u8]) -> Result<Store, minicbor::decode::Error> {
        let mut decoder = minicbor::Decoder::new(bytes);
        match decoder.decode()? {
            1u32 => return Store::restore_first(&mut decoder),
            SNAPSHOT_VERSION => {}
            _ => return Err(wrong("snapshot of another version")),
        }
        let (revision, applied, digest): (u64, Index, u32) = decoder.decode()?;
        let mut store = Store {
            revision,
            applied,
            digest,
            settings: decoder.decode()?,
            ..Store::default()
        };
        let [pairs, leases, sessions]: [u64; 3] = decoder.decode()?;
        for _ in 0..pairs {
            let Value(key) = decoder.decode()?;
            let pair: Pair = decoder.decode()?;
            if pair.modified > revision || pair.created > pair.modified {
                return Err(wrong("a key of a revision to come"));
            }
            store.bytes += cost(&key, &pair);
            if let Some(twice) = store.pairs.insert(key.clone(), pair) {
                store.bytes -= cost(&key, &twice);
            }
        }
        let raised = match store.pairs.contains_key(TOKEN_FLOOR) {
            true => 2 * MAX_TOKEN_FLOOR,
            false => 0,
        };
        if revision > applied.0.saturating_add(raised) {
            return Err(wrong("more revisions than entries"));
        }
        for _ in 0..leases {
            let (lease, ttl_ms): (LeaseId, u64) = decoder.decode()?;
            store.leases.insert(lease, ttl_ms);
        }
        for (key, pair) in &store.pairs {
            store.leases.attach(key, LeaseId::NONE, pair.lease);
        }
        let forgotten = decoder.decode()?;
        let mut restored = BTreeMap::new();
        for _ in 0..sessions {
            let client: ClientId = decoder.decode()?;
            let session: ClientRecord = decoder.decode()?;
            restored.insert(client, session);
        }
        store.sessions = Sessions::restored(forgotten, restored);
        let (compacted, events): (u64, u64) = decoder.decode()?;
        let mut history: Vec<KeyEvent> = Vec::new();
        for _ in 0..events {
            let event: KeyEvent = decoder.decode()?;
            let before = history.last().map_or(compacted + 1, KeyEvent::revision);
            if event.revision() < before || event.revision() > revision {
                return Err(wrong("changes out of order"));
            }
            history.push(event);
        }
        store.history = History::restored(compacted, history);
        Ok(store)
    }

    /// Reads the first version: keys with the revision that last changed them, and sessions whose
    /// answers were to plain writes.
    fn restore_first(
        decoder: &mut minicbor::Decoder<'_>,
    ) -> Result<Store, minicbor::decode::Error> {
        let (revision, applied, digest): (u64, Index, u32) = decoder.decode()?;
        if revision > applied.0 {
            return Err(wrong("more revisions than entries"));
        }
        let (pairs, sessions): (u64, u64) = decoder.decode()?;
        let mut store = Store {
            revision,
            applied,
            digest,
            history: History::restored(revision, Vec::new()),
            ..Store::default()
        };
        for _ in 0..pairs {
            let Value(key) = decoder.decode()?;
            let (Value(value), modified): (Value, u64) = decoder.decode()?;
            let pair = Pair {
                value,
                created: modified,
                modified,
                version: 1,
                lease: LeaseId::NONE,
            };
            store.bytes += cost(&key, &pair);
            store.pairs.insert(key, pair);
        }
        type First = (RequestNumber, BTreeMap<RequestNumber, Written>, Index);
        let mut restored = BTreeMap::new();
        for _ in 0..sessions {
            let client: ClientId = decoder.decode()?;
            let (settled, answers, last_write): First = decoder.decode()?;
            let answers = answers.into_iter();
            let answers = answers.map(|(number, written)| (number, Answer::Written(written)));
            restored.insert(client, ClientRecord::of(settled, answers, last_write));
        }
        store.sessions = Sessions::restored(Index(0), restored);
        Ok(store)
    }
}

/// How much is encoded at a time where nothing else waits.
const PIECE: usize = 256 << 10;

pub(crate) const SNAPSHOT_VERSION: u32 = 2;

fn wrong(what: &'static str) -> minicbor::decode::Error {
    minicbor::decode::Error::message(what)
}

/// Whether an action writes to the list of nodes, which only the leader may.
fn writes_nodes(action: &Action) -> bool {
    match action {
        Action::Put { key, .. } | Action::Add { key, .. } => key.starts_with(NODES),
        Action::Delete(range) => {
            range.start().starts_with(RESERVED) && NODES.starts_with(range.start())
                || range.start().starts_with(NODES)
                || matches!(range, KeyRange::Interval { .. }) && range.start().starts_with(RESERVED)
        }
        Action::Get { .. } => false,
    }
}

#[cfg(test)]
mod tests;
