//! Schedules snapshots and monitors the node's disk.
//!
//! `compaction.rs` saves a snapshot so that old log entries can be deleted. `export.rs` serves
//! snapshots to clients, and `progress.rs` notices a write that never finishes. The disk I/O
//! itself is in the `store` crate.

mod compaction;
mod export;
mod progress;

use protocol::wire::Problem;
use raft::Time;

use crate::context::{Context, Phase};
use crate::trouble::Trouble;
use export::Exported;
use progress::Progress;

/// When the next snapshot is due, and whether the disk keeps up.
pub(crate) struct Disk {
    /// The bytes of the entries that were applied since the last snapshot.
    bytes_since_snapshot: usize,
    /// The value of `bytes_since_snapshot` at which the next snapshot is taken.
    snapshot_bytes: usize,
    /// The copy of the state that clients are downloading.
    exported: Option<Exported>,
    progress: Progress,
    /// The runtime's last warning about the disk, such as little free space.
    warning: Option<Problem>,
}

impl Disk {
    pub(crate) fn new(snapshot_bytes: usize) -> Disk {
        Disk {
            bytes_since_snapshot: 0,
            snapshot_bytes,
            exported: None,
            progress: Progress::default(),
            warning: None,
        }
    }

    pub(crate) fn set_warning(&mut self, warning: Option<Problem>) {
        self.warning = warning;
    }

    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        let warning = self.warning.clone().map(Trouble::Disk);
        warning
            .into_iter()
            .chain(self.is_hung().then_some(Trouble::HungDisk))
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Time> {
        // A snapshot is encoded in pieces, one in each step.
        let next_piece = cx.store.is_encoding().then_some(cx.now);
        let hang = self
            .progress
            .deadline()
            .filter(|_| cx.phase != Phase::Stopped);
        next_piece.into_iter().chain(hang).min()
    }
}
