//! `mqraft status`.

use std::collections::BTreeSet;

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::__private::AgreedSettings;
use raft_over_mqtt::admin::{
    ClusterFacts, ClusterLevel, LeaseSource, NodeFacts, Problem, Settings,
};
use raft_over_mqtt::service::Services;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{self, Format};
use crate::status::service_table::{self, now_ms};
use crate::status::statuses::{ask_all_listed, facts, settings};
use crate::status::{direct, report};

/// Shows the services, all nodes, and whether the cluster is healthy.
#[derive(Args)]
pub(crate) struct Status {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Ends with exit code 1 if the cluster is degraded or down, as when a service does not work or could not fail over.
    #[arg(long)]
    check: bool,
}

impl Status {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let client = context.client(self.connection).await?;
        let (statuses, agreed) = ask_all_listed(&client).await?;
        let (mut facts, listed) = facts(&client, &statuses).await?;
        if !facts.missing_nodes().is_empty() {
            let survey = client.survey().await;
            (facts.other_key, facts.stopped) = (survey.with_other_key(), survey.stopped());
        }
        let settings = match listed {
            Some(_) => settings(&client).await,
            None => None,
        };
        let is_formed = statuses.iter().any(|status| !status.voters.is_empty());
        let verdict = facts.verdict(now_ms());
        let problem = |it: &Problem| json!({ "summary": it.summary, "remedy": it.remedy });
        output::answer(
            format,
            || {
                services_part(listed.as_ref(), &facts.other_key, is_formed)
                    + &consumers_part(&facts)
                    + &founder_part(&facts, is_formed)
                    + &set_aside_part(&facts)
                    + &direct::line(&client, &statuses)
                    + &lease_part(settings, &facts)
                    + &report::page(&facts, &verdict, agreed.as_ref())
            },
            || {
                json!({
                    "verdict": verdict.level.as_str(),
                    "reason": verdict.reason,
                    "problems": verdict.problems.iter().map(problem).collect::<Vec<_>>(),
                    "advice": verdict.advice.as_ref().map(problem),
                    "leader": facts.leader,
                    "lease_ms": settings.map(|it| it.settings.lease_ms),
                    "lease_source": settings.map(|it| it.lease_source().as_str()),
                    "mixed_versions": report::mixed_versions(&facts).is_some(),
                    "survives": report::survives_json(&verdict),
                    "services": facts.services,
                    "consumers": facts.consumers,
                    "drained": listed.as_ref().map(Services::drained),
                    "set_aside": set_aside(&facts).map(|(node, file)| json!({ "node": node, "file": file })).collect::<Vec<_>>(),
                    "nodes": facts.nodes.iter().map(status_json).collect::<Vec<_>>(),
                })
            },
        )?;
        match verdict.level {
            ClusterLevel::Degraded | ClusterLevel::Down if self.check => Err(Failure::negative()),
            // A program that reads the JSON finds the verdict there.
            _ => Failure::unless(format != Format::Text || !facts.has_work_failed_everywhere()),
        }
    }
}

/// The top of the page; nothing for a cluster without services.
fn services_part(
    services: Option<&Services>,
    other_key: &BTreeSet<String>,
    is_formed: bool,
) -> String {
    match services.map(|services| (services.list(), services.drained())) {
        Some((listed, _)) if listed.is_empty() => String::new(),
        Some((listed, drained)) => service_table::table(&listed, &drained, other_key) + "\n\n",
        None if is_formed => "services: unknown without a leader and a majority\n\n".to_owned(),
        None => String::new(),
    }
}

/// Names the way out if all nodes wait for another to create the cluster.
fn founder_part(facts: &ClusterFacts, is_formed: bool) -> String {
    match !is_formed && !facts.not_formed.is_empty() && facts.not_formed.values().all(Vec::is_empty)
    {
        true => report::fitted(super::forget::NO_FOUNDER) + "\n\n",
        false => String::new(),
    }
}

/// A table of the consumers, if there are any.
fn consumers_part(facts: &ClusterFacts) -> String {
    if facts.consumers.is_empty() {
        return String::new();
    }
    let head = [
        "consumer",
        "state",
        "node",
        "last message",
        "handled",
        "lost",
        "dead letters",
        "expired",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(facts.consumers.iter().map(|it| {
        vec![
            output::printable(&it.name),
            output::printable(&it.state),
            output::printable(it.node.as_deref().unwrap_or("-")),
            it.idle_ms
                .map_or("-".to_owned(), |ms| service_table::ago(0, ms)),
            it.handled.to_string(),
            it.lost.to_string(),
            it.dead_letters.to_string(),
            it.expired.to_string(),
        ]
    }));
    let waits = facts.consumers.iter().filter_map(|it| {
        let (time, cause) = (service_table::ago(0, it.wait_ms?), it.wait_cause.as_ref()?);
        Some(format!("{} began to wait {time}: {cause}", it.name))
    });
    let caveats = (facts.consumers.iter())
        .filter_map(|it| Some(format!("{}: {}", it.name, it.caveat.as_ref()?)));
    let notes = (waits.chain(caveats)).map(|line| format!("\n{}", output::printable(&line)));
    output::table(&rows) + &String::from_iter(notes) + "\n\n"
}

/// Names a lease that a leader has lengthened, because its successor has to wait it out. Services do not depend on it.
fn lease_part(agreed: Option<AgreedSettings>, facts: &ClusterFacts) -> String {
    let long = agreed.filter(|it| {
        it.settings.lease() > Settings::default().lease()
            && it.lease_source() != LeaseSource::Operator
            && facts.services.as_ref().is_none_or(Vec::is_empty)
    });
    long.map_or(String::new(), |it| {
        let (lease, source) = (it.settings.lease(), it.lease_source().as_str());
        format!("leader's lease: {lease:?} ({source})\n\n")
    })
}

/// The nodes that have kept their state after they lost to a take-over, each with its newest file.
fn set_aside(facts: &ClusterFacts) -> impl Iterator<Item = (&String, &String)> {
    let nodes = facts.nodes.iter();
    nodes.filter_map(|it| Some((&it.status.node, it.pair.as_ref()?.set_aside.as_ref()?)))
}

fn set_aside_part(facts: &ClusterFacts) -> String {
    let note = |(node, file)| {
        output::printable(&format!(
            "{node} has set its state from before a take-over aside, in {file}. Remove the file once you need nothing of it."
        )) + "\n\n"
    };
    set_aside(facts).map(note).collect()
}

fn status_json(node: &NodeFacts) -> Value {
    let status = &node.status;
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
        "direct_paths": node.direct_peers,
        "hosts_broker": node.report.as_ref().map(|report| report.local_brokers > 0),
    })
}
