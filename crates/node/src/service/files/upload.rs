//! Replacing the stored copy: new chunks, then the head, then the removal of old chunks.
//!
//! Every transaction requires the claim, so a machine that has lost it stores nothing. It also requires the revision of
//! the barrier, which is set anew after any failure: a removal of unknown outcome cannot strike later.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use replica::{Action, Condition, KeyRange, MAX_ACTIONS, MAX_VALUE, RangeRequest, Target};
use service::files::{ChunkId, FileKeys, Head, Stage, Window, Writer};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::download::{Download, Outline};
use crate::cluster::Cluster;
use crate::coordination::lock::Fence;
use crate::error::{Error, Result};
use crate::kv::Kv;

/// So many old chunks are removed in the transaction of the head.
const FEW_REMOVALS: usize = 32;

/// The holder's knowledge of the stored keys. After an error or a cancelled call it is void.
pub(super) struct Upload {
    kv: Kv,
    keys: FileKeys,
    conditions: [Condition; 2],
    window: Window,
    pub(super) current: Option<Outline>,
    /// The chunks of the copy that the last takeover found.
    previous: BTreeSet<ChunkId>,
    /// The chunks in the state: those of these two, and those that an interrupted upload has left.
    pub(super) stored: BTreeSet<ChunkId>,
}

impl Upload {
    pub(super) async fn begin(
        cluster: &Cluster,
        fence: &Fence,
        download: &mut Download,
    ) -> Result<Upload> {
        let (session, keys) = (fence.session(), download.keys.clone());
        let (kv, mut window, begun) = (
            session.kv().clone(),
            Window::beside(session.ttl()),
            Instant::now(),
        );
        let barrier = fence
            .write([Action::put_with(keys.barrier(), "", Some(session.lease()))])
            .await?;
        window.observe(0, begun.elapsed());
        let conditions = [
            fence.condition(),
            Condition::equal(keys.barrier(), Target::Modified(barrier.revision)),
        ];
        let count = RangeRequest {
            count_only: true,
            ..RangeRequest::keys(keys.chunks())
        };
        let mut earlier = download.of_previous();
        let previous = async {
            match earlier.fetch(cluster, |_| false).await {
                // Its damage stops nothing.
                Err(Error::Refused(_)) => Ok(None),
                other => other,
            }
        };
        let (current, previous, counted) = tokio::try_join!(
            download.fetch(cluster, |_| false),
            previous,
            kv.range(count)
        )?;
        let is_by_earlier_version = current
            .as_ref()
            .is_some_and(|it| it.head.writer.digest.is_none());
        let mut upload = Upload {
            stored: current
                .iter()
                .chain(&previous)
                .flat_map(Outline::chunks)
                .collect(),
            previous: previous.iter().flat_map(Outline::chunks).collect(),
            kv,
            keys,
            conditions,
            window,
            current,
        };
        if counted.count != Some(upload.stored.len() as u64)
            || is_by_earlier_version && previous.is_some()
        {
            upload.list().await?;
        }
        Ok(upload)
    }

    pub(super) fn is_under(&self, fence: &Fence) -> bool {
        self.conditions[0] == fence.condition()
    }

    pub(super) fn has_previous(&self) -> bool {
        !self.previous.is_empty()
    }

    /// Its chunks go with the next leftovers.
    pub(super) async fn drop_previous(&mut self) -> Result<()> {
        self.previous.clear();
        self.send(vec![Action::Delete(KeyRange::Key(self.keys.previous()))])
            .await
    }

    /// Keeps the current copy as the previous one if it `changes_hands` or there is none. With a `writer`, names that
    /// directory as its source.
    pub(super) async fn record_takeover(
        &mut self,
        changes_hands: bool,
        writer: Option<Writer>,
    ) -> Result<()> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let mut puts = Vec::new();
        if changes_hands || self.previous.is_empty() {
            puts.push(Action::put(self.keys.previous(), current.head.encode()));
            self.previous = current.chunks();
        }
        if let Some(writer) = writer {
            current.head = Head::after(Some(&current.head), current.head.manifest.clone(), writer);
            puts.push(Action::put(self.keys.head(), current.head.encode()));
        }
        self.send(puts).await
    }

    /// Makes `next` the stored copy. `new` has the values of its chunks that are not stored.
    pub(super) async fn replace(
        &mut self,
        next: &Outline,
        new: &BTreeMap<ChunkId, Bytes>,
        stage: &watch::Sender<Stage>,
    ) -> Result<()> {
        let needed = next.chunks();
        // Another service may have removed chunks of the previous copy since `new` was worked out.
        if !needed
            .iter()
            .all(|id| self.stored.contains(id) || new.contains_key(id))
        {
            return Err(Error::Busy);
        }
        if self.removals(&needed).len() > FEW_REMOVALS {
            stage.send_replace(Stage::Sending);
            self.remove_leftovers(&needed).await?;
        }
        let mut puts: VecDeque<_> = new
            .iter()
            .filter(|(id, _)| !self.stored.contains(id))
            .map(|(id, value)| Action::put(self.keys.chunk(*id), value.clone()))
            .collect();
        // The largest go first, so that the small ones are left to go with the head.
        puts.make_contiguous().sort_by_key(|put| Reverse(size(put)));
        // Each transaction costs a round trip and a sync of every node's disk, so the head takes along all that fits.
        let (mut removals, head) = (
            self.removals(&needed),
            Action::put(self.keys.head(), next.head.encode()),
        );
        let mut last = removals.split_off(removals.len().saturating_sub(FEW_REMOVALS));
        last.push(head);
        let room = MAX_VALUE.saturating_sub(last.iter().map(size).sum());
        while puts.len() + last.len() > MAX_ACTIONS
            || puts.iter().map(size).sum::<usize>() > self.window.bytes().min(room)
        {
            stage.send_replace(Stage::Sending);
            let batch = take(&mut puts, self.window.bytes(), usize::MAX);
            self.send(batch.into()).await?;
        }
        stage.send_replace(Stage::Committing);
        puts.extend(last);
        self.transact(vec![puts]).await?;
        self.send(removals).await?;
        self.stored.retain(|id| self.previous.contains(id));
        self.stored.extend(needed);
        self.current = Some(next.clone());
        Ok(())
    }

    /// Removes the chunks that neither copy needs, but for those to `keep`.
    pub(super) async fn remove_leftovers(&mut self, keep: &BTreeSet<ChunkId>) -> Result<()> {
        let mut needed = self
            .current
            .as_ref()
            .map(Outline::chunks)
            .unwrap_or_default();
        needed.extend(keep.iter().chain(&self.previous));
        self.send(self.removals(&needed)).await?;
        self.stored.retain(|id| needed.contains(id));
        Ok(())
    }

    fn removals(&self, needed: &BTreeSet<ChunkId>) -> Vec<Action> {
        let unneeded = self
            .stored
            .difference(needed)
            .filter(|id| !self.previous.contains(id));
        unneeded
            .map(|id| Action::Delete(KeyRange::Key(self.keys.chunk(*id))))
            .collect()
    }

    /// Reads which chunks are stored, a window at a time.
    async fn list(&mut self) -> Result<()> {
        let pair_size = self.keys.chunk(ChunkId::of(b"")).len() + 16;
        let mut request = RangeRequest::keys(self.keys.chunks());
        self.stored.clear();
        loop {
            request.limit = u32::try_from(self.window.bytes() / pair_size).unwrap_or(u32::MAX);
            let begun = Instant::now();
            let page = self.kv.range(request.clone()).await?;
            self.window
                .observe(page.pairs.len() * pair_size, begun.elapsed());
            self.stored.extend(
                page.pairs
                    .iter()
                    .filter_map(|pair| self.keys.chunk_id(&pair.key)),
            );
            match page.pairs.last() {
                Some(last) if page.more => request.after = Some(replica::Value(last.key.clone())),
                _ => return Ok(()),
            }
        }
    }

    /// Carries out actions in any order, a window at a time.
    async fn send(&mut self, actions: Vec<Action>) -> Result<()> {
        let mut actions = VecDeque::from(actions);
        while !actions.is_empty() {
            let mut batch = take(&mut actions, self.window.bytes(), usize::MAX);
            let mut transactions = Vec::new();
            while !batch.is_empty() {
                transactions.push(take(&mut batch, MAX_VALUE, MAX_ACTIONS));
            }
            self.transact(transactions).await?;
        }
        Ok(())
    }

    /// Carries out transactions side by side. Fails with [`Error::Busy`] if another service has removed the barrier.
    async fn transact(&mut self, transactions: Vec<VecDeque<Action>>) -> Result<()> {
        let bytes = transactions.iter().flatten().map(size).sum();
        let (begun, mut writes) = (Instant::now(), JoinSet::new());
        for then in transactions {
            let (kv, conditions) = (self.kv.clone(), self.conditions.clone());
            writes.spawn(async move { kv.act(conditions, then).await });
        }
        for written in writes.join_all().await {
            if !written?.succeeded {
                let has_claim = self.kv.act(&self.conditions[..1], []).await?.succeeded;
                return Err(if has_claim {
                    Error::Busy
                } else {
                    Error::NoSuchLease
                });
            }
        }
        self.window.observe(bytes, begun.elapsed());
        Ok(())
    }
}

/// The first actions that fit both limits, and at least one.
fn take(actions: &mut VecDeque<Action>, bytes: usize, count: usize) -> VecDeque<Action> {
    let mut sum = 0;
    let fitting = actions.iter().take(count).take_while(|action| {
        sum += size(action);
        sum <= bytes
    });
    let count = fitting.count().max(1);
    actions.drain(..count).collect()
}

fn size(action: &Action) -> usize {
    match action {
        Action::Put { key, value, .. } => key.len() + value.len(),
        Action::Delete(range) | Action::Get { range, .. } => range.start().len(),
        Action::Add { key, .. } => key.len(),
    }
}
