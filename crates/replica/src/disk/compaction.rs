//! Saves a snapshot once the log has outgrown the state, so that old entries can be deleted.
//!
//! A large state is encoded in pieces, one in each step, so the node stays responsive. The voters start at different
//! entries, so that few of them are busy at the same time.

use raft::Raft;

use crate::context::Context;
use crate::disk::Disk;

/// The most bytes that one step encodes, unless a single key and value are larger.
const PIECE: usize = 256 << 10;

/// A piece is also at most [`Bounds::log_bytes`](crate::Bounds::log_bytes) divided by this.
const PIECES: usize = 16;

/// Nodes without a vote are spread over this many offsets.
const OBSERVERS: usize = 16;

impl Disk {
    /// Saves the state once the log has outgrown it. Returns the input for Raft when the snapshot is complete, or when
    /// a witness must fetch one.
    pub(crate) fn compact(&mut self, cx: &mut Context) -> Option<raft::Input> {
        cx.raft.as_ref()?;
        if !cx.store.is_encoding() {
            if self.bytes_since_snapshot < self.snapshot_bytes {
                return None;
            }
            if cx.witness {
                return Some(raft::Input::FetchSnapshot);
            }
        }
        self.encode_piece(cx)
    }

    /// Encodes the next piece of a snapshot, and starts one if none is under way.
    pub(super) fn encode_piece(&mut self, cx: &mut Context) -> Option<raft::Input> {
        if !cx.store.is_encoding() {
            cx.store.begin_snapshot();
            self.bytes_since_snapshot = 0;
        }
        let piece = cx.store.bounds().log_bytes / PIECES;
        let (through, data) = cx.store.encode(piece.clamp(1, PIECE))?;
        self.snapshot_bytes = cx.store.bounds().log_bytes.max(data.len());
        Some(raft::Input::Compact { through, data })
    }

    pub(crate) fn on_applied(&mut self, entry: &raft::Entry) {
        self.bytes_since_snapshot += entry.size();
    }

    /// The state was replaced by a snapshot of `length` bytes.
    pub(crate) fn on_restored(&mut self, cx: &Context, length: usize) {
        self.bytes_since_snapshot = 0;
        self.schedule_snapshot(cx, length);
    }

    /// Schedules the next snapshot after one of `length` bytes.
    ///
    /// It is due when the log has grown by as much, less an offset that differs between the voters. They stay apart
    /// from then on.
    pub(crate) fn schedule_snapshot(&mut self, cx: &Context, length: usize) {
        let outgrown = cx.store.bounds().log_bytes.max(length);
        let (place, of) = stagger(cx);
        self.snapshot_bytes = outgrown - outgrown / 2 / of * place;
    }

    /// A witness has stored another node's snapshot. Only the entries after it count toward the next one.
    pub(crate) fn on_witness_snapshot(
        &mut self,
        cx: &Context,
        meta: &raft::SnapshotMeta,
        length: usize,
    ) {
        self.snapshot_bytes = cx.store.bounds().log_bytes.max(length);
        let Some(raft) = &cx.raft else { return };
        let beyond = raft.entries(meta.last.index + 1).into_iter();
        let committed = beyond.filter(|entry| entry.index <= raft.commit_index());
        self.bytes_since_snapshot = committed.map(|entry| entry.size()).sum();
    }
}

/// Returns this node's position among the voters, and their number. A node without a vote gets one of [`OBSERVERS`]
/// positions.
fn stagger(cx: &Context) -> (usize, usize) {
    let me = cx.endpoint.key;
    let configuration = cx.raft.as_ref().map(Raft::configuration);
    match configuration.filter(|configuration| configuration.is_voter(me)) {
        Some(configuration) => {
            let voters = configuration.all_voters();
            let before = voters.filter(|voter| *voter < me).count();
            (before, configuration.all_voters().count())
        }
        None => (me.0 as usize % OBSERVERS, OBSERVERS),
    }
}
