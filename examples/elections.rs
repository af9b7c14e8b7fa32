//! Named elections on a node: two tasks, each of which runs on exactly one of three nodes at a time,
//! whichever node leads the cluster.
//!
//! `cargo run -p raft-over-mqtt --example elections`
//!
//! It starts a broker of its own. To use one on this machine, add `-- mqtt://127.0.0.1:1883`.

mod common;

use std::error::Error;
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (nodes, _setup) = common::cluster("example-elections").await?;
    let mut standing = Vec::new();
    for (node, id) in nodes.iter().zip(["gw-1", "gw-2", "gw-3"]) {
        for task in ["collector", "reporter"] {
            let kv = node.kv();
            standing.push(tokio::spawn(async move {
                // How long the others wait for a node that vanished.
                let ttl = Duration::from_secs(5);
                kv.while_elected(task, id, ttl, |held| async move {
                    println!("{task} runs on {id}, token {}", held.token());
                    tokio::time::sleep(common::A_WHILE).await;
                    println!("{task} ends on {id}");
                })
                .await
            }));
        }
    }
    for node in standing {
        node.await??;
    }
    Ok(())
}
