//! `mqraft nodes`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::Error;
use raft_over_mqtt::admin::{NodeStatus, Voters};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::presence::{AgreedMembers, AgreedNode, AgreedRole};
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{self, Format};
use crate::status::report;
use crate::status::statuses::ask_all_listed;

/// Lists the nodes that are online, and the voters that are not.
#[derive(Args)]
pub(crate) struct Nodes {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Keeps running and prints each node that comes online, changes or goes offline.
    #[arg(long)]
    watch: bool,
}

impl Nodes {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let client = context.client(self.connection).await?;
        if self.watch {
            return watch(&client.kv(), format).await;
        }
        let (statuses, agreed) = ask_all_listed(&client).await?;
        let members = members_of(&statuses);
        let text = || {
            let head = ["node", "role", "online"].map(str::to_owned).to_vec();
            let row = |member: &Member| {
                let role = role_of(member, agreed.as_ref());
                let online = if member.present { "yes" } else { "no" };
                vec![member.node.clone(), role.to_owned(), online.to_owned()]
            };
            let rows = std::iter::once(head).chain(members.iter().map(row));
            let mut text = output::table(&rows.collect::<Vec<_>>());
            if let Some(agreed) = &agreed {
                text += &format!("\n\nagreed at revision {}\n", agreed.revision);
                let head = ["node", "role", "metric", "tags"]
                    .map(str::to_owned)
                    .to_vec();
                let rows = std::iter::once(head).chain(agreed.nodes.iter().map(agreed_row));
                text += &output::table(&rows.collect::<Vec<_>>());
            }
            let problems = client.cluster_facts(&statuses).reported_problems();
            let lines = problems.iter().map(|it| output::field(it.to_string()));
            lines.fold(text, |page, line| page + "\n" + &line)
        };
        let json = || {
            let member =
                |m: &Member| json!({ "node": m.node, "voter": m.voter, "present": m.present });
            let agreed = agreed.as_ref().map(|agreed| {
                let nodes: Vec<Value> = agreed.nodes.iter().map(agreed_json).collect();
                json!({ "revision": agreed.revision, "nodes": nodes })
            });
            json!({ "members": members.iter().map(member).collect::<Vec<_>>(), "agreed": agreed })
        };
        output::answer(format, text, json)
    }
}

fn agreed_row(node: &AgreedNode) -> Vec<String> {
    let tags: Vec<String> = node.tags.iter().map(|(k, v)| format!("{k}={v}")).collect();
    vec![
        node.name.to_string(),
        node.role.as_str().to_owned(),
        report::shown_metric(node.metric.is_set().then(|| node.metric.value())),
        tags.join(" "),
    ]
}

fn agreed_json(node: &AgreedNode) -> Value {
    let tags: BTreeMap<&str, &str> = node.tags.iter().collect();
    json!({
        "node": node.name.as_str(),
        "role": node.role.as_str(),
        "metric": node.metric.value(),
        "has_metric": node.metric.is_set(),
        "tags": tags,
    })
}

/// Prints the nodes that the cluster has agreed on, and every change, until interrupted.
async fn watch(kv: &Kv, format: Format) -> Result<(), Failure> {
    loop {
        let (members, mut changes) = AgreedMembers::watch(kv).await?;
        for node in &members.nodes {
            print_change(
                members.revision,
                "is there",
                node.name.as_str(),
                Some(node),
                format,
            )?;
        }
        loop {
            let change = match changes.next().await {
                Ok(change) => change,
                // The history no longer has the next change: print the whole list again.
                Err(Error::Compacted { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            let what = match (&change.node, change.arrived) {
                (None, _) => "departed",
                (Some(_), true) => "arrived",
                (Some(_), false) => "changed",
            };
            let node = change.node.as_ref();
            print_change(change.revision, what, change.name.as_str(), node, format)?;
        }
    }
}

fn print_change(
    revision: u64,
    what: &str,
    name: &str,
    node: Option<&AgreedNode>,
    format: Format,
) -> Result<(), Failure> {
    let text = || {
        let mut line = format!("{revision} {name} {what}");
        for word in node
            .into_iter()
            .flat_map(|node| agreed_row(node).split_off(1))
        {
            if !word.is_empty() {
                line = line + " " + &word;
            }
        }
        line
    };
    let json = || {
        let mut event = node.map_or_else(|| json!({ "node": name }), agreed_json);
        event["revision"] = revision.into();
        event["event"] = what.into();
        event
    };
    output::answer(format, text, json)
}

fn role_of(member: &Member, agreed: Option<&AgreedMembers>) -> &'static str {
    let named = |node: &&AgreedNode| node.name.as_str() == member.node;
    let node = agreed.and_then(|agreed| agreed.nodes.iter().find(named));
    match (node.map(|node| node.role), member.voter) {
        (Some(AgreedRole::Witness), _) => "witness",
        (_, true) => "voter",
        (Some(AgreedRole::Learner), false) => "learner",
        (_, false) => "observer",
    }
}

struct Member {
    node: String,
    voter: bool,
    present: bool,
}

/// The voters, and the other nodes that answered. A voter that lost its disk is another node under the
/// old name: it stands there as an observer, and beside it the voter, which is gone.
fn members_of(statuses: &[NodeStatus]) -> Vec<Member> {
    // The node whose log has come furthest knows the newest configuration.
    let newest = statuses.iter().max_by_key(|status| status.applied_index);
    let voters: BTreeSet<&String> = newest.iter().flat_map(|status| &status.voters).collect();
    let votes = |status: &NodeStatus| voters.contains(&status.node) && Voters::can_vote(status);
    let present: BTreeSet<(&String, bool)> = statuses
        .iter()
        .map(|status| (&status.node, votes(status)))
        .collect();
    let voting = voters.iter().map(|voter| (*voter, true)).collect();
    let member = |(node, voter): &(&String, bool)| Member {
        node: (*node).clone(),
        voter: *voter,
        present: present.contains(&(*node, *voter)),
    };
    present.union(&voting).map(member).collect()
}
