//! The identity of a node: a free name, the first start, and other nodes or processes that claim the same.

pub(super) mod duplicates;
pub(super) mod founding;
mod hellos;
pub(super) mod name_probe;
