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
//! - `manifest` lists a directory's entries, and `head` points to the current copy.
//! - `custody` records which machine has the newest files. `placement` and `status` read that
//!   record, and `missed` updates it after a timed take-over.
//! - `takeover` decides whether a newly active machine keeps its files, restores the copy or waits.
//! - `excludes` and `patterns` define which files are left out, and `code` tracks the installed code among them.
//! - `choice` lets an operator choose between a standby's files and the service's.
//! - `pace` schedules copies.
//! - `window` limits the bytes in flight, so that a copy does not delay the claim's renewals.

mod choice;
mod code;
mod custody;
mod excludes;
mod head;
mod manifest;
mod missed;
mod pace;
mod patterns;
mod placement;
mod status;
mod takeover;
mod window;

pub use choice::{Choice, OwnFiles};
pub use code::InstalledCode;
pub use custody::{Behind, Custody, Proof};
pub use excludes::Excludes;
pub use head::{FileKeys, Head, Writer};
pub use manifest::{
    ChunkId, Content, Entry, MAX_CHUNK, MAX_MANIFEST, MAX_SYNCED_BYTES, MAX_SYNCED_ENTRIES,
    Manifest, OWN_FOLDER, Owner, parent,
};
pub(crate) use missed::copies;
pub use missed::outdate_files;
pub use pace::{Pace, Stage};
pub use patterns::is_overruled;
pub use placement::FilesReport;
pub(crate) use status::LEFT_BEHIND;
pub use status::{FilesBehind, FilesSetAside};
pub use takeover::{Evidence, Local, Takeover, Wait, latest_change};
pub use window::Window;
