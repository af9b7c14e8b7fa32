//! A lock: the nodes take turns, first come, first served, whichever of them leads the cluster.
//!
//! Start several copies, each with its own name.
//!
//! `cargo run -p raft-over-mqtt --example lock -- mqtt://127.0.0.1 gw-1`

use std::time::Duration;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::coordination::Claim;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME");
    let name = argument(2)?;
    let node = RaftNode::elect(argument(1)?, &name)?
        .cluster("example-lock")
        .start()
        .await?;

    // More permits make this a semaphore, and `Claim::Election` lets others see who holds it.
    let press = Claim::Lock {
        name: "press-7".into(),
        permits: 1,
    };
    // If the holder dies, the others wait for five seconds at most.
    let mut contender = node.kv().contend(press, Duration::from_secs(5));
    loop {
        let lock = contender.next().await?;
        println!("{name} has the press with token {}", lock.token());
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => println!("{name} is done"),
            () = lock.lost() => println!("{name} lost the press"),
        }
        // Dropping the lock releases it.
    }
}
