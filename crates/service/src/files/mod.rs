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
//! - `takeover`: whether a machine that gets the service keeps its files or takes the copy;
//! - `window`: how much may be sent at once without delaying the claim's renewals.

mod head;
mod manifest;
mod takeover;
mod window;

pub use head::{FileKeys, Head, Writer};
pub use manifest::{
    ChunkId, Content, Entry, MAX_CHUNK, MAX_MANIFEST, MAX_SYNCED_BYTES, MAX_SYNCED_ENTRIES,
    Manifest, OWN_FOLDER, Owner, parent,
};
pub use takeover::{Local, Takeover};
pub use window::Window;
