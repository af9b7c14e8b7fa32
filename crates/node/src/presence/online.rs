//! The list of online nodes. Presence events are the differences between its versions, so they always add up to it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use replica::{ActiveNode, Name, PresenceEvent, PresenceRole};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;

use crate::mutex::lock;
use crate::presence::agreed::AgreedMembers;

/// How many events a reader may be behind. Beyond that, it gets only the net changes.
const BACKLOG: usize = 1_024;

/// Nodes by their name, and by whether they run node-raft-over-mqtt 1.2.1, which has its own names.
type Peers = BTreeMap<(Name, bool), ActiveNode>;

fn id(node: &ActiveNode) -> (Name, bool) {
    (node.name.clone(), node.role() == PresenceRole::Legacy)
}

#[derive(Debug)]
pub(crate) struct OnlineNodes(Mutex<List>);

#[derive(Debug)]
struct List {
    own: Option<ActiveNode>,
    peers: Peers,
    agreed: Arc<AgreedMembers>,
    /// The events, and whether this node is connected. `None` once it has stopped.
    senders: Option<(broadcast::Sender<PresenceEvent>, watch::Sender<bool>)>,
}

impl Default for OnlineNodes {
    fn default() -> OnlineNodes {
        let senders = Some((broadcast::Sender::new(BACKLOG), watch::Sender::new(false)));
        OnlineNodes(Mutex::new(List {
            own: None,
            peers: Peers::new(),
            agreed: Arc::default(),
            senders,
        }))
    }
}

impl OnlineNodes {
    pub(crate) fn set_agreed(&self, agreed: AgreedMembers) {
        lock(&self.0).agreed = Arc::new(agreed);
    }

    pub(crate) fn agreed(&self) -> Arc<AgreedMembers> {
        Arc::clone(&lock(&self.0).agreed)
    }

    /// Replaces the list, and sends the differences. The last node of a pair can work, and be listed, without a connection.
    pub(crate) fn set(
        &self,
        own: ActiveNode,
        peers: impl IntoIterator<Item = ActiveNode>,
        is_connected: bool,
    ) {
        let peers: Peers = peers.into_iter().map(|node| (id(&node), node)).collect();
        let mut list = lock(&self.0);
        if let Some((events, _)) = list.senders.as_ref().filter(|_| list.peers != peers) {
            for event in differences(&list.peers, &peers) {
                // Sending fails only without a reader.
                let _ = events.send(event);
            }
        }
        list.peers = peers;
        list.set_own(Some(own), is_connected);
    }

    /// Removes this node, which cannot tell what becomes of the others.
    pub(crate) fn disconnect(&self) {
        lock(&self.0).set_own(None, false);
    }

    pub(crate) fn end(&self) {
        self.disconnect();
        lock(&self.0).senders = None;
    }

    pub(crate) fn list(&self) -> Vec<ActiveNode> {
        let list = lock(&self.0);
        let mut nodes: Vec<ActiveNode> = list
            .own
            .iter()
            .chain(list.peers.values())
            .cloned()
            .collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    pub(crate) fn count(&self) -> usize {
        let list = lock(&self.0);
        list.peers.len() + usize::from(list.own.is_some())
    }

    pub(crate) fn connection(&self) -> watch::Receiver<bool> {
        match &lock(&self.0).senders {
            Some((_, connection)) => connection.subscribe(),
            None => watch::channel(false).1,
        }
    }
}

impl List {
    fn set_own(&mut self, own: Option<ActiveNode>, is_connected: bool) {
        if let Some((_, connection)) = &self.senders {
            connection.send_if_modified(|was| std::mem::replace(was, is_connected) != is_connected);
        }
        self.own = own;
    }
}

fn differences(before: &Peers, after: &Peers) -> VecDeque<PresenceEvent> {
    let departed = before.iter().filter(|(id, _)| !after.contains_key(id));
    let others = after.iter().filter_map(|(id, node)| match before.get(id) {
        None => Some(PresenceEvent::Arrived(node.clone())),
        Some(old) => (old != node).then(|| PresenceEvent::Changed(node.clone())),
    });
    departed
        .map(|(_, node)| PresenceEvent::Departed(node.clone()))
        .chain(others)
        .collect()
}

/// Reads the events, beginning with the arrival of each node that is online.
pub(crate) struct Reader {
    online: Arc<OnlineNodes>,
    /// The sum of the events that were returned.
    known: Peers,
    queued: VecDeque<PresenceEvent>,
    receiver: Option<broadcast::Receiver<PresenceEvent>>,
}

impl Reader {
    pub(crate) fn new(online: Arc<OnlineNodes>) -> Reader {
        let mut reader = Reader {
            online,
            known: Peers::new(),
            queued: VecDeque::new(),
            receiver: None,
        };
        reader.catch_up();
        reader
    }

    fn catch_up(&mut self) {
        let list = lock(&self.online.0);
        self.receiver = list.senders.as_ref().map(|(events, _)| events.subscribe());
        if self.receiver.is_some() {
            self.queued = differences(&self.known, &list.peers);
        }
    }

    pub(crate) async fn next(&mut self) -> Option<PresenceEvent> {
        while self.queued.is_empty() {
            match self.receiver.as_mut()?.recv().await {
                Ok(event) => self.queued.push_back(event),
                Err(RecvError::Lagged(_)) => self.catch_up(),
                Err(RecvError::Closed) => return None,
            }
        }
        let event = self.queued.pop_front()?;
        match &event {
            PresenceEvent::Departed(node) => self.known.remove(&id(node)),
            PresenceEvent::Arrived(node) | PresenceEvent::Changed(node) => {
                self.known.insert(id(node), node.clone())
            }
        };
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_reader_that_begins_late_or_falls_behind_gets_the_net_changes() {
        let node = |number: usize| ActiveNode {
            name: Name::new(&format!("n{number}")).unwrap(),
            key: raft::NodeKey(0),
            role: "follower".to_owned(),
            term: 0,
            metric: Default::default(),
            tags: Default::default(),
        };
        let online = Arc::<OnlineNodes>::default();
        online.set(node(0), [node(1)], true);
        let mut reader = Reader::new(Arc::clone(&online));
        (2..=BACKLOG).for_each(|number| online.set(node(0), [node(number)], true));
        let events: Vec<_> = std::iter::from_fn(|| reader.next().now_or_never()?).collect();
        use PresenceEvent::{Arrived, Departed};
        assert_eq!(
            events,
            [Arrived(node(1)), Departed(node(1)), Arrived(node(BACKLOG))]
        );
    }
}
