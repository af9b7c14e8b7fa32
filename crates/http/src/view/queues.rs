//! The holders and waiters of locks, elections, work groups and barriers, from their keys in the state.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_over_mqtt::__private::Queue;
use raft_over_mqtt::__private::reserved::{self, LOCK_HOLDERS};
use raft_over_mqtt::kv::{KeyEvent, KeyValue};
use serde_json::{Value, json};

/// How many queues of a kind are told of, and how many places of each.
const MAX_QUEUES: usize = 100;
const MAX_PLACES: usize = 20;

/// Where their keys stand, in the order of `NAMES`, and the names of holders. Presence has its own: `nodes.rs`.
pub(super) const PREFIXES: [&str; 5] = [
    Queue::Lock.root(),
    Queue::Election.root(),
    reserved::GROUPS,
    reserved::BARRIERS,
    LOCK_HOLDERS,
];

const NAMES: [&str; 4] = ["locks", "elections", "groups", "barriers"];

#[derive(Debug, Default)]
pub(super) struct Queues {
    pairs: BTreeMap<Bytes, KeyValue>,
}

impl Queues {
    /// A prefix was read anew.
    pub(super) fn on_listed(&mut self, prefix: &str, pairs: Vec<KeyValue>) {
        self.pairs
            .retain(|key, _| !key.starts_with(prefix.as_bytes()));
        self.pairs
            .extend(pairs.into_iter().map(|pair| (pair.key.clone(), pair)));
    }

    pub(super) fn on_change(&mut self, event: KeyEvent) {
        match event {
            KeyEvent::Put(pair) => drop(self.pairs.insert(pair.key.clone(), pair)),
            event => drop(self.pairs.remove(event.key())),
        }
    }

    pub(super) fn json(&self) -> Value {
        let kinds = NAMES.iter().zip(PREFIXES);
        let kinds = kinds.map(|(name, prefix)| ((*name).to_owned(), self.queues(prefix)));
        Value::Object(kinds.collect())
    }

    fn queues(&self, prefix: &str) -> Value {
        let mut queues: BTreeMap<String, Vec<(&KeyValue, String)>> = BTreeMap::new();
        for (key, pair) in &self.pairs {
            let Some(rest) = key.strip_prefix(prefix.as_bytes()) else {
                continue;
            };
            let rest = String::from_utf8_lossy(rest);
            let (name, place) = rest.split_once('/').unwrap_or((&rest, ""));
            let places = queues.entry(name.to_owned()).or_default();
            places.push((pair, place.to_owned()));
        }
        let told = queues
            .into_iter()
            .take(MAX_QUEUES)
            .map(|(name, mut places)| {
                // First come, first served.
                places.sort_by_key(|(pair, _)| pair.created);
                let count = places.len();
                let place = |(pair, place): &(&KeyValue, String)| {
                    let machine = format!("{LOCK_HOLDERS}{}", pair.lease);
                    let machine = self.pairs.get(machine.as_bytes());
                    json!({
                        "machine": machine.map(|name| String::from_utf8_lossy(&name.value)),
                        "place": place,
                        "value": String::from_utf8_lossy(&pair.value),
                        "lease": pair.lease.0,
                        "token": pair.created,
                    })
                };
                let places: Vec<Value> = places.iter().take(MAX_PLACES).map(place).collect();
                json!({ "name": name, "count": count, "places": places })
            });
        told.collect()
    }
}
