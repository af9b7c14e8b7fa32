//! Schedules snapshots and monitors the node's disk.
//!
//! `compaction.rs` saves a snapshot so that old log entries can be deleted. `export.rs` serves
//! snapshots to clients, and `hung_disk.rs` handles a write that never finishes. The disk I/O
//! itself is in the `store` crate.

pub(super) mod compaction;
mod export;
pub(super) mod hung_disk;
