//! The sender of a status.

use raft::NodeKey;

use crate::channel::keys::Incarnation;
use crate::channel::link::LinkSession;
use crate::name::Name;

/// The process and session that a status describes.
#[derive(Clone, Copy, Debug)]
pub struct Speaker<'a> {
    /// The prefix of the cluster's topics.
    pub root: &'a str,
    /// The name in this process's topics.
    pub name: &'a Name,
    /// The node's permanent identity.
    pub key: NodeKey,
    /// Identifies this process among the node's restarts.
    pub incarnation: Incarnation,
    /// The connection that the status is about.
    pub session: LinkSession,
}
