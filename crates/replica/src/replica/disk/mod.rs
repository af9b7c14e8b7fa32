//! The node's disk beside the log: snapshots, copies of the state for clients, and a disk that hangs.

pub(super) mod compaction;
mod export;
pub(super) mod hung_disk;
