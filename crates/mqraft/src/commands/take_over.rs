//! `mqraft take-over`.

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::admin::{AtStake, NodeStatus, PairStatus};
use serde_json::json;

use super::question::require_yes;
use crate::context::Context;
use crate::output;
use crate::status::statuses::ask_all;

/// Lets a node continue without the nodes that it waits for: its peer, or those that store newer keys. It first
/// explains what may be lost, and asks for confirmation. Without a broker, run it on the node's machine.
#[derive(Args)]
pub(crate) struct TakeOver {
    /// The node that is to go on.
    node: String,
    /// Does not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl TakeOver {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let node = &self.node;
        let client = context.client(self.connection).await?;
        let statuses = ask_all(&client).await?;
        let Some(seen) = statuses.iter().find(|status| status.node == *node) else {
            let online: Vec<&str> = statuses.iter().map(|status| &*status.node).collect();
            let why = format!("{node} does not answer; online: {}", online.join(", "));
            return Err(Failure::new(Exit::NoAnswer, why));
        };
        let warning = match (client.pair_status(node), client.at_stake(node)) {
            (_, Some(AtStake::AllKeys)) => empty_cluster_warning(node),
            (Some(pair), _) if pair.awaits_operator => pair_warning(node, &pair),
            (_, Some(AtStake::WritesOf(nodes))) => missing_writes_warning(node, &nodes),
            (Some(pair), None) if pair.is_vouched => pair_warning(node, &pair),
            (pair, None) => return Err(not_waiting(seen, pair.is_some())),
        };
        eprintln!("{warning}");
        if !self.yes {
            require_yes(&format!("Let {node} go on alone?"))?;
        }
        client.take_over(seen).await?;
        output::answer(
            context.format,
            || format!("{node} goes on alone"),
            || json!({ "leader": node }),
        )
    }
}

fn not_waiting(seen: &NodeStatus, has_tiebreaker: bool) -> Failure {
    let node = &seen.node;
    let why = match (has_tiebreaker, &seen.leader) {
        (false, None) => format!(
            "{node} was started without --tiebreaker or --fence: for a lost majority see `mqraft recover`"
        ),
        (_, Some(leader)) => format!(
            "{leader} is leader, so there is nothing to take over: `mqraft service move` moves a service"
        ),
        (_, None) if let Some(trouble) = &seen.trouble => {
            format!("{node} does not wait for an operator: {trouble}")
        }
        (_, None) => format!(
            "{node} does not wait for an operator: it is electing a leader, fencing its peer, or one of three voters or more. See `mqraft status`"
        ),
    };
    Failure::new(Exit::Negative, why)
}

fn empty_cluster_warning(node: &str) -> String {
    format!(
        "{node} has no keys, and will start an empty cluster. All keys will be missing there; they stay in the data \
         directories of the nodes that have them."
    )
}

fn missing_writes_warning(node: &str, nodes: &[String]) -> String {
    match nodes.join(", ") {
        none if none.is_empty() => format!(
            "{node} will serve the keys of its old data directory. All writes since that copy was made will be missing."
        ),
        nodes => format!(
            "The cluster will go on with the newest keys that are online. Writes that only {nodes} had acknowledged will be \
             missing, and keys may return to older values.\nMake sure that the missing machines are off, and that they stay \
             off until they can reach {node}."
        ),
    }
}

fn pair_warning(node: &str, pair: &PairStatus) -> String {
    let peer = pair.peer.as_deref().unwrap_or("the other node");
    match pair.is_split {
        true => format!(
            "{node} will go on with its own state. The writes that {peer} has acknowledged since the split will be missing \
             there; they stay in the data directory of {peer}, which will run no services."
        ),
        false => format!(
            "{node} will go on without {peer}, also without a broker and after a restart, until it hears from {peer}.\n\
             Make sure that {peer} is off, and that it stays off until it can reach {node} through the broker or a direct \
             path. Otherwise services will run twice.\nIf {peer} had gone on alone, the writes that it acknowledged meanwhile will be \
             missing on {node}, and services will start on the last files that {node} received. The newer data stays on {peer}."
        ),
    }
}
