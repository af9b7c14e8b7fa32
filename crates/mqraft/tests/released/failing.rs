//! A consumer whose handler always fails, for `record-attempts.sh`.

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::messaging::ConsumeOptions;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME");
    let node = RaftNode::elect(argument(1)?, argument(2)?)?.start().await?;
    let options = ConsumeOptions::default().dead_letter("dead", 6);
    node.consume_with("forwarder", ["in"], options, async |_, _| {
        Err("cannot parse".into())
    })
    .await
}
