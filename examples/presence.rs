//! Presence: one node sees another arrive, change its metric and depart.
//!
//! `cargo run -p raft-over-mqtt --example presence`
//!
//! It starts a broker of its own. To use one on this machine, add `-- mqtt://127.0.0.1:1883`.

mod common;

use std::error::Error;
use std::time::Duration;

use raft_over_mqtt::{PresenceChange, PresenceEvent, PresenceManager};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (nodes, setup) = common::cluster("example-presence").await?;
    let presence = nodes[0].presence_manager();
    list(&presence, 3).await;

    let mut changes = presence.changes();
    // It is not among the voters, so it is seen and has no vote.
    let visitor = setup.node("gw-4")?.metric(40.0).start().await?;
    let mut metric = visitor.metric();
    while let Some(change) = changes.next().await {
        let event = match change {
            PresenceChange::Event(event) if event.node().name.as_str() == "gw-4" => event,
            // A reader that has `Missed` changes reads `active_nodes` again.
            PresenceChange::Event(_) | PresenceChange::Missed(_) => continue,
        };
        match event {
            PresenceEvent::Arrived(node) => {
                println!("{} arrived with metric {}", node.name, node.metric.value());
                list(&presence, 4).await;
                visitor.set_metric(25.0).await?;
            }
            PresenceEvent::Changed(node) if node.metric.value() != metric => {
                metric = node.metric.value();
                println!("{} has metric {metric} now", node.name);
                // After a crash the broker's Last Will would tell the others.
                visitor.shutdown().await?;
            }
            // Its role has changed.
            PresenceEvent::Changed(_) => {}
            PresenceEvent::Departed(node) => {
                println!("{} departed", node.name);
                break;
            }
        }
    }
    list(&presence, 3).await;
    Ok(())
}

/// Prints the nodes that are online, once they are so many. The list may follow an event by a moment.
async fn list(presence: &PresenceManager, count: usize) {
    while presence.active_nodes_count() != count {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let nodes = presence.active_nodes();
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    println!("online: {}", names.join(" "));
}
