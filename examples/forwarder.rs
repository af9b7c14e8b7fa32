//! A consumer that fails over: the leader forwards each payload from `in` to `out/NAME`.
//!
//! Start several copies, each with its own name, and watch with `mosquitto_sub -t 'out/+' -v`. Kill the leader while
//! `mosquitto_pub -q 1 -t in -l` sends your lines, and the next one continues where it stopped.
//!
//! `cargo run -p raft-over-mqtt --example forwarder -- mqtt://127.0.0.1 gw-1`

use raft_over_mqtt::RaftNode;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME");
    let node = RaftNode::elect(argument(1)?, argument(2)?)?
        .cluster("example-forwarder")
        .start()
        .await?;

    let topic = format!("out/{}", node.name());
    node.consume("forwarder", ["in"], async |message, out| {
        out.publish(&topic, message.payload).await
    })
    .await?;
    Ok(())
}
