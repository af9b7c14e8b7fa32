//! An entry in the list of nodes that are online.

use raft::NodeKey;

use crate::name::{Metric, Name};
use crate::tags::Tags;

/// A node that is online.
#[derive(Clone, Debug, PartialEq)]
pub struct ActiveNode {
    /// The node's name.
    pub name: Name,
    /// The node id.
    pub key: NodeKey,
    /// The role that the node last reported, as `status` JSON spells it.
    pub role: String,
    /// The term that the node last reported.
    pub term: u64,
    /// The node's metric.
    pub metric: Metric,
    /// The node's tags.
    pub tags: Tags,
}
