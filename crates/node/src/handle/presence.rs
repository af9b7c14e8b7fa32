//! The nodes that are there, and changes of them.

use std::sync::Arc;

use replica::{ActiveNode, PresenceEvent};
use tokio::sync::broadcast;

use crate::handle::shared::Shared;
use crate::state::agreed::AgreedMembers;

/// The nodes that are there, from births, wills and answers: see
/// [`crate::RaftNode::presence_manager`].
///
/// A node counts as active from the birth that proved fresh until its session ended, or until it
/// no longer answered.
#[derive(Clone, Debug)]
pub struct PresenceManager {
    pub(crate) shared: Arc<Shared>,
}

impl PresenceManager {
    /// The nodes that are there, this one among them, by name; also the nodes of a legacy fleet
    /// that this node keeps, in the role [`crate::LEGACY_ROLE`].
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        self.shared.nodes()
    }

    /// The number of nodes that are there, this one and a legacy fleet's included.
    pub fn active_nodes_count(&self) -> usize {
        self.shared.node_count()
    }

    /// The nodes that are there as the cluster has agreed, by this node's copy of the state: the
    /// same on every node at the same revision. Empty at a witness, which has no copy, and before
    /// any leader has written it. To follow it: [`AgreedMembers::watch`].
    pub fn agreed(&self) -> Arc<AgreedMembers> {
        self.shared.agreed()
    }

    /// Arrivals, changes and departures of other nodes from now on.
    pub fn changes(&self) -> PresenceChanges {
        PresenceChanges {
            receiver: self.shared.presence(),
        }
    }
}

/// A stream of changes of presence.
#[derive(Debug)]
pub struct PresenceChanges {
    receiver: broadcast::Receiver<PresenceEvent>,
}

/// A change of presence, or a gap.
#[derive(Clone, Debug, PartialEq)]
pub enum PresenceChange {
    /// A node came, changed or went.
    Event(PresenceEvent),
    /// The reader was too slow and missed this many: read [`PresenceManager::active_nodes`] anew.
    Missed(u64),
}

impl PresenceChanges {
    /// The next change; `None` once the node has stopped. Safe to cancel.
    pub async fn next(&mut self) -> Option<PresenceChange> {
        match self.receiver.recv().await {
            Ok(event) => Some(PresenceChange::Event(event)),
            Err(broadcast::error::RecvError::Lagged(missed)) => {
                Some(PresenceChange::Missed(missed))
            }
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}
