//! Reads and writes the files that an operator handles.
//!
//! These are cluster key files and snapshots. This module also creates the data directory of a new cluster from a
//! snapshot, or from a surviving node's data, and chooses the default data directory of a node of `elect`.

pub(crate) mod abandoned;
pub(crate) mod archive;
pub(crate) mod default_dir;
pub(crate) mod dir_names;
pub(crate) mod key_file;
pub(crate) mod set_aside;
pub(crate) mod side_files;
