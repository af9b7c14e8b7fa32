//! Establishes a node's identity when it starts.
//!
//! `name_probe.rs` checks that the node's name is free, and `hellos.rs` introduces the node to the
//! others. With `--auto`, `founding.rs` looks for an existing cluster before the node creates one.

pub(super) mod founding;
mod hellos;
pub(super) mod name_probe;
