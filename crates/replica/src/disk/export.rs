//! Serves copies of the state to clients that save a snapshot.
//!
//! A node keeps one copy at a time, for as long as its chunks are requested. It keeps no state for each client: all that
//! accept its revision get the same copy.

use std::time::Duration;

use bytes::Bytes;
use protocol::name::Name;
use protocol::state::snapshot_file::CHUNK;
use protocol::state::store::Store;
use protocol::wire::{Body, Chunk, ChunkRequest, Export, Save, SaveRequest, SavedMeta};
use raft::{Index, Time};

use crate::context::Context;
use crate::disk::Disk;

/// How long a copy is kept after the last request for it.
const KEPT: Duration = Duration::from_secs(5);

/// The copy that this node has, or is making.
pub(super) struct Exported {
    copy: Copy,
    /// When the copy is dropped, unless a client asks for it again.
    until: Time,
}

enum Copy {
    /// It will be the next snapshot that includes this entry.
    Awaited(Index),
    Kept {
        export: Box<Export>,
        data: Bytes,
    },
}

impl Disk {
    /// Answers a client that asks for a copy of the state. A large copy takes several steps, and the client asks again.
    ///
    /// If this returns an input, Raft has to store that snapshot first. Then call [`Disk::answer_save_request`].
    pub(crate) fn on_save_request(
        &mut self,
        cx: &mut Context,
        from: &Name,
        request: SaveRequest,
    ) -> Option<raft::Input> {
        if !cx.has_state() {
            // The client tries again, or asks another node.
            return None;
        }
        let reached = cx.store.revision();
        if reached < request.revision {
            cx.endpoint.send(from, &Body::Save(Save::Behind(reached)));
            return None;
        }
        let until = cx.now + KEPT;
        let exported = self.exported.get_or_insert(Exported {
            copy: Copy::Awaited(cx.store.applied()),
            until,
        });
        if let Copy::Awaited(index) = exported.copy {
            exported.until = until;
            if let Some(copy) = export_snapshot(cx, index) {
                exported.copy = copy;
            } else if let Some(input) = self.encode_piece(cx) {
                return Some(input);
            }
        }
        self.answer_save_request(cx, from, request);
        None
    }

    /// Offers the copy if it is complete and new enough. Otherwise tells the client to wait.
    pub(crate) fn answer_save_request(
        &mut self,
        cx: &mut Context,
        from: &Name,
        request: SaveRequest,
    ) {
        let mut answer = Save::Busy;
        if let Some(exported) = &mut self.exported {
            if let Copy::Awaited(index) = exported.copy
                && let Some(copy) = export_snapshot(cx, index)
            {
                exported.copy = copy;
            }
            // A request for a newer copy does not keep an old one alive.
            if let Copy::Kept { export, .. } = &exported.copy
                && export.meta.revision >= request.revision
            {
                answer = Save::Ready(export.clone());
                exported.until = cx.now + KEPT;
            }
        }
        cx.endpoint.send(from, &Body::Save(answer));
    }

    /// Sends one chunk of the copy.
    pub(crate) fn on_chunk_request(
        &mut self,
        cx: &mut Context,
        from: &Name,
        request: ChunkRequest,
    ) {
        let ChunkRequest { id, offset } = request;
        let data = match &mut self.exported {
            Some(Exported {
                copy: Copy::Kept { export, data },
                until,
            }) if export.id == id => {
                *until = cx.now + KEPT;
                data
            }
            _ => {
                let gone = Body::Save(Save::Gone(id));
                return cx.endpoint.send(from, &gone);
            }
        };
        let size = data.len();
        let start = usize::try_from(offset).unwrap_or(size).min(size);
        let data = data.slice(start..(start + CHUNK).min(size));
        let chunk = Body::Chunk(Chunk { id, offset, data });
        cx.endpoint.send(from, &chunk);
    }

    pub(crate) fn forget_export(&mut self, cx: &Context) {
        let now = cx.now;
        self.exported.take_if(|exported| exported.until <= now);
    }
}

/// Copies Raft's snapshot, if that includes the entry at `index`.
fn export_snapshot(cx: &mut Context, index: Index) -> Option<Copy> {
    let raft = cx.raft.as_ref()?;
    let snapshot = raft.snapshot()?;
    let last = snapshot.meta.last;
    if last.index < index {
        return None;
    }
    let data = snapshot.data.clone();
    let export = Box::new(Export {
        id: cx.endpoint.nonces.draw(),
        size: data.len() as u64,
        lease_source: snapshot.meta.lease_source,
        meta: SavedMeta {
            root: cx.endpoint.topics.root().to_owned(),
            formation: cx.lobby.formation().cloned().expect("consensus runs"),
            node: cx.endpoint.name.to_string(),
            index: last.index,
            term: last.term,
            revision: Store::revision_of(&data)?,
            configuration: snapshot.meta.configuration.clone(),
            complete: false,
        },
    });
    Some(Copy::Kept { export, data })
}
