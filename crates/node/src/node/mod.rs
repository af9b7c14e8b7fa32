//! The public API of a node.
//!
//! [`NodeBuilder`](crate::NodeBuilder) configures a node, and [`RaftNode`](crate::RaftNode) is the handle to a running
//! one. A handle sends commands to the event loop in `runtime`, and reads the status that the loop publishes through
//! `shared.rs`.

// These come first in the API reference: see `lib.rs`.
pub(crate) mod builder;
pub(crate) mod handle;
pub(crate) mod lead;
pub(crate) mod leadership;

mod elect;
pub(crate) mod ending;
pub(crate) mod extension;
#[cfg(all(unix, feature = "client"))]
mod local_clients;
pub(crate) mod shared;
pub(crate) mod status;
pub(crate) mod work_monitor;
pub(crate) mod worker;

pub use self::handle::RaftNode;
