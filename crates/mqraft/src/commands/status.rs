//! `mqraft status`.

use std::collections::BTreeSet;

use clap::Args;
use raft_over_mqtt::NodeStatus;
use serde_json::{Value, json};

use crate::context::Context;
use crate::exit::Failure;
use crate::health::{self, Answers, Condition};
use crate::output::{self, Format};
use crate::settings::ConnectionArgs;
use crate::statuses::{agreed, ask_all, leader_of};

/// Shows all nodes and whether the cluster is healthy.
#[derive(Args)]
pub(crate) struct Status {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Ends with exit code 1 if the cluster is degraded or down, for scripts and monitoring.
    #[arg(long)]
    check: bool,
}

impl Status {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let client = context.client(self.connection).await?;
        let statuses = ask_all(&client).await?;
        let leader = leader_of(&statuses).map(|(leader, _)| leader);
        // Only the cluster's state tells learners from observers.
        let asks = format == Format::Text && statuses.iter().any(|status| status.role == "learner");
        let agreed = match asks {
            true => agreed(&client).await,
            false => None,
        };
        let not_formed = client.not_formed();
        let answers = Answers {
            statuses: &statuses,
            leader: leader.as_deref(),
            not_formed: &not_formed,
        };
        let verdict = answers.verdict();
        output::answer(
            format,
            || health::page(&answers, agreed.as_ref()),
            || {
                json!({
                    "verdict": verdict.condition.as_str(),
                    "reason": verdict.reason,
                    "leader": leader,
                    "nodes": statuses.iter().map(status_json).collect::<Vec<_>>(),
                })
            },
        )?;
        match verdict.condition {
            Condition::Degraded | Condition::Down if self.check => Err(Failure::negative()),
            _ => Ok(()),
        }
    }
}

fn status_json(status: &NodeStatus) -> Value {
    // Voters arrive in the order of their node ids.
    let voters: BTreeSet<&String> = status.voters.iter().collect();
    json!({
        "node": status.node,
        "role": status.role,
        "term": status.term,
        "leader": status.leader,
        "metric": status.metric_if_set().unwrap_or_default(),
        "has_metric": status.metric_if_set().is_some(),
        "last_index": status.last_index,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "applied_digest": status.applied_digest,
        "revision": status.revision,
        "voters": voters,
        "is_leader": status.is_leader,
        "version": status.version,
        "trouble": status.trouble,
    })
}
