//! The nodes that are there as the cluster has agreed, and every change of them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use replica::{AgreedNode, KeyEvent, KeyRange, Name};

use crate::error::Result;
use crate::kv::{Kv, Watch};

/// The nodes that are online, as the cluster has agreed at one revision.
///
/// The leader adds a node once that has proved to be alive. It removes the node when its broker session ends or it
/// stops answering. A node that is cut off for a while may therefore depart and arrive again.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AgreedMembers {
    /// The revision at which the list was read.
    pub revision: u64,
    /// The nodes, sorted by name.
    pub nodes: Vec<AgreedNode>,
}

impl AgreedMembers {
    /// Reads the list linearizably, and watches it for all later changes.
    ///
    /// A list of several hundred nodes is read in pages. The watch reports any change that happens between them.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn watch(kv: &Kv) -> Result<(AgreedMembers, AgreedChanges)> {
        let nodes = KeyRange::Prefix(replica::NODES.into());
        let (list, watch) = kv.read_and_watch(replica::RangeRequest::all(nodes)).await?;
        let read = |pair: &replica::KeyValue| AgreedNode::read(&pair.key, &pair.value);
        let members = AgreedMembers {
            revision: list.revision,
            nodes: list.pairs.iter().filter_map(read).collect(),
        };
        Ok((members, AgreedChanges { watch }))
    }
}

/// A change of the [`AgreedMembers`].
#[derive(Clone, Debug, PartialEq)]
pub struct AgreedChange {
    /// The revision of the change. Several changes can share one.
    pub revision: u64,
    /// The name of the node.
    pub name: Name,
    /// The node's new record, or `None` if it has departed.
    pub node: Option<AgreedNode>,
    /// Whether the name is new in the list.
    pub arrived: bool,
}

/// The changes of the [`AgreedMembers`], in order and exactly once.
///
/// Call [`next`](Self::next), or use it as a [`Stream`].
#[derive(Debug)]
pub struct AgreedChanges {
    watch: Watch,
}

impl AgreedChanges {
    /// Waits for the next change. This method is cancel safe.
    ///
    /// # Errors
    /// See [`Watch::next`]. After [`Error::Compacted`](crate::Error::Compacted), call [`AgreedMembers::watch`] again.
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
