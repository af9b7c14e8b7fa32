//! Writes of JSON requests that are sent to the leader. A write with an `id` leaves the same record as over MQTT, so a
//! copy of it is not applied again.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_over_mqtt::__private::clock;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Error, Result};
use replica::{
    Action, ActionResult, Condition, KeyRange, KeyValue, LeaseId, RangeReading, RangeRequest,
    RecordLease, Target, TaskEnd, Transacted, Transaction, WriteId,
};

#[derive(Debug)]
pub(super) struct Writes {
    kv: Kv,
    records: Mutex<Option<RecordLease>>,
}

impl Writes {
    pub(super) fn new(kv: Kv) -> Writes {
        let records = Mutex::new(None);
        Writes { kv, records }
    }

    /// Does [`Work::Write`](replica::Work::Write).
    pub(super) async fn write(
        &self,
        key: Bytes,
        transaction: Transaction,
        unleased: Vec<KeyRange>,
        write_id: Option<WriteId>,
    ) -> Result<TaskEnd> {
        for range in unleased {
            let pairs = self.kv.all_pages(RangeRequest::keys(range)).await?.pairs;
            if pairs.iter().any(|pair| pair.lease != LeaseId::NONE) {
                return Ok(TaskEnd::Leased);
            }
        }
        let (done, record) = match write_id {
            None => (self.kv.transact(transaction).await?, None),
            Some(write_id) => match self.write_once(transaction, write_id).await {
                Err(Error::NoSuchLease) => {
                    *self.records() = None;
                    return Err(Error::NoSuchLease);
                }
                written => written?,
            },
        };
        let (applied, revision, results) = match (&record, write_id) {
            (Some(record), _) if record.value.is_empty() => return Ok(TaskEnd::Unknown),
            (Some(record), Some(write_id)) => match write_id.recorded(&record.value) {
                Some(applied) => (applied, record.modified, Vec::new()),
                None => {
                    let why =
                        "another request had this \"id\" within the last minute: use a new one";
                    return Ok(TaskEnd::Refused(why.to_owned()));
                }
            },
            _ => (done.succeeded, done.revision, done.results),
        };
        // Not within the transaction, which reads little: the value may be large.
        let found = match applied || key.is_empty() {
            true => RangeReading {
                revision: done.revision,
                ..RangeReading::default()
            },
            false => {
                self.kv
                    .range(RangeRequest::keys(KeyRange::Key(key)))
                    .await?
            }
        };
        Ok(TaskEnd::Written {
            applied,
            revision,
            found,
            results,
            repeated: record.is_some(),
        })
    }

    /// Applies the transaction unless there is a record under its name. Returns that record, if any.
    async fn write_once(
        &self,
        mut transaction: Transaction,
        write_id: WriteId,
    ) -> Result<(Transacted, Option<KeyValue>)> {
        let (record, lease) = (write_id.record_key(), self.lease_for_records().await?);
        transaction.then.extend(write_id.records(true, lease));
        let is_read = |action: &Action| matches!(action, Action::Get { .. });
        if transaction.otherwise.iter().all(is_read) {
            return self.unless_recorded(transaction, record).await;
        }
        // A condition on the record would send a copy into the `else` branch. So an empty record is written first.
        let reserve =
            Transaction::of([Action::put_with(record.clone(), Bytes::new(), Some(lease))]);
        let (reserved, earlier) = self.unless_recorded(reserve, record.clone()).await?;
        if earlier.is_some() {
            return Ok((reserved, earlier));
        }
        transaction.otherwise.extend(write_id.records(false, lease));
        let done = self.kv.transact(transaction).await;
        if !matches!(done, Ok(_) | Err(Error::Unknown(_))) {
            let _ = self
                .kv
                .act([], [Action::Delete(KeyRange::Key(record))])
                .await;
        }
        Ok((done?, None))
    }

    async fn unless_recorded(
        &self,
        mut transaction: Transaction,
        record: Bytes,
    ) -> Result<(Transacted, Option<KeyValue>)> {
        transaction
            .otherwise
            .push(Action::get(KeyRange::Key(record.clone())));
        transaction
            .conditions
            .push(Condition::equal(record, Target::Version(0)));
        let mut done = self.kv.transact(transaction).await?;
        let record = match done.results.pop_if(|_| !done.succeeded) {
            Some(ActionResult::Got(mut pairs)) => pairs.pop(),
            _ => None,
        };
        Ok((done, record))
    }

    async fn lease_for_records(&self) -> Result<LeaseId> {
        let now = clock::now();
        let known = self.records().as_mut().and_then(|it| it.take(1, now));
        if let Some(lease) = known {
            return Ok(lease);
        }
        let lease = self.kv.grant(RecordLease::TTL).await?.lease();
        *self.records() = Some(RecordLease::new(lease, now));
        Ok(lease)
    }

    fn records(&self) -> MutexGuard<'_, Option<RecordLease>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
