//! Leader election: the work runs on one node at a time, and moves when that node fails.
//!
//! Start several copies, each with its own name and metric. Then kill the one that polls.
//!
//! `cargo run -p raft-over-mqtt --example election -- mqtt://127.0.0.1 gw-1 10`

use std::time::Duration;

use raft_over_mqtt::RaftNode;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME METRIC");
    let node = RaftNode::elect(argument(1)?, argument(2)?)?
        .cluster("example-election")
        .metric(argument(3)?.parse()?) // the lowest leads
        .start()
        .await?;

    // The future is dropped when this node loses the lead, before another node starts its own.
    node.try_lead(async |leadership| {
        loop {
            // Pass the token to whatever you change, so that it can reject a former leader.
            println!("{} polls with token {}", node.name(), leadership.token());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    })
    .await
}
