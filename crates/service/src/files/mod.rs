//! The formats and rules of `--sync-dir`, which replicates a service's directory.
//!
//! The active machine stores a *copy* of the directory as keys in the replicated state, for the
//! next machine to restore. The file I/O is in `crates/node/src/service/files`.
//!
//! ```text
//!  _/files/NAME/head ──▶ chunks of the manifest ──▶ chunks of each file      all chunks: _/files/NAME/c/ID
//! ```
//!
//! Chunks are content-addressed and stored first. A single write of the head then makes the new
//! copy current.
//!
//! - `manifest` lists a directory's entries. The head and the custody record are in `status::files`.
//! - `placement` keeps a service on the machine that has its newest files.
//! - `takeover` decides whether a newly active machine keeps its files, restores the copy or waits.
//! - `excludes` defines which files are left out, and `code` tracks the installed code among them.
//! - `choice` lets an operator choose between a standby's files and the service's.
//! - `pace` schedules copies.
//! - `window` limits the bytes in flight, so that a copy does not delay the claim's renewals.

mod choice;
mod code;
mod excludes;
mod manifest;
mod pace;
mod placement;
mod takeover;
mod window;

pub use choice::{Choice, plan_choice};
pub use code::InstalledCode;
pub use excludes::Excludes;
pub use manifest::{
    Content, Entry, MAX_CHUNK, MAX_MANIFEST, MAX_SYNCED_BYTES, MAX_SYNCED_ENTRIES, Manifest,
    OWN_FOLDER, Owner, parent,
};
pub use pace::{Pace, Stage};
pub use placement::FilesReport;
pub(crate) use placement::{bar_without_directory, custody_without_directory};
pub use status::files::{
    Behind, ChunkId, Custody, FileKeys, FilesBehind, FilesSetAside, Head, OwnFiles, Proof, Writer,
    is_overruled, outdate_files,
};
pub use takeover::{Evidence, Local, Takeover, Wait, latest_change};
pub use window::Window;
