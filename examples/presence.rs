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
        .cluster("example-presence")
        .tag("site", argument(3)?)
        .start()
        .await?;

    // Nodes that are already online arrive first.
    let mut changes = node.presence_manager().changes();
    while let Some(PresenceChange::Event(event)) = changes.next().await {
        match event {
            PresenceEvent::Arrived(other) => {
                let site = other.tags.get("site").unwrap_or("unknown");
                println!("{} arrived at site {site}", other.name);
            }
            PresenceEvent::Changed(other) => println!("{} is now {:?}", other.name, other.role()),
            PresenceEvent::Departed(other) => println!("{} departed", other.name),
        }
    }
    Ok(())
}
