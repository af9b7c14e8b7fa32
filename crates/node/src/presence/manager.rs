//! A node's view of which nodes are online, and the stream of its changes.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt, stream};
use replica::{ActiveNode, PresenceEvent};
use tokio::sync::watch;

use crate::presence::agreed::AgreedMembers;
use crate::presence::online::{OnlineNodes, Reader};

/// One node's view of which nodes are online.
///
/// Created by [`RaftNode::presence_manager`](crate::RaftNode::presence_manager). A node is online from the time it
/// announces itself until its broker session ends or it stops answering. While this node has no connection, the view
/// stays as it last was. A broker that shuts down may first publish the wills of all nodes, which then depart.
#[derive(Clone, Debug)]
pub struct PresenceManager {
    pub(crate) online: Arc<OnlineNodes>,
}

impl PresenceManager {
    /// Returns the nodes that are online, sorted by name. This node is among them while it is connected, or continues to
    /// serve its keys as the last node of a pair.
    ///
    /// With [`NodeBuilder::legacy`](crate::NodeBuilder::legacy), the list includes nodes of node-raft-over-mqtt 1.2.1.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        self.online.list()
    }

    /// Returns the length of [`active_nodes`](Self::active_nodes).
    pub fn active_nodes_count(&self) -> usize {
        self.online.count()
    }

    /// Returns this node's copy of the list on which the cluster has agreed.
    ///
    /// It is empty on a witness, and until a leader has written it. Use [`AgreedMembers::watch`] to follow its changes.
    pub fn agreed(&self) -> Arc<AgreedMembers> {
        self.online.agreed()
    }

    /// Subscribes to the arrivals, changes and departures of other nodes.
    ///
    /// Nodes that are already online arrive first, so the events always add up to the other nodes in
    /// [`active_nodes`](Self::active_nodes). A reader that falls far behind gets only the net changes. A node that
    /// reconnects, as after a restart of the broker or the loss of the majority, may depart and arrive again.
    pub fn changes(&self) -> PresenceChanges {
        let changes = stream::unfold(
            Reader::new(Arc::clone(&self.online)),
            |mut reader| async move { Some((PresenceChange::Event(reader.next().await?), reader)) },
        );
        PresenceChanges {
            changes: Box::pin(changes.fuse()),
        }
    }

    /// Watches whether this node is connected. While it is not, the list may be outdated, and there are no events.
    ///
    /// The channel closes when the node stops.
    pub fn watch_connection(&self) -> watch::Receiver<bool> {
        self.online.connection()
    }
}

/// The presence changes of other nodes, from [`PresenceManager::changes`].
///
/// Call [`next`](Self::next), or use it as a [`Stream`].
pub struct PresenceChanges {
    changes: Pin<Box<dyn Stream<Item = PresenceChange> + Send + Sync>>,
}

/// An item of [`PresenceChanges`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum PresenceChange {
    /// A node arrived, changed or departed.
    Event(PresenceEvent),
}

impl PresenceChanges {
    /// Waits for the next change, or returns `None` once the node has stopped. This method is cancel safe.
    pub async fn next(&mut self) -> Option<PresenceChange> {
        self.changes.next().await
    }
}

impl Stream for PresenceChanges {
    type Item = PresenceChange;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PresenceChange>> {
        self.changes.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for PresenceChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceChanges").finish_non_exhaustive()
    }
}
