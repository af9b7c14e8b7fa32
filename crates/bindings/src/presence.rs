//! Presence events: the differences between successive lists of a node's peers.
//!
//! Events are computed from the peer list, so `nodes()` already shows a change when its listener runs. A program that
//! falls behind gets the net changes instead of a gap.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_over_mqtt::PresenceManager;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::answer::{Event, NodeInfo};

/// The delay between a change and the next comparison, for each node in the list. The library updates a long list less
/// often than a short one.
const DELAY_PER_NODE: Duration = Duration::from_micros(200);

/// The longest time between two comparisons, in case the list was updated later than that.
const RECHECK: Duration = Duration::from_secs(5);

type Peers = BTreeMap<String, NodeInfo>;

/// Sends an event for each other node that arrives, changes or departs, until the node `own_name` stops.
pub(crate) async fn send_events(
    presence: PresenceManager,
    own_name: String,
    events: mpsc::Sender<Event>,
) {
    let mut known = Peers::new();
    loop {
        let mut changes = presence.changes();
        let count = u32::try_from(presence.active_nodes_count()).unwrap_or(u32::MAX);
        sleep(DELAY_PER_NODE.saturating_mul(count)).await;
        let nodes = presence.active_nodes().into_iter().map(NodeInfo::from);
        let peers = nodes.filter(|node| node.name != own_name);
        let peers: Peers = peers.map(|node| (node.name.clone(), node)).collect();
        for event in differences(&known, &peers) {
            if events.send(event).await.is_err() {
                return;
            }
        }
        known = peers;
        if let Ok(None) = timeout(RECHECK, changes.next()).await {
            return;
        }
    }
}

fn differences(before: &Peers, after: &Peers) -> Vec<Event> {
    let departed = before
        .values()
        .filter(|node| !after.contains_key(&node.name))
        .map(|node| ("departed", node));
    let others = after
        .values()
        .filter_map(|node| match before.get(&node.name) {
            None => Some(("arrived", node)),
            Some(old) => (old != node).then_some(("changed", node)),
        });
    let event = |(kind, node): (_, &NodeInfo)| Event::Presence {
        kind,
        node: node.clone(),
    };
    departed.chain(others).map(event).collect()
}
