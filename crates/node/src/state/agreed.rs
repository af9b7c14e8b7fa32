//! The nodes that are there as the cluster has agreed, and every change of them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use replica::{AgreedNode, KeyEvent, KeyRange, Name};

use crate::error::Result;
use crate::state::kv::{Kv, Watch};

/// The nodes that are there, as the cluster has agreed at one revision.
///
/// The leader adds a node once the node has proved that it lives, and removes it: at once where its
/// session ended, else when it has been asked in vain. A node that was cut off for a while may go and
/// come again.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AgreedMembers {
    /// The revision of the state.
    pub revision: u64,
    /// The nodes by name, each with its role, metric and tags.
    pub nodes: Vec<AgreedNode>,
}

impl AgreedMembers {
    /// Reads it from the leader, linearizably, and every change from then on. With some hundreds of
    /// nodes and more it takes several answers, between which one may change: the changes tell.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn watch(kv: &Kv) -> Result<(AgreedMembers, AgreedChanges)> {
        let nodes = KeyRange::Prefix(replica::NODES.into());
        let list = kv.list(nodes.clone()).await?;
        let read = |pair: &replica::KeyValue| AgreedNode::read(&pair.key, &pair.value);
        let members = AgreedMembers {
            revision: list.revision,
            nodes: list.pairs.iter().filter_map(read).collect(),
        };
        let watch = kv.watch(nodes, list.revision + 1);
        Ok((members, AgreedChanges { watch }))
    }
}

/// One change of the nodes that are there.
#[derive(Clone, Debug, PartialEq)]
pub struct AgreedChange {
    /// The revision at which it happened; several may share it.
    pub revision: u64,
    /// The name of the node.
    pub name: Name,
    /// The node from then on; `None` once it is gone.
    pub node: Option<AgreedNode>,
    /// Whether its name was not there before.
    pub arrived: bool,
}

/// Changes of the nodes that are there, in the order of revisions, none left out and none told twice.
#[derive(Debug)]
pub struct AgreedChanges {
    watch: Watch,
}

impl AgreedChanges {
    /// The next change. Safe to cancel.
    ///
    /// # Errors
    /// As [`Watch::next`]: [`crate::Error::Compacted`] calls for [`AgreedMembers::watch`] anew.
    pub async fn next(&mut self) -> Result<AgreedChange> {
        loop {
            if let Some(change) = AgreedChange::of(&self.watch.next().await?) {
                return Ok(change);
            }
        }
    }
}

/// The stream ends after its first error.
impl Stream for AgreedChanges {
    type Item = Result<AgreedChange>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(event) = ready!(Pin::new(&mut self.watch).poll_next(cx)?) {
            if let Some(change) = AgreedChange::of(&event) {
                return Poll::Ready(Some(Ok(change)));
            }
        }
        Poll::Ready(None)
    }
}

impl AgreedChange {
    /// Returns `None` for a record that only a newer version can read.
    fn of(event: &KeyEvent) -> Option<AgreedChange> {
        let (node, arrived) = match event {
            KeyEvent::Put(put) => (
                Some(AgreedNode::read(&put.key, &put.value)?),
                put.version == 1,
            ),
            KeyEvent::Delete { .. } => (None, false),
        };
        Some(AgreedChange {
            revision: event.revision(),
            name: AgreedNode::name_in(event.key())?,
            node,
            arrived,
        })
    }
}
