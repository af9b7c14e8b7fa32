//! A copy of the keys that concern services, and one service's part of it, parsed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use replica::{DRAINS, KeyEvent, KeyRange, KeyValue, LeaseId, Queue, SERVICES, Store};

use super::drill::{DrillRecord, DrillStatus};
use super::files::Custody;
use super::history::HistoryHead;
use super::record::{
    CandidateRecord, DEFAULT_PRIORITY, Restart, ServiceKey, ServiceOrder, StartRecord,
};

/// A copy of the keys below some prefixes, kept current from lists and watches.
#[derive(Clone, Debug, Default)]
pub struct ServiceKeys {
    pairs: BTreeMap<Bytes, KeyValue>,
}

impl ServiceKeys {
    /// The prefixes of the keys that concern one service, or all: the queue, the records, the drained machines.
    pub fn prefixes(service: Option<&str>) -> [Bytes; 3] {
        let name = service.map_or(String::new(), |name| format!("{name}/"));
        let queue = Queue::Election.root();
        let (queue, records) = (format!("{queue}{name}"), format!("{SERVICES}{name}"));
        [queue.into(), records.into(), DRAINS.into()]
    }

    /// The keys of all services in a node's copy of the state.
    pub fn of(store: &Store) -> ServiceKeys {
        let mut keys = ServiceKeys::default();
        keys.copy(store, SERVICES.into());
        keys.copy(store, DRAINS.into());
        // Other elections may be long.
        let queue = |name| Queue::Election.prefix(name).ok();
        let queues: Vec<Bytes> = keys.names().into_iter().filter_map(queue).collect();
        queues.into_iter().for_each(|queue| keys.copy(store, queue));
        keys
    }

    fn copy(&mut self, store: &Store, prefix: Bytes) {
        let range = KeyRange::Prefix(prefix);
        let pairs = store.key_values(&range);
        self.pairs
            .extend(pairs.into_iter().map(|pair| (pair.key.clone(), pair)));
    }

    /// The names that have a key below [`SERVICES`].
    pub(super) fn names(&self) -> BTreeSet<&str> {
        let keys = self.below(SERVICES.as_bytes());
        keys.filter_map(|(rest, _)| Some(rest.split_once('/')?.0))
            .collect()
    }

    /// Replaces the keys below a prefix.
    pub fn replace(&mut self, prefix: &[u8], pairs: impl IntoIterator<Item = KeyValue>) {
        self.pairs.retain(|key, _| !key.starts_with(prefix));
        let pairs = pairs.into_iter().map(|pair| (pair.key.clone(), pair));
        self.pairs.extend(pairs);
    }

    /// Applies one change.
    pub fn apply(&mut self, event: KeyEvent) {
        match event {
            KeyEvent::Put(pair) => self.pairs.insert(pair.key.clone(), pair),
            KeyEvent::Delete { key, .. } => self.pairs.remove(&key),
        };
    }

    /// The machines that an operator has drained.
    pub fn drained(&self) -> BTreeSet<String> {
        let drains = self.below(DRAINS.as_bytes());
        drains.map(|(machine, _)| machine.to_owned()).collect()
    }

    /// One service. Values that cannot be read count as absent.
    pub fn view(&self, service: &str) -> ServiceView {
        let [queue, records, _] = ServiceKeys::prefixes(Some(service));
        let mut view = ServiceView {
            drained: self.drained(),
            ..ServiceView::default()
        };
        for (rest, pair) in self.below(&records) {
            view.read(ServiceKey::parse(rest), pair);
        }
        for (_, pair) in self.below(&queue) {
            let record = view.candidates.get(&pair.lease).cloned();
            view.queue.push(Queued {
                lease: pair.lease,
                token: pair.created,
                has_record: record.is_some(),
                record: record.unwrap_or_else(|| CandidateRecord {
                    machine: String::from_utf8_lossy(&pair.value).into_owned(),
                    ..CandidateRecord::default()
                }),
            });
        }
        view.queue.sort_by_key(|queued| queued.token);
        view
    }

    /// The pairs below a prefix, each with the rest of its key.
    fn below<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a str, &'a KeyValue)> {
        let from = self.pairs.range(Bytes::copy_from_slice(prefix)..);
        from.map_while(move |(key, pair)| Some((key.strip_prefix(prefix)?, pair)))
            .filter_map(|(rest, pair)| Some((std::str::from_utf8(rest).ok()?, pair)))
    }
}

/// The cluster's knowledge of one service.
#[derive(Clone, Debug, Default)]
pub struct ServiceView {
    /// The election's queue. Its first entry holds the claim.
    pub queue: Vec<Queued>,
    /// The records of the candidates that are online, by their sessions' leases.
    pub candidates: BTreeMap<LeaseId, CandidateRecord>,
    /// The machines that have been candidates.
    pub machines: BTreeMap<String, Known>,
    /// The machines that an operator has drained.
    pub drained: BTreeSet<String>,
    /// The operator's standing order.
    pub order: ServiceOrder,
    /// The revision of `order`, or 0.
    pub order_revision: u64,
    /// The last drill.
    pub drill: Option<DrillRecord>,
    /// The revision of `drill`, or 0.
    pub drill_revision: u64,
    /// The head of the history.
    pub history: HistoryHead,
    /// The revision of `history`, or 0.
    pub history_revision: u64,
    /// Whether an operator has paused the service.
    pub is_paused: bool,
    /// The last order to restart, and its revision.
    pub restart: Option<(Restart, u64)>,
    /// How the latest holder got the service.
    pub start: Option<StartRecord>,
    /// The directory that has the newest files.
    pub custody: Option<Custody>,
    /// The revision of `custody`, or 0.
    pub custody_revision: u64,
}

/// An entry of the election's queue.
#[derive(Clone, Debug)]
pub struct Queued {
    /// The lease of the candidate's session.
    pub lease: LeaseId,
    /// The fencing token.
    pub token: u64,
    /// Without a record of its own, the entry has the default one.
    pub has_record: bool,
    /// The candidate's record.
    pub record: CandidateRecord,
}

impl Queued {
    /// Of the first entry: whether it may have started. One without a record starts as soon as it is first.
    pub fn has_started(&self) -> bool {
        !self.has_record || self.record.health.is_some()
    }
}

/// A machine that has been a candidate.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// Its last priority.
    pub priority: u32,
    /// The revision at which it last registered.
    pub revision: u64,
}

impl ServiceView {
    /// The operator's order, and the revision at which it was given; 0 if there is none.
    pub fn order(&self) -> (&ServiceOrder, u64) {
        (&self.order, self.order_revision)
    }

    /// Whether the service has a candidate, or has had one that was not removed.
    pub fn exists(&self) -> bool {
        !self.candidates.is_empty() || !self.machines.is_empty()
    }

    /// The priority that is stored for a machine.
    pub fn known_priority(&self, machine: &str) -> Option<u32> {
        Some(self.machines.get(machine)?.priority)
    }

    /// The machines that were candidates and are offline, the one that registered last first.
    pub fn offline(&self) -> Vec<&str> {
        let records = self.queue.iter().map(|queued| &queued.record);
        let online = records.chain(self.candidates.values());
        let online: BTreeSet<&str> = online.map(|record| &*record.machine).collect();
        let mut offline: Vec<_> = self.machines.iter().collect();
        offline.retain(|(machine, _)| !online.contains(machine.as_str()));
        offline.sort_by_key(|(_, known)| std::cmp::Reverse(known.revision));
        offline.into_iter().map(|(name, _)| &**name).collect()
    }

    /// The machines that are both offline and drained.
    pub fn retired(&self) -> impl Iterator<Item = &str> {
        self.offline()
            .into_iter()
            .filter(|it| self.drained.contains(*it))
    }

    /// Whether this machine is in the queue with the record by which it is ranked.
    pub fn has_arrived(&self, machine: &str) -> bool {
        let mut recorded = self.queue.iter().filter(|queued| queued.has_record);
        recorded.any(|queued| queued.record.machine == machine)
    }

    /// Whether the queue has an entry with this token.
    pub fn has_entry(&self, token: u64) -> bool {
        self.queue.iter().any(|queued| queued.token == token)
    }

    /// Whether a machine waits in the queue behind the holder.
    pub fn has_successor(&self) -> bool {
        self.queue.len() > 1
    }

    /// The drill that is under way, and the machine whose turn it is.
    pub fn drilling(&self) -> Option<(&DrillRecord, &str)> {
        let drill = self
            .drill
            .as_ref()
            .filter(|it| it.order_revision == self.order_revision && !self.is_paused)?;
        Some((drill, drill.ahead.first()?))
    }

    /// The last drill as operators see it.
    pub fn drill_status(&self) -> Option<DrillStatus> {
        let next = self.drilling().map(|(_, next)| next);
        Some(self.drill.as_ref()?.status(next))
    }

    /// Whether a drill, or else an operator's move, wants the service on this machine.
    pub fn is_target(&self, machine: &str) -> bool {
        let drilled = self.drilling().map(|(_, next)| next);
        drilled.or(self.order.target.as_deref()) == Some(machine)
    }

    fn read(&mut self, key: Option<ServiceKey<'_>>, pair: &KeyValue) {
        let value = &pair.value;
        match key {
            Some(ServiceKey::Candidate(lease)) => {
                let record = serde_json::from_slice(value).ok();
                self.candidates.extend(record.map(|record| (lease, record)));
            }
            Some(ServiceKey::Machine(machine)) => {
                let known = Known {
                    priority: serde_json::from_slice(value).unwrap_or(DEFAULT_PRIORITY),
                    revision: pair.modified,
                };
                self.machines.insert(machine.to_owned(), known);
            }
            Some(ServiceKey::Order) => {
                self.order = serde_json::from_slice(value).unwrap_or_default();
                self.order_revision = pair.modified;
            }
            Some(ServiceKey::Drill) => {
                self.drill = serde_json::from_slice(value).ok();
                self.drill_revision = pair.modified;
            }
            Some(ServiceKey::History) => {
                (self.history, self.history_revision) =
                    (HistoryHead::read(Some(pair)), pair.modified);
            }
            Some(ServiceKey::Pause) => self.is_paused = true,
            Some(ServiceKey::Restart) => {
                let restart = serde_json::from_slice(value).ok();
                self.restart = restart.map(|restart| (restart, pair.modified));
            }
            Some(ServiceKey::Start) => self.start = serde_json::from_slice(value).ok(),
            Some(ServiceKey::Custody) => {
                self.custody = serde_json::from_slice(value).ok();
                self.custody_revision = pair.modified;
            }
            Some(ServiceKey::Choice | ServiceKey::Code | ServiceKey::Excludes) | None => {}
        }
    }
}
