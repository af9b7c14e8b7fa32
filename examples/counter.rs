//! Counts the messages on `in` in the cluster's key `total`, each exactly once, whichever node dies.
//!
//! Start several copies, each with its own name, and send pulses with `mosquitto_pub -q 1 -t in -m 1 --repeat 1000`.
//! The count is exact on Mosquitto. `docs/messaging.md` has the settings that it needs for a long backlog.
//!
//! `cargo run -p raft-over-mqtt --example counter -- mqtt://127.0.0.1 gw-1`

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::messaging::ConsumeOptions;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| {
        std::env::args()
            .nth(n)
            .ok_or("usage: BROKER NAME [CLUSTER]")
    };
    let node = RaftNode::elect(argument(1)?, argument(2)?)?
        .cluster(argument(3).unwrap_or("example-counter".to_owned()))
        .start()
        .await?;

    let options = ConsumeOptions::default().exactly_once(true);
    node.consume_batches("counter", ["in"], options, async |pulses, out| {
        // This takes effect when the handler has returned, together with a record of these pulses.
        let total = out.kv().add("total", pulses.len() as i64).await?;
        println!("{} counts {total}", node.name());
        Ok(())
    })
    .await
}
