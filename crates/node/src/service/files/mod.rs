//! Replicates a service's directory through the cluster's state.
//!
//! This module performs the I/O. The formats and decisions are in the `files` module of the `service` crate.
//!
//! ```text
//!  active:     directory ── shadow.rs ──▶ memory ── upload.rs ──▶ the replicated state
//!  standby:                               memory ◀── download.rs ──┘
//!  failover:   directory ◀── restore.rs ──┘
//! ```
//!
//! Start reading at `synced/`, the public handle that drives these steps.
//!
//! - To take a copy, `copier.rs` walks the directory (`listing.rs`, `exclude.rs`), and splits and compresses the files
//!   (`chunks.rs`). `custodian.rs` records in the cluster whether the copy is current, and `anchor.rs` records that in
//!   the directory.
//! - At a failover, `survey.rs` gathers the facts that decide which files to use. `plan.rs` and `open_files.rs` plan
//!   the restore, and `owners.rs` maps users and groups.
//! - `evict.rs` frees space in the state, and `set_aside.rs` on the disk. `stored.rs` reads a copy for an operator.
//! - `choice.rs` carries out an operator's choice of files, and `code.rs` finds installed code that is not copied.
//!
//! All disk access goes through `cap_std`, so a symbolic link cannot lead out of the directory.

mod anchor;
mod blocking;
mod choice;
mod chunks;
mod code;
mod copier;
mod custodian;
mod download;
mod evict;
mod exclude;
mod listing;
mod open_files;
mod owners;
mod plan;
mod restore;
mod set_aside;
mod shadow;
mod stored;
mod survey;
mod synced;
#[cfg(test)]
mod tests;
mod upload;

pub use choice::{PlannedChoice, mark_added};
pub use exclude::ExcludePattern;
pub use shadow::{Pause, Program, size_warning};
pub use stored::{StoredFile, StoredFileKind, StoredFiles};
pub use synced::{SyncSettings, SyncedDir};
