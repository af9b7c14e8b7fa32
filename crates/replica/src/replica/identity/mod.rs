//! Establishes a node's identity when it starts, and detects duplicates of it.
//!
//! `name_probe.rs` checks that the node's name is free, and `hellos.rs` introduces the node to the
//! others. With `--auto`, `founding.rs` looks for an existing cluster before the node creates one.
//! `duplicates.rs` handles another process that uses the name or id of a running node.

pub(super) mod duplicates;
pub(super) mod founding;
mod hellos;
pub(super) mod name_probe;
