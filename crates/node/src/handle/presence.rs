//! The nodes that are there, and changes of them.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt, stream};
use replica::{ActiveNode, PresenceEvent};
use tokio::sync::broadcast::{self, error::RecvError};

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
        PresenceChanges::new(self.shared.presence())
    }
}

/// A stream of changes of presence.
pub struct PresenceChanges {
    /// As unwind safe as the receiver inside it.
    changes: AssertUnwindSafe<Pin<Box<dyn Stream<Item = PresenceChange> + Send + Sync>>>,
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
        self.changes.0.next().await
    }

    fn new(receiver: broadcast::Receiver<PresenceEvent>) -> PresenceChanges {
        let changes = stream::unfold(receiver, |mut receiver| async move {
            let change = match receiver.recv().await {
                Ok(event) => PresenceChange::Event(event),
                Err(RecvError::Lagged(missed)) => PresenceChange::Missed(missed),
                Err(RecvError::Closed) => return None,
            };
            Some((change, receiver))
        });
        PresenceChanges {
            changes: AssertUnwindSafe(Box::pin(changes.fuse())),
        }
    }
}

impl Stream for PresenceChanges {
    type Item = PresenceChange;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PresenceChange>> {
        self.changes.0.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for PresenceChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceChanges").finish_non_exhaustive()
    }
}
