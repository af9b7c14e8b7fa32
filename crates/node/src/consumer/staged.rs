//! Collects the writes of one call of a consumer's handler, for a single transaction.
//!
//! The handler reads the leader's own state, which costs no round trip. The transaction has a condition for each key that
//! was read, so it fails if another writer has changed one meanwhile.

use std::collections::BTreeMap;

use bytes::Bytes;
use litemap::LiteMap;
use replica::{
    Action, ActionResult, Comparison, Condition, Done, KeyRange, KeyValue, LeaseId, MAX_ACTIONS,
    Operation, RESERVED, RangeReading, RangeRequest, Reading, RequestError, Target, Transacted,
    Transaction, Value, Write, Written,
};
use tokio::sync::Mutex;

use crate::error::{Error, Result};
use crate::kv::Kv;

/// Two actions of the transaction are the consumer's own.
const MAX_KEYS: usize = MAX_ACTIONS - 2;

/// The changes, or `None` once the call has ended.
#[derive(Debug)]
pub(crate) struct Staged(Mutex<Option<Changes>>);

#[derive(Debug, Default)]
struct Changes {
    keys: LiteMap<Bytes, Change>,
    /// When each stored key was last changed, as of its first read. It is 0 for a missing key.
    read: BTreeMap<Bytes, u64>,
    /// The same for the keys in lists. A list can be long, so only those that are then changed get a condition.
    listed: BTreeMap<Bytes, u64>,
    /// The ranges of those lists, with the revision of each.
    ranges: BTreeMap<KeyRange, u64>,
}

#[derive(Debug)]
struct Change {
    value: Option<Bytes>,
    /// The sum of all changes, if they were all additions. It keeps what others add, even without a condition.
    delta: Option<i64>,
}

impl Staged {
    pub(crate) fn new() -> Staged {
        Staged(Mutex::new(Some(Changes::default())))
    }

    /// Answers a request as if the earlier writes had been applied.
    pub(super) async fn request(&self, kv: &Kv, operation: Operation) -> Result<Done> {
        match (self.0.lock().await.as_mut(), operation) {
            (Some(changes), Operation::Write(write)) => changes.write(kv, write).await,
            (Some(changes), operation) => changes.read(kv, operation).await,
            (None, Operation::Write(_)) => {
                Err(refused("must be awaited before the handler returns"))
            }
            (None, operation) => kv.send(operation).await,
        }
    }

    /// Ends the call, and returns its changes.
    pub(crate) async fn finish(&self) -> Transaction {
        let changes = self.0.lock().await.take().unwrap_or_default();
        let listed = changes.conditions_of_lists();
        let conditions = changes
            .read
            .into_iter()
            .map(|(key, at)| Condition::equal(key, Target::Modified(at)));
        let actions = changes.keys.into_iter().map(|(key, change)| match change {
            Change {
                delta: Some(delta), ..
            } => Action::Add { key, delta },
            Change {
                value: Some(value), ..
            } => Action::put(key, value),
            Change { value: None, .. } => Action::Delete(KeyRange::Key(key)),
        });
        Transaction::when(
            Vec::from_iter(conditions.chain(listed)),
            Vec::from_iter(actions),
        )
    }
}

impl Changes {
    /// Returns a condition for each changed key that a list has had, or could have had.
    fn conditions_of_lists(&self) -> Vec<Condition> {
        let mut conditions = Vec::new();
        for key in self.keys.keys() {
            let ranges = self.ranges.iter().filter(|(it, _)| it.contains(key));
            let Some(revision) = ranges.map(|(_, at)| *at).min() else {
                continue;
            };
            let (at, comparison) = match self.listed.get(key).filter(|at| **at <= revision) {
                Some(at) => (*at, Comparison::Equal),
                None => (revision + 1, Comparison::Less),
            };
            // One condition is enough if a read has seen the same as the list.
            let is_checked = self.read.get(key).is_some_and(|read| match comparison {
                Comparison::Equal => *read == at,
                _ => *read < at,
            });
            conditions.extend((!is_checked).then(|| Condition {
                key: key.clone(),
                target: Target::Modified(at),
                comparison,
            }));
        }
        conditions
    }

    async fn write(&mut self, kv: &Kv, write: Write) -> Result<Done> {
        write.check_size()?;
        let (key, value, applied) = match write {
            Write::Put {
                key,
                value,
                lease: None,
            } => (key, Some(value), true),
            Write::Delete { key } => {
                let exists = self.get(kv, &key).await?.value.is_some();
                (key, None, exists)
            }
            Write::CompareAndSwap {
                key,
                expected,
                value,
            } => {
                let current = self.get(kv, &key).await?;
                (key, value.map(|it| it.0), current.value == expected)
            }
            Write::Transaction(ref it)
                if it.conditions.is_empty()
                    && let [Action::Add { key, delta }] = &it.then[..] =>
            {
                let results = vec![ActionResult::Sum(self.add(kv, key, *delta).await?)];
                return Ok(Done::Transacted(Box::new(Transacted {
                    revision: 0,
                    succeeded: true,
                    results,
                    term: 0,
                })));
            }
            _ => {
                return Err(refused(
                    "can only put, delete, add, and compare and swap, without leases or `txn`",
                ));
            }
        };
        if applied {
            self.insert(key, Change { value, delta: None })?;
        }
        Ok(Done::Written(Written {
            revision: 0,
            applied,
        }))
    }

    async fn add(&mut self, kv: &Kv, key: &Bytes, delta: i64) -> Result<i64> {
        let old = match self.get(kv, key).await?.value {
            Some(value) => str::from_utf8(&value.0)
                .ok()
                .and_then(|it| it.parse::<i64>().ok()),
            None => Some(0),
        };
        let sum = old.and_then(|it| it.checked_add(delta));
        let sum = sum.ok_or_else(|| {
            Error::Refused(format!(
                "the value of {:?} is not a whole number, or the sum overflows",
                String::from_utf8_lossy(key)
            ))
        })?;
        let delta = self
            .keys
            .get(key)
            .map_or(Some(delta), |it| it.delta?.checked_add(delta));
        self.insert(
            key.clone(),
            Change {
                value: Some(sum.to_string().into()),
                delta,
            },
        )?;
        Ok(sum)
    }

    fn insert(&mut self, key: Bytes, change: Change) -> Result<()> {
        if key.starts_with(RESERVED.as_ref()) {
            return Err(refused("cannot change keys that begin with `_/`"));
        }
        if self.keys.len() >= MAX_KEYS && !self.keys.contains_key(&key) {
            return Err(Error::TooLarge(RequestError::Refused(format!(
                "a consumer that counts exactly once can change at most {MAX_KEYS} keys for one message"
            ))));
        }
        self.keys.insert(key, change);
        Ok(())
    }

    async fn get(&mut self, kv: &Kv, key: &Bytes) -> Result<Reading> {
        if let Some(change) = self.keys.get(key) {
            return Ok(Reading {
                revision: 0,
                value: change.value.clone().map(Value),
                modified: 0,
            });
        }
        let request = RangeRequest::all(KeyRange::Key(key.clone()));
        let mut reading = self.stored(kv, request).await?;
        let pair = reading.pairs.pop();
        Ok(Reading {
            revision: reading.revision,
            modified: pair.as_ref().map_or(0, |it| it.modified),
            value: pair.map(|it| Value(it.value)),
        })
    }

    /// Reads stored keys, and notes what the commit has to check.
    async fn stored(&mut self, kv: &Kv, request: RangeRequest) -> Result<RangeReading> {
        let (range, is_count) = (request.range.clone(), request.count_only);
        let reading = kv.range_as_leader(request).await?;
        match range {
            KeyRange::Key(key) if !is_count => {
                let modified = reading.pairs.first().map_or(0, |it| it.modified);
                self.read.entry(key).or_insert(modified);
            }
            range => {
                self.ranges.entry(range).or_insert(reading.revision);
                for pair in &reading.pairs {
                    self.listed.entry(pair.key.clone()).or_insert(pair.modified);
                }
            }
        }
        Ok(reading)
    }

    async fn read(&mut self, kv: &Kv, operation: Operation) -> Result<Done> {
        match &operation {
            Operation::Get(key) => self.get(kv, key).await.map(Done::Read),
            Operation::Range(it)
                if let KeyRange::Key(key) = &it.range
                    && let Some(change) = self.keys.get(key) =>
            {
                let pair = |value| KeyValue {
                    key: key.clone(),
                    value,
                    created: 0,
                    modified: 0,
                    version: 0,
                    lease: LeaseId::NONE,
                };
                let pairs = Vec::from_iter(change.value.clone().map(pair));
                Ok(Done::Range(RangeReading {
                    revision: 0,
                    pairs,
                    more: false,
                    count: None,
                }))
            }
            Operation::Range(it) if self.keys.keys().any(|key| it.range.contains(key)) => Err(
                refused("do not show in a list yet, so list a range before you change it"),
            ),
            Operation::Range(it) => self.stored(kv, it.clone()).await.map(Done::Range),
            _ => kv.send(operation).await,
        }
    }
}

fn refused(rule: &str) -> Error {
    Error::Refused(format!(
        "the writes of a consumer that counts exactly once {rule}"
    ))
}
