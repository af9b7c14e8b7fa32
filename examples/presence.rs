//! Presence: each node sees the others arrive, change and depart.
//!
//! Start several copies, each with its own name and site. Then kill one.
//!
//! `cargo run -p raft-over-mqtt --example presence -- mqtt://127.0.0.1 gw-1 north`

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::presence::{PresenceChange, PresenceEvent};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME SITE");
    let node = RaftNode::elect(argument(1)?, argument(2)?)?
        .tag("site", argument(3)?)
        .start()
        .await?;

    // Subscribe before reading the list, so that no change falls between the two.
    let presence = node.presence_manager();
    let mut changes = presence.changes();
    for online in presence.active_nodes() {
        println!("{} is online", online.name);
    }

    while let Some(change) = changes.next().await {
        match change {
            PresenceChange::Event(PresenceEvent::Arrived(other)) => {
                let site = other.tags.get("site").unwrap_or("unknown");
                println!("{} arrived at site {site}", other.name);
            }
            PresenceChange::Event(PresenceEvent::Changed(other)) => {
                println!("{} is now {:?}", other.name, other.role());
            }
            PresenceChange::Event(PresenceEvent::Departed(other)) => {
                println!("{} departed", other.name);
            }
            // This loop was too slow, and has to read the list again.
            PresenceChange::Missed(_) => println!("{} are online", presence.active_nodes_count()),
        }
    }
    Ok(())
}
