//! A node as its owner holds it: the builder, the handle, and the status that it shares with its event loop.

pub(crate) mod builder;
mod elect;
pub(crate) mod lead;
pub(crate) mod leadership;
mod local_clients;
pub(crate) mod node;
pub(crate) mod observer;
pub(crate) mod presence;
pub(crate) mod shared;
pub(crate) mod status;
pub(crate) mod work_monitor;
