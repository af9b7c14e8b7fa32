//! See which nodes are online.
//!
//! [`RaftNode::presence_manager`](crate::RaftNode::presence_manager) returns a [`PresenceManager`], which lists the
//! nodes and reports when one arrives, changes or departs. This needs neither a leader nor a majority.
//!
//! ```no_run
//! use raft_over_mqtt::presence::{PresenceChange, PresenceEvent};
//!
//! # async fn example(node: raft_over_mqtt::RaftNode) {
//! let mut changes = node.presence_manager().changes();
//! while let Some(change) = changes.next().await {
//!     match change {
//!         PresenceChange::Event(PresenceEvent::Arrived(other)) => println!("{} arrived", other.name),
//!         PresenceChange::Event(PresenceEvent::Departed(other)) => println!("{} departed", other.name),
//!         _ => {}
//!     }
//! }
//! # }
//! ```
//!
//! Each node has its own view, so two nodes can disagree for a moment. [`AgreedMembers`] is a list on which all nodes
//! agree. An [`Observer`] appears in these lists without being a full node.

pub(crate) mod agreed;
pub(crate) mod manager;
mod observer;
pub(crate) mod online;

#[doc(inline)]
pub use raft::NodeKey;
#[doc(inline)]
pub use replica::{
    ActiveNode, AgreedNode, AgreedRole, Incarnation, Metric, Name, PresenceEvent, PresenceRole,
    Tags,
};

pub use crate::legacy::LEGACY_ROLE;
pub use crate::presence::agreed::{AgreedChange, AgreedChanges, AgreedMembers};
pub use crate::presence::manager::{PresenceChange, PresenceChanges, PresenceManager};
pub use crate::presence::observer::Observer;
