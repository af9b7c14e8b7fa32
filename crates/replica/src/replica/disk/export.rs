//! Copies of the state for clients that save a snapshot.
//!
//! A node keeps one copy at a time, as bytes, while chunks of it are asked for, and nothing about the
//! clients: each that wants no later revision gets the same copy.

use std::time::Duration;

use bytes::Bytes;
use protocol::name::Name;
use protocol::state::snapshot_file::CHUNK;
use protocol::state::store::Store;
use protocol::wire::{Body, Chunk, ChunkRequest, Export, Save, SaveRequest, SavedMeta};
use raft::{Index, Time};

use crate::replica::Replica;

/// How long a copy is kept after the last request for it.
const KEPT: Duration = Duration::from_secs(5);

/// The copy that this node keeps, or makes.
pub(super) struct Exported {
    copy: Copy,
    /// Forgotten then, unless a client asks for it before.
    until: Time,
}

enum Copy {
    /// The next snapshot that holds this entry.
    Awaited(Index),
    Kept {
        export: Box<Export>,
        data: Bytes,
    },
}

impl Replica {
    /// Gives a copy of the state, once it has come far enough: a snapshot that was begun after a client
    /// asked for it. A large one is made piece by piece, and the client asks again meanwhile.
    pub(crate) fn on_save_request(&mut self, from: &Name, request: SaveRequest) {
        if self.cx.raft.is_none() || self.cx.store.applied() == Index(0) {
            // The client tries again, or asks another node.
            return;
        }
        let reached = self.cx.store.revision();
        let answer = if reached < request.revision {
            Save::Behind(reached)
        } else {
            self.await_copy();
            match self
                .compaction
                .exported
                .as_ref()
                .map(|exported| &exported.copy)
            {
                Some(Copy::Kept { export, .. }) if export.meta.revision >= request.revision => {
                    let ready = Save::Ready(export.clone());
                    self.keep_copy();
                    ready
                }
                // Being asked for a newer one does not prolong the life of a copy that is too old.
                _ => Save::Busy,
            }
        };
        self.cx.endpoint.send(from, &Body::Save(answer));
    }

    /// Begins a copy unless there is one, and keeps it once it is complete.
    fn await_copy(&mut self) {
        let until = self.cx.now + KEPT;
        let begun = Exported {
            copy: Copy::Awaited(self.cx.store.applied()),
            until,
        };
        let exported = self.compaction.exported.get_or_insert(begun);
        let Copy::Awaited(index) = exported.copy else {
            return;
        };
        exported.until = until;
        let kept = self.copy_with(index).or_else(|| {
            self.save_state();
            self.copy_with(index)
        });
        if let Some(copy) = kept {
            self.compaction.exported = Some(Exported { copy, until });
        }
    }

    fn keep_copy(&mut self) {
        if let Some(exported) = &mut self.compaction.exported {
            exported.until = self.cx.now + KEPT;
        }
    }

    /// The newest snapshot, if it holds this entry.
    fn copy_with(&mut self, index: Index) -> Option<Copy> {
        let raft = self.cx.raft.as_ref()?;
        let snapshot = raft.snapshot()?;
        let last = snapshot.meta.last;
        if last.index < index {
            return None;
        }
        let data = snapshot.data.clone();
        let export = Box::new(Export {
            id: self.cx.endpoint.nonces.draw(),
            size: data.len() as u64,
            lease_source: snapshot.meta.lease_source,
            meta: SavedMeta {
                root: self.cx.endpoint.topics.root().to_owned(),
                formation: self.cx.lobby.formation().cloned().expect("consensus runs"),
                node: self.cx.endpoint.name.to_string(),
                index: last.index,
                term: last.term,
                revision: Store::revision_of(&data)?,
                configuration: snapshot.meta.configuration.clone(),
                complete: false,
            },
        });
        Some(Copy::Kept { export, data })
    }

    /// Gives a part of the copy.
    pub(crate) fn on_chunk_request(&mut self, from: &Name, request: ChunkRequest) {
        let ChunkRequest { id, offset } = request;
        let data = match &mut self.compaction.exported {
            Some(Exported {
                copy: Copy::Kept { export, data },
                until,
            }) if export.id == id => {
                *until = self.cx.now + KEPT;
                data
            }
            _ => {
                let gone = Body::Save(Save::Gone(id));
                return self.cx.endpoint.send(from, &gone);
            }
        };
        let size = data.len();
        let start = usize::try_from(offset).unwrap_or(size).min(size);
        let data = data.slice(start..(start + CHUNK).min(size));
        let chunk = Body::Chunk(Chunk { id, offset, data });
        self.cx.endpoint.send(from, &chunk);
    }

    pub(crate) fn forget_export(&mut self) {
        let now = self.cx.now;
        self.compaction
            .exported
            .take_if(|exported| exported.until <= now);
    }
}
