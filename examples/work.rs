//! Work sharing: six production lines are divided among the nodes that are running.
//!
//! Start several copies, each with its own name. Then kill one, and its lines move to the others.
//!
//! `cargo run -p raft-over-mqtt --example work -- mqtt://127.0.0.1 gw-1`

use raft_over_mqtt::RaftNode;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME");
    let name = argument(2)?;
    let node = RaftNode::elect(argument(1)?, &name)?
        .cluster("example-work")
        .start()
        .await?;

    let lines = (1..=6).map(|n| format!("line-{n}"));
    let mut work = node.kv().node_work(&name, lines);
    loop {
        match work.next().await {
            // Use `share.revision` as a fencing token: another node may not have seen this change yet.
            Ok(share) => println!("{name} runs: {}", share.mine.join(" ")),
            Err(error) if error.is_transient() => eprintln!("{name} is still waiting: {error}"),
            Err(error) => return Err(error.into()),
        }
    }
}
