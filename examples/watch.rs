//! Keys and watches: each node writes a key, and sees every change that any node makes.
//!
//! Start several copies, each with its own name and value.
//!
//! `cargo run -p raft-over-mqtt --example watch -- mqtt://127.0.0.1 gw-1 open`

use std::time::Duration;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::kv::{KeyEvent, KeyRange};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME VALUE");
    let (name, value) = (argument(2)?, argument(3)?);
    let node = RaftNode::elect(argument(1)?, &name)?
        .cluster("example-watch")
        .start()
        .await?;
    node.wait_for_leader(Duration::from_secs(60)).await?;

    // The watch begins exactly where the list ends, so nothing is missed or seen twice.
    let kv = node.kv();
    let (doors, mut changes) = kv.list_and_watch(KeyRange::Prefix("door/".into())).await?;
    for door in doors {
        println!(
            "{} is {}",
            door.key.escape_ascii(),
            door.value.escape_ascii()
        );
    }

    kv.put(format!("door/{name}"), value).await?;
    loop {
        match changes.next().await? {
            KeyEvent::Put(door) => {
                println!(
                    "{} became {}",
                    door.key.escape_ascii(),
                    door.value.escape_ascii()
                );
            }
            KeyEvent::Delete { key, .. } => println!("{} was deleted", key.escape_ascii()),
        }
    }
}
