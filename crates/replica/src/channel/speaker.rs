//! The sender of a status.

use raft::NodeKey;

use crate::channel::keys::Incarnation;
use crate::channel::link::Session;
use crate::name::Name;

/// The process and session that a status describes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speaker<'a> {
    /// The prefix of the cluster's topics.
    pub(crate) root: &'a str,
    pub(crate) name: &'a Name,
    pub(crate) key: NodeKey,
    pub(crate) incarnation: Incarnation,
    pub(crate) session: Session,
}
