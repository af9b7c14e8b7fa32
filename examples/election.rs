//! Leader election: exactly one of three nodes acts, and when it stops another takes over.
//!
//! `cargo run -p raft-over-mqtt --example election`
//!
//! It starts a broker of its own. To use one on this machine, add `-- mqtt://127.0.0.1:1883`.

mod common;

use std::error::Error;

use raft_over_mqtt::RaftNode;
use tokio::sync::mpsc;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (mut nodes, _setup) = common::cluster("example-election").await?;
    // The best metric gets the lead: gw-1's.
    drop(nodes[0].leadership().await?);
    let (acts, mut acting) = mpsc::unbounded_channel();
    for (number, node) in nodes.iter().enumerate() {
        tokio::spawn(act(node.clone(), number, acts.clone()));
    }
    let first = acting.recv().await.ok_or("no node acts")?;
    // A clean stop hands the lead over before it ends: no node waits for a timeout.
    nodes.swap_remove(first).shutdown().await?;
    acting.recv().await.ok_or("no other node acts")?;
    Ok(())
}

/// Acts whenever this node is the only leader for certain, until the node stops.
async fn act(node: RaftNode, number: usize, acts: mpsc::UnboundedSender<usize>) {
    let (node, acts) = (&node, &acts);
    let stopped = node.while_leader(|leadership| async move {
        // What acts outside of this process shows the token: it only ever grows, and the
        // resource acted on refuses a smaller one than it has seen.
        let leader = node.leader().unwrap_or_default();
        println!("{leader} acts, token {}", leadership.token());
        let _ = acts.send(number);
        // The work goes here. It is dropped when leadership is lost, before another node begins.
        std::future::pending::<()>().await;
    });
    let _ = stopped.await;
}
