//! Files that users keep: cluster keys, snapshots, and data directories made from them.

pub(crate) mod archive;
pub(crate) mod key_file;
pub(crate) mod set_aside;
