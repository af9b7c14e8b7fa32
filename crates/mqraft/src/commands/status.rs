//! `mqraft status`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use raft_over_mqtt::{Client, NodeStatus, PairStatus, Services};
use serde_json::{Value, json};

use crate::context::Context;
use crate::exit::Failure;
use crate::output::{self, Format};
use crate::settings::ConnectionArgs;
use crate::status::report::{self, Answers, Condition};
use crate::status::statuses::{agreed, ask_all, leader_of, services};
use crate::status::survival::Survival;
use crate::status::{direct, service_table};

/// Shows the services, all nodes, and whether the cluster is healthy.
#[derive(Args)]
pub(crate) struct Status {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Ends with exit code 1 if the cluster is degraded or down, or a service does not work or has lost its last ready standby.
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
        let pair_of =
            |status: &NodeStatus| Some((status.node.clone(), client.pair_status(&status.node)?));
        let pairs = statuses.iter().filter_map(pair_of).collect();
        let (voters, offline) = report::voters(&statuses);
        let survival = Survival::of(&voters, &offline, &pairs);
        let without_broker = direct::without_broker(&client, &statuses, &offline);
        let mut answers = Answers {
            without_broker: &without_broker,
            survival: &survival,
            statuses: &statuses,
            leader: leader.as_deref(),
            not_formed: &not_formed,
            service_problems: &[],
            with_other_key: &[],
        };
        let services = match answers.verdict().condition {
            Condition::Down => None,
            _ => services(&client, &statuses).await,
        };
        let listed = services.as_ref().map(Services::list);
        let problems: Vec<String> = match &listed {
            Some(listed) => listed.iter().filter_map(service_table::problem).collect(),
            None => vec!["the services are unknown, since the leader did not answer".to_owned()],
        };
        let survival = survival.clone().with_services(listed.as_deref());
        (answers.survival, answers.service_problems) = (&survival, &problems);
        let with_other_key = with_other_key(&client, &offline).await;
        answers.with_other_key = &with_other_key;
        let is_formed = statuses.iter().any(|status| !status.voters.is_empty());
        let verdict = answers.verdict();
        output::answer(
            format,
            || {
                services_part(services.as_ref(), is_formed)
                    + &set_aside_part(&pairs)
                    + &direct::line(&client, &statuses)
                    + &report::page(&answers, agreed.as_ref())
            },
            || {
                json!({
                    "verdict": verdict.condition.as_str(),
                    "reason": verdict.reason,
                    "leader": leader,
                    "mixed_versions": report::mixed_versions(&statuses).is_some(),
                    "survives": (verdict.condition != Condition::Down).then(|| json!({
                        "loss_of": survival.may_fail,
                        "at_once": survival.at_once,
                        "tiebreaker": survival.by.map(|by| by.to_string()),
                    })),
                    "services": listed,
                    "drained": services.as_ref().map(Services::drained),
                    "set_aside": set_aside(&pairs).map(|(node, file)| json!({ "node": node, "file": file })).collect::<Vec<_>>(),
                    "nodes": statuses.iter().map(|status| status_json(status, client.direct_peers(&status.node))).collect::<Vec<_>>(),
                })
            },
        )?;
        match verdict.condition {
            Condition::Degraded | Condition::Down if self.check => Err(Failure::negative()),
            _ => Ok(()),
        }
    }
}

/// The voters that look offline only because they use another cluster key.
async fn with_other_key(client: &Client, offline: &[&str]) -> Vec<String> {
    if offline.is_empty() {
        return Vec::new();
    }
    let nodes = client.survey().await.with_other_key().into_iter();
    nodes.filter(|it| offline.contains(&it.as_str())).collect()
}

/// The top of the page; nothing for a cluster without services.
fn services_part(services: Option<&Services>, is_formed: bool) -> String {
    match services.map(|services| (services.list(), services.drained())) {
        Some((listed, _)) if listed.is_empty() => String::new(),
        Some((listed, drained)) => service_table::table(&listed, &drained) + "\n\n",
        None if is_formed => "services: unknown without a leader and a majority\n\n".to_owned(),
        None => String::new(),
    }
}

/// The nodes that have kept their state after they lost to a take-over, each with its newest file.
fn set_aside(pairs: &BTreeMap<String, PairStatus>) -> impl Iterator<Item = (&String, &String)> {
    let pairs = pairs.iter();
    pairs.filter_map(|(node, pair)| Some((node, pair.set_aside.as_ref()?)))
}

fn set_aside_part(pairs: &BTreeMap<String, PairStatus>) -> String {
    let note = |(node, file)| {
        output::printable(&format!(
            "{node} has set its state from before a take-over aside, in {file}. Remove the file once you need nothing of it."
        )) + "\n\n"
    };
    set_aside(pairs).map(note).collect()
}

fn status_json(status: &NodeStatus, direct_paths: Option<Vec<String>>) -> Value {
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
        "direct_paths": direct_paths,
    })
}
