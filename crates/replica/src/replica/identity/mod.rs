//! The identity of node and cluster: a free name, the first start, and other clusters, histories or processes that
//! claim the same.

pub(super) mod conflicts;
pub(super) mod forks;
mod founding;
mod hellos;
pub(super) mod name_probe;
pub(super) mod precedence;
pub(super) mod refounding;
pub(super) mod retirement;
