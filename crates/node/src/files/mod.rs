//! Reads and writes the files that an operator handles.
//!
//! These are cluster key files and snapshots. This module also creates the data directory of a new cluster from a
//! snapshot, or from a surviving node's data.

pub(crate) mod archive;
pub(crate) mod key_file;
pub(crate) mod set_aside;
