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

#[doc(inline)]
pub use raft::NodeKey;
#[doc(inline)]
pub use replica::{
    ActiveNode, AgreedNode, AgreedRole, Incarnation, Metric, Name, PresenceEvent, PresenceRole,
    Tags,
};

pub use crate::handle::observer::Observer;
pub use crate::handle::presence::{PresenceChange, PresenceChanges, PresenceManager};
pub use crate::legacy::LEGACY_ROLE;
pub use crate::state::agreed::{AgreedChange, AgreedChanges, AgreedMembers};
