//! Saving the state once the log has outgrown it, so that the log's beginning can go.
//!
//! A large state takes its time: a step encodes a piece of it, and what else a node does goes on in
//! between. The voters begin at different entries, so that at most few of them are busy with it at once.

use raft::{Raft, Time};

use crate::replica::Replica;
use crate::replica::disk::export::Exported;

/// How much of the state one step encodes at most, but for a single pair.
const PIECE: usize = 256 << 10;

/// The parts of a piece's bound in [`Bounds::log_bytes`](crate::Bounds::log_bytes): where little is logged, pieces are small.
const PIECES: usize = 16;

/// The places of nodes that do not vote.
const OBSERVERS: usize = 16;

/// When the next snapshot is due, and the copy of the state for clients.
pub(crate) struct Compaction {
    /// The bytes of the entries applied since the newest snapshot.
    pub(crate) bytes_since_snapshot: usize,
    /// The value of `bytes_since_snapshot` at which the next snapshot is taken.
    snapshot_bytes: usize,
    /// A copy of the state that a client fetches.
    pub(super) exported: Option<Exported>,
}

impl Compaction {
    pub(crate) fn new(snapshot_bytes: usize) -> Compaction {
        Compaction {
            bytes_since_snapshot: 0,
            snapshot_bytes,
            exported: None,
        }
    }
}

impl Replica {
    /// Saves the state once the log has outgrown it, one piece a step.
    pub(crate) fn compact(&mut self) {
        if self.cx.raft.is_none() {
            return;
        }
        if !self.cx.store.is_encoding() {
            if self.compaction.bytes_since_snapshot < self.compaction.snapshot_bytes {
                return;
            }
            if self.cx.witness {
                return self.consensus(raft::Input::FetchSnapshot);
            }
        }
        self.save_state();
    }

    /// Encodes a piece of the state; once it is whole, it becomes the node's snapshot.
    pub(super) fn save_state(&mut self) {
        if !self.cx.store.is_encoding() {
            self.cx.store.begin_snapshot();
            self.compaction.bytes_since_snapshot = 0;
        }
        let piece = self.cx.store.bounds().log_bytes / PIECES;
        let piece = piece.clamp(1, PIECE);
        if let Some((through, data)) = self.cx.store.encode(piece) {
            self.compaction.snapshot_bytes = self.cx.store.bounds().log_bytes.max(data.len());
            self.consensus(raft::Input::Compact { through, data });
        }
    }

    /// More of the state is to be encoded at once.
    pub(crate) fn compaction_deadline(&self) -> Option<Time> {
        self.cx.store.is_encoding().then_some(self.cx.now)
    }

    /// The newest snapshot has so many bytes: the next one is taken when the log has as many more, and
    /// the first one of this process sooner, by the node's place. From then on nodes stay apart.
    pub(crate) fn save_after(&mut self, length: usize) {
        let outgrown = self.cx.store.bounds().log_bytes.max(length);
        let (place, of) = self.place();
        self.compaction.snapshot_bytes = outgrown - outgrown / 2 / of * place;
    }

    /// A place that no other voter has, and out of how many.
    fn place(&self) -> (usize, usize) {
        let me = self.cx.endpoint.key;
        let configuration = self.cx.raft.as_ref().map(Raft::configuration);
        match configuration.filter(|configuration| configuration.is_voter(me)) {
            Some(configuration) => {
                let voters = configuration.all_voters();
                let before = voters.filter(|voter| *voter < me).count();
                (before, configuration.all_voters().count())
            }
            None => (me.0 as usize % OBSERVERS, OBSERVERS),
        }
    }

    /// A witness has a data node's snapshot: what it holds beyond that counts from now on.
    pub(crate) fn on_snapshot_kept(&mut self, meta: &raft::SnapshotMeta, length: usize) {
        self.compaction.snapshot_bytes = self.cx.store.bounds().log_bytes.max(length);
        let Some(raft) = &self.cx.raft else { return };
        let beyond = raft.entries(meta.last.index + 1).into_iter();
        let committed = beyond.filter(|entry| entry.index <= raft.commit_index());
        self.compaction.bytes_since_snapshot = committed.map(|entry| entry.size()).sum();
    }
}
