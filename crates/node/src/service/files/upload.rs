//! Replacing the stored copy: new chunks, then the head, then the removal of old chunks.
//!
//! Every transaction requires the claim, so a machine that has lost it stores nothing. It also requires the revision of
//! the barrier, which is set anew after any failure: a removal of unknown outcome cannot strike later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use replica::{Action, Condition, KeyRange, MAX_ACTIONS, MAX_VALUE, RangeRequest, Target};
use service::files::{ChunkId, FileKeys, Head, Window, Writer};
use tokio::task::JoinSet;

use super::download::{Download, Outline};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::recipes::lock::Fence;
use crate::state::kv::Kv;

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

    /// At a takeover: keeps the current copy within reach, and with a `writer` names that directory as its source.
    pub(super) async fn keep_as_previous(&mut self, writer: Option<Writer>) -> Result<()> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let mut puts = vec![Action::put(self.keys.previous(), current.head.encode())];
        self.previous = current.chunks();
        if let Some(writer) = writer {
            current.head = Head::after(Some(&current.head), current.head.manifest.clone(), writer);
            puts.push(Action::put(self.keys.head(), current.head.encode()));
        }
        self.send(puts).await
    }

    /// Its chunks go with the next leftovers.
    pub(super) async fn drop_previous(&mut self) -> Result<()> {
        self.previous.clear();
        self.send(vec![Action::Delete(KeyRange::Key(self.keys.previous()))])
            .await
    }

    /// Makes `next` the stored copy. `new` has the values of its chunks that are not stored.
    pub(super) async fn replace(
        &mut self,
        next: &Outline,
        new: &BTreeMap<ChunkId, Bytes>,
    ) -> Result<()> {
        let needed = next.chunks();
        self.remove_leftovers(&needed).await?;
        let puts = new
            .iter()
            .filter(|(id, _)| !self.stored.contains(id))
            .map(|(id, value)| Action::put(self.keys.chunk(*id), value.clone()));
        let head = Action::put(self.keys.head(), next.head.encode());
        let steps = [puts.collect(), vec![head], self.removals(&needed)];
        let all = steps.iter().flatten();
        if all.clone().count() <= MAX_ACTIONS
            && all.map(size).sum::<usize>() <= self.window.bytes().min(MAX_VALUE)
        {
            // One transaction, and so one sync of each node's disk.
            self.send(steps.concat()).await?;
        } else {
            for step in steps {
                self.send(step).await?;
            }
        }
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
            let (bytes, begun, mut writes) =
                (batch.iter().map(size).sum(), Instant::now(), JoinSet::new());
            while !batch.is_empty() {
                let (kv, conditions) = (self.kv.clone(), self.conditions.clone());
                let then = take(&mut batch, MAX_VALUE, MAX_ACTIONS);
                writes.spawn(async move { kv.act(conditions, then).await });
            }
            for written in writes.join_all().await {
                if !written?.succeeded {
                    return Err(Error::NoSuchLease);
                }
            }
            self.window.observe(bytes, begun.elapsed());
        }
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
