//! Leader election and presence without async. This program needs no dependency on tokio.
//!
//! Start several copies, each with its own name and metric. Then kill the one that polls.
//!
//! `cargo run -p raft-over-mqtt --example blocking -- mqtt://127.0.0.1 gw-1 10`

use std::time::Duration;

use raft_over_mqtt::RaftNode;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME METRIC");
    let node = RaftNode::elect(argument(1)?, argument(2)?)?
        .cluster("example-blocking")
        .metric(argument(3)?.parse()?) // the lowest leads
        .start_blocking()?;

    // Blocking code cannot be cancelled, so it has to check its leadership between steps.
    node.try_lead(|leadership| {
        while leadership.is_held() {
            println!("{} sees {} nodes", node.name(), node.active_nodes().len());
            println!("{} polls with token {}", node.name(), leadership.token());
            leadership.sleep(Duration::from_secs(1));
        }
        Ok(())
    })
}
