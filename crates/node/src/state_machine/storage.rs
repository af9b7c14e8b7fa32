//! The keys of a state machine, and the transactions that change them.
//!
//! ```text
//! state-machine/NAME/log/batch/SUBMITTER/NUMBER   a batch; the revision that created the key is its position
//!                    log/head                     empty, and set with each batch: its version counts the batches
//!                    log/manifest                 describes the current snapshot: its version counts the snapshots
//!                    snapshot/NUMBER/CHUNK        the current snapshot, and the next one while it is being written
//!                    lock                         held under a lease by the process that writes a snapshot
//! ```
//!
//! Every write of a snapshot is conditional on the lock. The manifest is written last, so a process that dies halfway
//! leaves only chunks or batches that nobody reads, and the next snapshot deletes them.
//!
//! These are user keys, not `_/` keys, because a cluster without user keys may be discarded and founded again.

use std::time::Duration;

use bytes::Bytes;
use replica::{Action, Condition, KeyEvent, KeyRange, KeyValue, MAX_ACTIONS, RangeRequest, Target};

use super::rules::{Batch, Manifest, to_bytes};
use crate::coordination::session::Session;
use crate::error::fault::Fault;
use crate::error::{Error, Result};
use crate::kv::{Kv, Watch};

/// The size of the values that a snapshot is split into.
const CHUNK_SIZE: usize = 60 << 10;

/// How long a process that dies while it writes a snapshot delays the next one.
const LOCK_TTL: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Storage {
    pub(super) kv: Kv,
    pub(super) name: String,
    head: Bytes,
    manifest: Bytes,
    batches: Bytes,
}

/// The end of the log.
pub(super) struct Head {
    /// The revision of the last batch.
    pub(super) revision: u64,
    pub(super) batches: u64,
    /// The revision of the whole store at which this was read.
    pub(super) read_at: u64,
}

/// A change of the log.
pub(super) enum Change {
    Batch(KeyValue),
    Snapshot(Manifest),
    /// The watch has missed changes, or the machine's keys were deleted.
    Reset,
}

/// The exclusive right to write the snapshot after `previous`. Dropping it releases the lock.
pub(super) struct Upload<'a> {
    storage: &'a Storage,
    session: Session,
    pub(super) previous: Manifest,
}

impl Storage {
    pub(super) fn new(kv: Kv, name: &str) -> Storage {
        Storage {
            kv,
            name: name.to_owned(),
            head: key(name, "log/head"),
            manifest: key(name, "log/manifest"),
            batches: key(name, "log/batch/"),
        }
    }

    /// The same keys, in the present cluster and history only.
    pub(super) fn pinned(&self) -> Storage {
        Storage {
            kv: self.kv.pinned(),
            ..self.clone()
        }
    }

    pub(super) fn error(&self, fault: Fault) -> Error {
        let name = self.name.clone();
        Error::StateMachine { name, fault }
    }

    /// Appends a batch, unless it is in the log already.
    pub(super) async fn append(&self, batch: &Batch) -> Result<()> {
        let key = self.batch_key(batch.submitter, batch.number);
        let absent = Condition::equal(key.clone(), Target::Version(0));
        let puts = [
            Action::put(key, to_bytes(batch)),
            Action::put(self.head.clone(), ""),
        ];
        self.kv.act([absent], puts).await.map(drop)
    }

    pub(super) async fn head(&self) -> Result<Head> {
        let request = RangeRequest::all(KeyRange::Key(self.head.clone()));
        let reading = self.kv.range(request).await?;
        let head = reading.pairs.first();
        Ok(Head {
            revision: head.map_or(0, |head| head.modified),
            batches: head.map_or(0, |head| head.version),
            read_at: reading.revision,
        })
    }

    pub(super) async fn manifest(&self) -> Result<Manifest> {
        let stored = self.kv.get(self.manifest.clone()).await?;
        stored.map_or(Ok(Manifest::default()), |pair| self.decode_manifest(&pair))
    }

    /// Reads a snapshot. Returns `None` if it is incomplete, as it is once a newer one has replaced it.
    pub(super) async fn snapshot(&self, manifest: Manifest) -> Result<Option<Vec<u8>>> {
        let chunks = self.kv.list(self.chunks(manifest.number)).await?.pairs;
        let chunks: Vec<&[u8]> = chunks.iter().map(|chunk| &chunk.value[..]).collect();
        Ok(Some(chunks.concat()).filter(|bytes| manifest.describes(bytes)))
    }

    /// Reads the batches after one revision and up to another, in order. A concurrent trim may remove some.
    pub(super) async fn batches(&self, after: u64, through: u64) -> Result<Vec<KeyValue>> {
        let mut batches = self
            .kv
            .list(KeyRange::Prefix(self.batches.clone()))
            .await?
            .pairs;
        batches.retain(|batch| after < batch.created && batch.created <= through);
        batches.sort_unstable_by_key(|batch| batch.created);
        Ok(batches)
    }

    /// Watches the log, for [`Storage::next_change`].
    pub(super) fn watch(&self, after: u64) -> Watch {
        self.kv
            .watch(KeyRange::Prefix(key(&self.name, "log/")), after + 1)
    }

    pub(super) async fn next_change(&self, log: &mut Watch) -> Result<Change> {
        loop {
            return Ok(match log.next().await {
                Ok(KeyEvent::Put(pair)) if pair.key.starts_with(&self.batches) => {
                    Change::Batch(pair)
                }
                Ok(KeyEvent::Put(pair)) if pair.key == self.manifest => {
                    Change::Snapshot(self.decode_manifest(&pair)?)
                }
                Ok(KeyEvent::Delete { key, .. }) if key == self.head => Change::Reset,
                Ok(_) => continue,
                Err(Error::Compacted { .. }) => Change::Reset,
                Err(error) => return Err(error),
            });
        }
    }

    /// Takes the lock, unless another process has it or has replaced `previous` already.
    pub(super) async fn begin_upload(&self, previous: Manifest) -> Result<Option<Upload<'_>>> {
        let session = Session::begin(&self.kv, self.kv.ttl_or_longer(LOCK_TTL)).await?;
        let conditions = [
            Condition::equal(self.lock(), Target::Version(0)),
            Condition::equal(self.manifest.clone(), Target::Version(previous.number)),
        ];
        let actions = [
            Action::put_with(self.lock(), "", Some(session.lease())),
            Action::Delete(self.chunks(previous.number + 1)),
        ];
        let locked = session.kv().act(conditions, actions).await?.succeeded;
        Ok(locked.then_some(Upload {
            storage: self,
            session,
            previous,
        }))
    }

    fn decode_manifest(&self, pair: &KeyValue) -> Result<Manifest> {
        let manifest = minicbor::decode::<Manifest>(&pair.value).ok();
        let manifest = manifest.filter(|manifest| manifest.number == pair.version);
        manifest.ok_or_else(|| self.error(Fault::Damaged("the snapshot's manifest is invalid")))
    }

    fn batch_key(&self, submitter: u64, number: u64) -> Bytes {
        key(&self.name, &format!("log/batch/{submitter:016x}/{number}"))
    }

    fn chunks(&self, snapshot: u64) -> KeyRange {
        KeyRange::Prefix(key(&self.name, &format!("snapshot/{snapshot}/")))
    }

    fn lock(&self) -> Bytes {
        key(&self.name, "lock")
    }
}

impl Upload<'_> {
    /// Stores a snapshot that ends with the batch of this submitter and number at `revision`, and trims the log.
    pub(super) async fn finish(
        self,
        manifest: Manifest,
        snapshot: &[u8],
        (submitter, number): (u64, u64),
        revision: u64,
    ) -> Result<()> {
        let storage = self.storage;
        if let Err(error) = self.write_chunks(manifest.number, snapshot).await {
            // The chunks may be what has filled the store.
            let _ = self
                .act(None, vec![Action::Delete(storage.chunks(manifest.number))])
                .await;
            return Err(error);
        }
        // After a take-over or a restore, the cluster may lack batches that this process has applied.
        let last_batch = storage.batch_key(submitter, number);
        let same_history = Condition::equal(last_batch, Target::Created(revision));
        let switch = vec![
            Action::put(storage.manifest.clone(), to_bytes(&manifest)),
            Action::Delete(storage.chunks(self.previous.number)),
        ];
        self.act(Some(same_history), switch).await?;
        self.trim(revision).await?;
        self.session.end().await
    }

    async fn write_chunks(&self, number: u64, snapshot: &[u8]) -> Result<()> {
        for (index, chunk) in snapshot.chunks(CHUNK_SIZE).enumerate() {
            let key = key(&self.storage.name, &format!("snapshot/{number}/{index:06}"));
            self.act(None, vec![Action::put(key, chunk.to_vec())])
                .await?;
        }
        Ok(())
    }

    async fn trim(&self, through: u64) -> Result<()> {
        let request = RangeRequest::keys(KeyRange::Prefix(self.storage.batches.clone()));
        let mut batches = self.session.kv().all_pages(request).await?.pairs;
        batches.retain(|batch| batch.created <= through);
        for group in batches.chunks(MAX_ACTIONS) {
            let delete = |batch: &KeyValue| Action::Delete(KeyRange::Key(batch.key.clone()));
            self.act(None, group.iter().map(delete).collect()).await?;
        }
        Ok(())
    }

    /// Carries out actions if the lock is still held and `also` is true. Otherwise fails with a transient error.
    async fn act(&self, also: Option<Condition>, actions: Vec<Action>) -> Result<()> {
        let held = Condition::equal(self.storage.lock(), Target::Lease(self.session.lease()));
        let conditions: Vec<_> = also.into_iter().chain([held]).collect();
        let done = self.session.kv().act(conditions, actions).await?;
        done.succeeded.ok_or(Error::NoSuchLease)
    }
}

fn key(name: &str, rest: &str) -> Bytes {
    format!("state-machine/{name}/{rest}").into()
}
