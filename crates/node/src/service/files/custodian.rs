//! Keeping the cluster's [`Custody`] true while this machine has the service.
//!
//! Each write names the revision that it replaces, so one of unknown outcome cannot undo a later one.

use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::{Action, KeyRange, Target};
use serde::de::DeserializeOwned;
use service::files::{Behind, Custody, Pace};

use super::anchor::{Anchor, Condition};
use super::blocking::Blocking;
use super::listing::wall_ns;
use crate::clock;
use crate::coordination::lock::Fence;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::service::to_json;

/// How long the record waits for the disk, which may be the very cause of a late copy.
const DISK_PATIENCE: Duration = Duration::from_secs(1);

/// How often the generation rises while the copy is behind. An image of the disk that is older is recognised.
const RENEWAL: Duration = Duration::from_secs(10);

/// A record as it was read.
#[derive(Clone, Default)]
pub(super) struct Versioned<T> {
    pub(super) record: Option<T>,
    /// The revision at which it was written.
    pub(super) modified: u64,
    /// The revision at which it was read.
    pub(super) revision: u64,
}

impl<T: DeserializeOwned> Versioned<T> {
    pub(super) async fn read(kv: &Kv, key: &Bytes) -> Result<Versioned<T>> {
        let reading = kv.read(key.clone()).await?;
        let record = reading
            .value
            .and_then(|value| serde_json::from_slice(&value.0).ok());
        Ok(Versioned {
            record,
            modified: reading.modified,
            revision: reading.revision,
        })
    }
}

pub(super) struct Custodian {
    pub(super) anchor: Blocking<Anchor>,
    pub(super) pace: Pace,
    key: Bytes,
    /// The record as it is to be.
    custody: Custody,
    /// When the cluster has confirmed it; `None` while a write is owed.
    confirmed_at: Option<Time>,
    /// When the copy was last current, in milliseconds since 1970.
    copied_ms: Option<u64>,
    accepts_stale: bool,
}

impl Custodian {
    /// The directory has the generation of `custody` already. `has_copy`: a copy is stored.
    pub(super) fn new(
        anchor: Blocking<Anchor>,
        key: Bytes,
        custody: Custody,
        has_copy: bool,
        age: Duration,
        accepts_stale: bool,
    ) -> Custodian {
        let now_ms = has_copy.then(|| wall_ns() / 1_000_000);
        Custodian {
            anchor,
            pace: Pace::new(age, clock::now()),
            key,
            copied_ms: custody.behind.as_ref().map_or(now_ms, |it| it.copied_ms),
            custody,
            confirmed_at: None,
            accepts_stale,
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        self.custody.behind.is_some()
    }

    /// A copy that was taken at this time has been stored.
    pub(super) fn note_copy(&mut self, taken_ns: u64) {
        self.copied_ms = Some(taken_ns / 1_000_000);
    }

    /// Records that the copy is current. `is_open`: the program may still write.
    pub(super) async fn record_current(&mut self, fence: &Fence, is_open: bool) -> Result<()> {
        self.record(fence, is_open, None, Condition::Intact).await
    }

    /// Records that the copy is too old, unless no newer files are left.
    pub(super) async fn record_behind(
        &mut self,
        fence: &Fence,
        is_open: bool,
        why: &str,
    ) -> Result<()> {
        let copied_ns = self.copied_ms.unwrap_or(0).saturating_mul(1_000_000);
        let condition = self
            .if_prompt(move |anchor| Ok(anchor.condition(copied_ns)))
            .await
            .unwrap_or(Condition::Intact);
        let before = self.custody.behind.clone();
        let behind = match condition {
            Condition::Vanished => before,
            Condition::Replaced if clock::now() < self.pace.due() => before,
            _ => Some(Behind {
                accepted: self.accepts_stale,
                is_replaced: condition == Condition::Replaced,
                ..Behind::new(why, self.copied_ms)
            }),
        };
        self.record(fence, is_open, behind, condition).await
    }

    /// Notes in the directory alone that the program runs on beyond the allowed age: the cluster cannot be told.
    pub(super) async fn note_unsaved(&mut self) {
        self.confirmed_at = None;
        let note = |anchor: &mut Anchor| {
            let is_intact = anchor.condition(0) == Condition::Intact;
            anchor.advance(0, false, is_intact)
        };
        self.if_prompt(note).await;
    }

    /// The program has ended: unless that is recorded, puts its files on the disk, so that they count after a boot.
    pub(super) async fn seal(self) {
        if self.custody.is_open {
            self.if_prompt(|anchor| anchor.advance(0, true, false))
                .await;
        }
    }

    /// Writes the record in place of `before`. `choice` is the key and revision of a choice that this write uses up.
    pub(super) async fn replace(
        &mut self,
        fence: &Fence,
        before: &Versioned<Custody>,
        choice: Option<(Bytes, u64)>,
    ) -> Result<()> {
        let unchanged =
            replica::Condition::equal(self.key.clone(), Target::Modified(before.modified));
        let record = self.custody.clone().after(before.record.as_ref());
        let put = Action::put(self.key.clone(), to_json(&record));
        let (mut conditions, mut actions) = (vec![fence.condition(), unchanged], vec![put]);
        if let Some((key, revision)) = choice {
            conditions.push(replica::Condition::equal(
                key.clone(),
                Target::Modified(revision),
            ));
            actions.push(Action::Delete(KeyRange::Key(key)));
        }
        if !fence
            .session()
            .kv()
            .act(conditions, actions)
            .await?
            .succeeded
        {
            // Tells a lost claim from a record that has changed.
            fence.write([]).await?;
            return Err(Error::Busy);
        }
        if !self.is_behind() {
            self.anchor.run(Anchor::note_saved).await?;
        }
        self.confirmed_at = Some(clock::now());
        Ok(())
    }

    async fn record(
        &mut self,
        fence: &Fence,
        is_open: bool,
        behind: Option<Behind>,
        condition: Condition,
    ) -> Result<()> {
        let wanted = Custody {
            token: fence.token(),
            is_open,
            behind,
            ..self.custody.clone()
        };
        let is_fresh = |at| !self.is_behind() || clock::now() < at + RENEWAL;
        if wanted == self.custody && self.confirmed_at.is_some_and(is_fresh) {
            return Ok(());
        }
        (self.custody, self.confirmed_at) = (wanted, None);
        let is_unsaved = self.is_behind() && condition == Condition::Intact;
        if let Some(generation) = self
            .if_prompt(move |anchor| anchor.advance(0, !is_open, is_unsaved))
            .await
        {
            self.custody.generation = generation;
        }
        let before = Versioned::read(fence.session().kv(), &self.key).await?;
        self.replace(fence, &before, None).await
    }

    /// `None` if the disk fails or is slow. The directory then proves less at the next takeover, which is safe.
    async fn if_prompt<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Anchor) -> Result<T> + Send + 'static,
    ) -> Option<T> {
        tokio::time::timeout(DISK_PATIENCE, self.anchor.run(work))
            .await
            .ok()?
            .ok()
    }
}
