//! `mqraft leader` and `mqraft is-leader`.

use std::time::Duration;

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::{ConnectionArgs, Reader};
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::NodeStatus;
use serde_json::json;

use crate::context::Context;
use crate::output::{self, Format};
use crate::status::statuses::{FIRST_WAIT, STATUS_WAIT, ask_all, leader_of};

/// How often `leader --watch` asks the nodes.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// How long `is-leader` waits for the node at most.
const NODE_WAIT: Duration = Duration::from_secs(2);

/// Prints the leader's name; exit code 1 if there is no leader.
#[derive(Args)]
pub(crate) struct Leader {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Keeps running and prints each change.
    #[arg(long)]
    watch: bool,
}

impl Leader {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = context.client(self.connection).await?;
        if self.watch {
            return watch(&client, context.format).await;
        }
        let statuses = ask_all(&client).await?;
        output::line(&leader_line(&statuses, context.format))?;
        Failure::unless(leader_of(&statuses).is_some())
    }
}

/// Prints the leader, and each new one, until interrupted.
async fn watch(client: &Client, format: Format) -> Result<(), Failure> {
    let mut newest = 0;
    let mut shown = None;
    loop {
        let statuses = client.statuses_after_first(FIRST_WAIT, STATUS_WAIT).await?;
        if let Some(line) = newest_leader_line(&statuses, &mut newest, format)
            && shown.as_ref() != Some(&line)
        {
            output::line(&line)?;
            if shown.is_none()
                && statuses.is_empty()
                && let Some(cause) = client.survey().await.cause()
            {
                tracing::error!("no node answers: {cause}");
            }
            shown = Some(line);
        }
        client.leader_changed(WATCH_INTERVAL).await?;
    }
}

/// [`leader_line`]; `None` if the leader that nodes name is of an older term than `newest`, the last one shown: a
/// leader that was cut off may still believe in itself.
fn newest_leader_line(statuses: &[NodeStatus], newest: &mut u64, format: Format) -> Option<String> {
    if let Some((_, term)) = leader_of(statuses) {
        if term < *newest {
            return None;
        }
        *newest = term;
    }
    Some(leader_line(statuses, format))
}

fn leader_line(statuses: &[NodeStatus], format: Format) -> String {
    let leader = leader_of(statuses);
    let name = leader.as_ref().map(|(name, _)| name);
    let exclusive = statuses
        .iter()
        .any(|status| status.is_leader && Some(&status.node) == name);
    match format {
        Format::Text => name.cloned().unwrap_or_else(|| "none".to_owned()),
        Format::Json => {
            let term = leader.as_ref().map(|(_, term)| term);
            json!({ "leader": name, "term": term, "is_leader": exclusive }).to_string()
        }
    }
}

/// Tells whether a node is the only leader at this moment: exit code 0 yes, 1 no, 2 unknown.
#[derive(Args)]
pub(crate) struct IsLeader {
    /// The node [default: MQRAFT_ID, or `id` in the file]
    node: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl IsLeader {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let layer = context.settings(self.connection.layer(), Reader::Client)?;
        daemon::hardware::check(layer.file.as_deref())?;
        let node = self.node.or(layer.id.clone()).ok_or_else(|| {
            Failure::usage("NODE is required, unless MQRAFT_ID or `id` in the file names the node")
        })?;
        let asked = async {
            let client = context.connect(&layer).await?;
            let wait = client.status_wait(client.timeout().left().min(NODE_WAIT));
            let status = client.status_of(&node, wait).await?;
            let Some(status) = status else {
                let mut failure = Failure::usage(format!("no answer from {node} in {wait:.1?}"));
                if let Some(cause) = client.survey().await.cause() {
                    failure.explain(&cause);
                }
                return Err(failure);
            };
            Ok(status)
        };
        // Every failure means "unknown", which is exit code 2.
        let status = asked
            .await
            .map_err(|failure| Failure::usage(failure.message))?;
        output::answer(
            context.format,
            || String::from(if status.is_leader { "yes" } else { "no" }),
            || json!({ "node": node, "is_leader": status.is_leader, "term": status.term }),
        )?;
        Failure::unless(status.is_leader)
    }
}

#[cfg(test)]
mod tests {
    use raft_over_mqtt::presence::NodeKey;

    use super::*;

    fn status(node: &str, term: u64, leader: Option<&str>) -> NodeStatus {
        NodeStatus {
            node: node.to_owned(),
            key: NodeKey::from_bytes([0; 16]),
            role: "follower".to_owned(),
            term,
            leader: leader.map(str::to_owned),
            metric: 0.0,
            last_index: 0,
            commit_index: 0,
            applied_index: 0,
            applied_digest: 0,
            revision: 0,
            voters: Vec::new(),
            is_leader: false,
            version: String::new(),
            incarnation: [0; 16],
            trouble: None,
            keys: None,
        }
    }

    #[test]
    fn a_watcher_takes_the_word_of_any_node_but_no_older_leader() {
        let mut newest = 0;
        let mut line =
            |statuses: &[NodeStatus]| newest_leader_line(statuses, &mut newest, Format::Text);
        // The leader's own answer may be late.
        assert_eq!(line(&[status("b", 2, Some("a"))]).as_deref(), Some("a"));
        assert_eq!(line(&[status("b", 3, None)]).as_deref(), Some("none"));
        assert_eq!(line(&[status("b", 3, Some("c"))]).as_deref(), Some("c"));
        assert_eq!(line(&[status("a", 2, Some("a"))]), None);
        assert_eq!(line(&[]).as_deref(), Some("none"));
    }
}
