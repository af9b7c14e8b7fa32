//! Passes the library's presence events on to another language.

use std::collections::BTreeMap;

use raft_over_mqtt::presence::{PresenceChange, PresenceEvent, PresenceManager};
use tokio::sync::mpsc;

use crate::answer::{Event, NodeInfo};

/// Sends an event for each other node that arrives, changes or departs, and for this node's connection, until it stops.
pub(crate) async fn send_events(presence: PresenceManager, events: mpsc::Sender<Event>) {
    let (mut changes, mut connection) = (presence.changes(), presence.watch_connection());
    let (mut known, mut connected) = (BTreeMap::new(), false);
    loop {
        let toggled = async { connection.wait_for(|it| *it != connected).await.is_ok() };
        let event = tokio::select! {
            biased;
            true = toggled => {
                connected = !connected;
                Some(Event::Connection { connected })
            }
            Some(PresenceChange::Event(event)) = changes.next() => translate(&event, &mut known),
            else => return,
        };
        if let Some(event) = event
            && events.send(event).await.is_err()
        {
            return;
        }
    }
}

/// Returns `None` for a change of fields that [`NodeInfo`] lacks.
fn translate(event: &PresenceEvent, known: &mut BTreeMap<String, NodeInfo>) -> Option<Event> {
    let node = NodeInfo::from(event.node().clone());
    let before = known.insert(node.name.clone(), node.clone());
    let kind = match event {
        PresenceEvent::Arrived(_) => "arrived",
        PresenceEvent::Changed(_) if before.as_ref() == Some(&node) => return None,
        PresenceEvent::Changed(_) => "changed",
        PresenceEvent::Departed(_) => {
            known.remove(&node.name);
            "departed"
        }
    };
    Some(Event::Presence { kind, node })
}
