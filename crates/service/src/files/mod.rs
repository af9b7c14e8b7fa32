//! The formats and rules of a directory that follows its service from machine to machine.
//!
//! ```text
//!  _/files/NAME/head ──▶ chunks of the manifest ──▶ chunks of each file      all chunks: _/files/NAME/c/ID
//! ```
//!
//! Chunks are named by their content and stored first. One write of the head then makes the new copy the current one.
//!
//! - `manifest`: the list of a directory's entries;
//! - `head`: the record of the current copy, and the keys;
//! - `custody`: the rule, and the record of who has the newest files;
//! - `takeover`: whether a machine that gets the service keeps its files, takes the copy or waits;
//! - `placement`, `status`: the same record in placement, and as operators see it;
//! - `missed`: that record after a take-over by time;
//! - `excludes`, `patterns`: the service's patterns;
//! - `pace`: when copies are taken;
//! - `window`: how much may be sent at once without delaying the claim's renewals.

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
