//! A model of the agreed keys: revisions, leases, and watches that each bring their changes late, and in order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::{Action, KeyEvent, KeyRange, KeyValue, LeaseId};
use service::{HISTORY, HistoryHead, Note, ServiceEvent, ServiceKey, ServiceKeys, read_history};

use super::NAME;
use super::files::History;
use crate::rng::Rng;

pub(super) struct Cluster {
    rng: Rng,
    /// The longest delay of a message, in microseconds.
    slowest: u64,
    pub(super) revision: u64,
    pub(super) files: History,
    /// A checksum of every change of a key and its time. Equal checksums show that a refactoring changed no behaviour.
    pub(super) checksum: crc32fast::Hasher,
    pairs: BTreeMap<Bytes, KeyValue>,
    events: BTreeMap<Bytes, KeyValue>,
    leases: BTreeMap<LeaseId, Lease>,
}

#[derive(Default)]
struct Lease {
    /// `None` while it is kept alive.
    expires_at: Option<Time>,
    /// For each of the session's watches, the changes on their way.
    watches: [VecDeque<(Time, KeyEvent)>; 3],
}

impl Cluster {
    pub(super) fn new(rng: Rng, slowest: u64) -> Cluster {
        Cluster {
            rng,
            slowest,
            revision: 0,
            files: History::default(),
            checksum: crc32fast::Hasher::new(),
            pairs: BTreeMap::new(),
            events: BTreeMap::new(),
            leases: BTreeMap::new(),
        }
    }

    pub(super) fn delay(&mut self) -> Duration {
        Duration::from_micros(self.rng.spread(1_000, self.slowest))
    }

    /// Begins a session, and returns its lease and its copy of the keys.
    pub(super) fn grant(&mut self) -> (LeaseId, ServiceKeys) {
        self.revision += 1;
        self.leases.insert(LeaseId(self.revision), Lease::default());
        (LeaseId(self.revision), self.keys())
    }

    pub(super) fn keys(&self) -> ServiceKeys {
        let mut keys = ServiceKeys::default();
        keys.replace(b"", self.pairs.values().cloned());
        keys
    }

    pub(super) fn custody(&self) -> Option<service::files::Custody> {
        serde_json::from_slice(&self.pairs.get(&ServiceKey::Custody.of(NAME))?.value).ok()
    }

    /// Stores a machine's notes. No machine watches the events, so they have no revisions here.
    pub(super) fn append(&mut self, notes: &[Note], now: Time) {
        let head = HistoryHead::read(self.pairs.get(&ServiceKey::History.of(NAME)));
        let after = head.before_recent(NAME).unwrap_or_default();
        let recent: Vec<KeyValue> = self
            .events
            .range(after..)
            .map(|(_, pair)| pair.clone())
            .collect();
        for action in head.append(NAME, &recent, notes, now, now.0 / 1_000) {
            match action {
                Action::Put { key, value, .. } if key.starts_with(HISTORY.as_bytes()) => {
                    let (created, modified, version, lease) = (0, 0, 1, LeaseId::NONE);
                    self.events.insert(
                        key.clone(),
                        KeyValue {
                            key,
                            value,
                            created,
                            modified,
                            version,
                            lease,
                        },
                    );
                }
                Action::Put { key, value, .. } => _ = self.put(key, value, LeaseId::NONE, now),
                Action::Delete(KeyRange::Key(key)) => _ = self.events.remove(&key),
                other => panic!("{other:?} in a history"),
            }
        }
    }

    pub(super) fn history(&self) -> Vec<ServiceEvent> {
        read_history(&self.events.values().cloned().collect::<Vec<_>>())
    }

    /// Writes a record unless its key has changed since this revision.
    pub(super) fn replace(
        &mut self,
        key: ServiceKey<'_>,
        revision: u64,
        value: &impl serde::Serialize,
        now: Time,
    ) {
        if self
            .pairs
            .get(&key.of(NAME))
            .map_or(0, |pair| pair.modified)
            == revision
        {
            self.put_json(key, value, LeaseId::NONE, now);
        }
    }

    /// The latest write of a key that exists.
    pub(super) fn latest(&self, key: &Bytes) -> KeyEvent {
        KeyEvent::Put(self.pairs[key].clone())
    }

    /// The lease is kept alive no more, and its watches end.
    pub(super) fn end_lease(&mut self, lease: LeaseId, at: Time) {
        self.leases.insert(
            lease,
            Lease {
                expires_at: Some(at),
                ..Lease::default()
            },
        );
    }

    pub(super) fn next_expiry(&self) -> Option<Time> {
        self.leases
            .values()
            .filter_map(|lease| lease.expires_at)
            .min()
    }

    pub(super) fn expire(&mut self, now: Time) {
        self.leases
            .retain(|_, lease| lease.expires_at.is_none_or(|at| at > now));
        let is_gone = |pair: &&KeyValue| {
            pair.lease != LeaseId::NONE && !self.leases.contains_key(&pair.lease)
        };
        let gone: Vec<Bytes> = self
            .pairs
            .values()
            .filter(is_gone)
            .map(|pair| pair.key.clone())
            .collect();
        gone.iter().for_each(|key| self.delete(key, now));
    }

    /// Returns the revision at which the key was created.
    pub(super) fn put(&mut self, key: Bytes, value: Bytes, lease: LeaseId, now: Time) -> u64 {
        self.revision += 1;
        let created = self
            .pairs
            .get(&key)
            .map_or(self.revision, |pair| pair.created);
        let pair = KeyValue {
            key: key.clone(),
            value,
            created,
            modified: self.revision,
            version: 1,
            lease,
        };
        self.pairs.insert(key, pair.clone());
        self.announce(&KeyEvent::Put(pair), now);
        created
    }

    pub(super) fn put_json(
        &mut self,
        key: ServiceKey<'_>,
        value: &impl serde::Serialize,
        lease: LeaseId,
        now: Time,
    ) {
        let json = serde_json::to_vec(value).expect("plain data");
        self.put(key.of(NAME), json.into(), lease, now);
    }

    pub(super) fn delete(&mut self, key: &Bytes, now: Time) {
        if self.pairs.remove(key).is_some() {
            self.revision += 1;
            let (key, revision) = (key.clone(), self.revision);
            self.announce(&KeyEvent::Delete { key, revision }, now);
        }
    }

    fn announce(&mut self, event: &KeyEvent, now: Time) {
        self.checksum.update(&now.0.to_le_bytes());
        self.checksum.update(event.key());
        if let KeyEvent::Put(pair) = event {
            self.checksum.update(&pair.value);
        }
        let prefixes = ServiceKeys::prefixes(Some(NAME));
        let watch = prefixes
            .iter()
            .position(|prefix| event.key().starts_with(prefix));
        for lease in self
            .leases
            .values_mut()
            .filter(|lease| lease.expires_at.is_none())
        {
            let at = now + Duration::from_micros(self.rng.spread(1_000, self.slowest));
            lease.watches[watch.expect("a key of the service")].push_back((at, event.clone()));
        }
    }

    pub(super) fn next_news(&self, lease: LeaseId) -> Option<Time> {
        let watches = self.leases[&lease].watches.iter();
        watches.filter_map(|watch| Some(watch.front()?.0)).min()
    }

    /// Applies the changes that have arrived, and returns whether there were any.
    pub(super) fn deliver(&mut self, lease: LeaseId, keys: &mut ServiceKeys, now: Time) -> bool {
        let has_news = self.next_news(lease).is_some_and(|at| at <= now);
        for watch in &mut self.leases.get_mut(&lease).expect("it lives").watches {
            while let Some((_, event)) = watch.pop_front_if(|(at, _)| *at <= now) {
                keys.apply(event);
            }
        }
        has_news
    }
}
