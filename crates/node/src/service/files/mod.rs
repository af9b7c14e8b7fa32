//! A directory that follows its service. The formats and rules are the pure ones of `service::files`.
//!
//! ```text
//!  holder:     directory ── shadow.rs ──▶ memory ── upload.rs ──▶ the replicated state
//!  standby:                               memory ◀── download.rs ──┘
//!  takeover:   directory ◀── restore.rs ──┘
//! ```
//!
//! `synced.rs` is the handle that does these in order, and `stored.rs` reads a copy for an operator. `listing.rs` walks
//! the directory, `exclude.rs` has the patterns, `chunks.rs` cuts and compresses, `owners.rs` translates users and groups.
//! All access to the disk goes through `cap_std`, so that no link leads out of the directory.

mod chunks;
mod download;
mod exclude;
mod listing;
mod owners;
mod restore;
mod shadow;
mod stored;
mod synced;
#[cfg(test)]
mod tests;
mod upload;

pub use exclude::ExcludePattern;
pub use shadow::{Pause, Program};
pub use stored::{StoredFile, StoredFileKind, StoredFiles};
pub use synced::{SyncSettings, SyncedDir};
