//! The records of a service's replicated directory that every node can read.
//!
//! - `head` points to the current copy, which consists of content-addressed chunks.
//! - `custody` records which machine has the newest files, and `missed` updates it after a timed take-over.
//! - `status` describes both to operators.
//! - `patterns` compares lists of excluded files.

mod chunk;
mod custody;
mod head;
mod missed;
mod patterns;
mod status;

pub use chunk::ChunkId;
pub use custody::{Behind, Custody, Proof};
pub use head::{FileKeys, Head, Writer};
pub(crate) use missed::copies;
pub use missed::outdate_files;
pub use patterns::{copies_no_less, is_exception, is_overruled};
pub use status::{FilesBehind, FilesSetAside, LEFT_BEHIND, OwnFiles};
