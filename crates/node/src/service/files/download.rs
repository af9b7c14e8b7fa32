//! Reading the stored copy: only the chunks that this machine lacks, and on a node from its own state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use service::files::{ChunkId, FileKeys, Head, MAX_MANIFEST, Manifest, Window};
use tokio::task::JoinSet;

use super::chunks::{AVERAGE_CHUNK, decompress};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// A copy without the content of its files.
#[derive(Clone, Debug)]
pub(super) struct Outline {
    pub(super) head: Head,
    pub(super) manifest: Manifest,
}

impl Outline {
    /// The chunks of its files and of its manifest.
    pub(super) fn chunks(&self) -> BTreeSet<ChunkId> {
        self.manifest
            .chunks()
            .chain(self.head.manifest.iter().copied())
            .collect()
    }
}

pub(super) struct Download {
    pub(super) keys: FileKeys,
    /// The key of the head that is read.
    head: Bytes,
    /// The chunks that were fetched, as long as the copy has them.
    pub(super) chunks: BTreeMap<ChunkId, Bytes>,
    /// The revision at which the head was last read.
    pub(super) revision: u64,
    /// The revision at which that head was written.
    pub(super) modified: u64,
    window: Window,
}

impl Download {
    /// `ttl` is that of the claim whose renewals share the link.
    pub(super) fn new(service: &str, ttl: Duration) -> Download {
        Download {
            keys: FileKeys::of(service),
            head: FileKeys::of(service).head(),
            chunks: BTreeMap::new(),
            revision: 0,
            modified: 0,
            window: Window::beside(ttl),
        }
    }

    /// A download of the copy that the last takeover found.
    pub(super) fn of_previous(&self) -> Download {
        Download {
            keys: self.keys.clone(),
            head: self.keys.previous(),
            chunks: self.chunks.clone(),
            ..*self
        }
    }

    /// The current copy, if there is one, once each of its chunks is fetched that `is_wanted`.
    pub(super) async fn fetch(
        &mut self,
        cluster: &Cluster,
        is_wanted: impl Fn(&ChunkId) -> bool,
    ) -> Result<Option<Outline>> {
        let mut incomplete = None;
        loop {
            let reading = cluster.kv().read(self.head.clone()).await?;
            (self.revision, self.modified) = (reading.revision, reading.modified);
            let Some(value) = reading.value else {
                return Ok(None);
            };
            // A chunk is removed only after the head that needs it was replaced.
            if incomplete.replace(reading.modified) == Some(reading.modified) {
                // A holder of an earlier version removes the chunks of the previous copy.
                return if self.head == self.keys.previous() {
                    Ok(None)
                } else {
                    Err(damaged())
                };
            }
            let head = Head::decode(&value.0).ok_or_else(damaged)?;
            if !self
                .fetch_chunks(cluster, head.manifest.clone(), AVERAGE_CHUNK / 4)
                .await?
            {
                continue;
            }
            let copy = Outline {
                manifest: self.manifest(&head)?,
                head,
            };
            let needed = copy.chunks();
            self.chunks.retain(|id, _| needed.contains(id));
            let wanted = needed.into_iter().filter(&is_wanted).collect();
            if self.fetch_chunks(cluster, wanted, AVERAGE_CHUNK).await? {
                return Ok(Some(copy));
            }
        }
    }

    fn manifest(&self, head: &Head) -> Result<Manifest> {
        let parts: Vec<&[u8]> = head
            .manifest
            .iter()
            .map(|id| &self.chunks[id][..])
            .collect();
        let fits = parts.iter().map(|part| part.len()).sum::<usize>() <= MAX_MANIFEST;
        fits.then(|| Manifest::decode(&parts.concat()))
            .flatten()
            .ok_or_else(damaged)
    }

    /// Returns whether all were there. `size` is their usual size.
    async fn fetch_chunks(
        &mut self,
        cluster: &Cluster,
        mut ids: Vec<ChunkId>,
        size: usize,
    ) -> Result<bool> {
        ids.retain(|id| !self.chunks.contains_key(id));
        let mut is_complete = true;
        while !ids.is_empty() {
            let count = ids.len().min(self.window.bytes() / size);
            let (mut reads, begun) = (JoinSet::new(), Instant::now());
            for id in ids.split_off(ids.len() - count) {
                reads.spawn(read_chunk(cluster.clone(), self.keys.chunk(id), id));
            }
            let chunks = reads.join_all().await;
            self.window.observe(count * size, begun.elapsed());
            for chunk in chunks {
                let chunk = chunk?;
                is_complete &= chunk.is_some();
                self.chunks.extend(chunk);
            }
        }
        Ok(is_complete)
    }
}

/// A chunk's id vouches for it, so a node's own state will do however old it is.
async fn read_chunk(cluster: Cluster, key: Bytes, id: ChunkId) -> Result<Option<(ChunkId, Bytes)>> {
    let own = match &cluster {
        Cluster::Node(node) => node
            .get_stale(key.clone())
            .await
            .ok()
            .and_then(|reading| reading.value),
        Cluster::Client(client) => client
            .read_at_node(key.clone())
            .await
            .and_then(|reading| reading.value),
    };
    let value = match own {
        Some(value) => Some(value),
        None => cluster.kv().read(key).await?.value,
    };
    Ok(value.and_then(|value| Some((id, decompress(id, &value.0)?))))
}

fn damaged() -> Error {
    Error::Refused(
        "the stored copy is damaged, or of a newer version: upgrade, or end the service everywhere, run `mqraft service remove`, and start the machine with the right files first".to_owned(),
    )
}
