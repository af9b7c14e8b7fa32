//! A directory that follows its service. The formats and rules are the pure ones of `service::files`.
//!
//! ```text
//!  holder:     directory ── shadow.rs ──▶ memory ── upload.rs ──▶ the replicated state
//!  standby:                               memory ◀── download.rs ──┘
//!  takeover:   directory ◀── restore.rs ──┘
//! ```
//!
//! `synced/` is the handle that does these in order, and `stored.rs` reads a copy for an operator. `listing.rs` walks
//! the directory, `exclude.rs` has the patterns, `chunks.rs` cuts and compresses, `owners.rs` translates users and groups.
//! `copier.rs` takes one copy. `custodian.rs` tells the cluster whether it is current, and `anchor.rs` the directory.
//! `survey.rs` gathers the evidence for a takeover, and `plan.rs` and `open_files.rs` work out the restore.
//! `evict.rs` frees space in the state, and `set_aside.rs` on the disk.
//! All access to the disk goes through `cap_std`, so that no link leads out of the directory.

mod anchor;
mod blocking;
mod chunks;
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

pub use exclude::ExcludePattern;
pub use shadow::{Pause, Program};
pub use stored::{StoredFile, StoredFileKind, StoredFiles};
pub use synced::{SyncSettings, SyncedDir};
