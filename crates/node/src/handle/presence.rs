//! The nodes that are there, and changes of them.

use std::collections::HashSet;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt, stream};
use replica::{ActiveNode, Name, PresenceEvent};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::handle::shared::Shared;
use crate::state::agreed::AgreedMembers;

/// One node's view of which nodes are online.
///
/// Created by [`RaftNode::presence_manager`](crate::RaftNode::presence_manager). A node is online from the time it
/// announces itself until its broker session ends or it stops answering. While this node has no connection, the view
/// stays as it last was.
#[derive(Clone, Debug)]
pub struct PresenceManager {
    pub(crate) shared: Arc<Shared>,
}

impl PresenceManager {
    /// Returns the nodes that are online, sorted by name. This node is among them while it is connected.
    ///
    /// With [`NodeBuilder::legacy`](crate::NodeBuilder::legacy), the list includes nodes of node-raft-over-mqtt 1.2.1.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        self.shared.nodes()
    }

    /// Returns the length of [`active_nodes`](Self::active_nodes).
    pub fn active_nodes_count(&self) -> usize {
        self.shared.node_count()
    }

    /// Returns this node's copy of the list on which the cluster has agreed.
    ///
    /// It is empty on a witness, and until a leader has written it. Use [`AgreedMembers::watch`] to follow its changes.
    pub fn agreed(&self) -> Arc<AgreedMembers> {
        self.shared.agreed()
    }

    /// Subscribes to the arrivals, changes and departures of other nodes. Earlier events are not replayed.
    pub fn changes(&self) -> PresenceChanges {
        let receiver = self.shared.presence();
        let online = self.active_nodes().into_iter().map(|node| node.name);
        PresenceChanges::new(receiver, online.collect())
    }
}

/// The presence changes of other nodes, from [`PresenceManager::changes`].
///
/// Call [`next`](Self::next), or use it as a [`Stream`].
pub struct PresenceChanges {
    /// As unwind safe as the receiver inside it.
    changes: AssertUnwindSafe<Pin<Box<dyn Stream<Item = PresenceChange> + Send + Sync>>>,
}

/// An item of [`PresenceChanges`].
#[derive(Clone, Debug, PartialEq)]
pub enum PresenceChange {
    /// A node arrived, changed or departed.
    Event(PresenceEvent),
    /// The reader fell behind and missed this many events. Call [`PresenceManager::active_nodes`] to catch up.
    Missed(u64),
}

impl PresenceChanges {
    /// Waits for the next change, or returns `None` once the node has stopped. This method is cancel safe.
    pub async fn next(&mut self) -> Option<PresenceChange> {
        self.changes.0.next().await
    }

    fn new(receiver: broadcast::Receiver<PresenceEvent>, online: HashSet<Name>) -> PresenceChanges {
        let changes = stream::unfold(
            (receiver, online),
            |(mut receiver, mut online)| async move {
                let change = match receiver.recv().await {
                    Ok(event) => PresenceChange::Event(track(&mut online, event)),
                    Err(RecvError::Lagged(missed)) => PresenceChange::Missed(missed),
                    Err(RecvError::Closed) => return None,
                };
                Some((change, (receiver, online)))
            },
        );
        PresenceChanges {
            changes: AssertUnwindSafe(Box::pin(changes.fuse())),
        }
    }
}

/// Updates the names that a reader knows to be online, and turns the first change of any other node into its arrival.
///
/// A node reports nothing about peers that are still starting, so the first event of such a peer is its new role.
fn track(online: &mut HashSet<Name>, event: PresenceEvent) -> PresenceEvent {
    let is_new = online.insert(event.node().name.clone());
    match event {
        PresenceEvent::Changed(node) if is_new => PresenceEvent::Arrived(node),
        PresenceEvent::Departed(node) => {
            online.remove(&node.name);
            PresenceEvent::Departed(node)
        }
        event => event,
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
