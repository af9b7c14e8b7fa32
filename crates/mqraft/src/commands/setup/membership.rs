//! Waits until a node that has joined has its place in the cluster, and describes the result.

use std::time::Duration;

use daemon::exit::{Exit, Failure};
use daemon::settings::{Connection, Layer, places};
use host::escape::for_shell;
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::{ClusterFacts, ClusterVerdict};
use raft_over_mqtt::config::{REQUEST_TIMEOUT, Timeout};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::machine::{Machine, direct_address};
use crate::status::report::survives_json;
use crate::status::service_table::now_ms;
use crate::status::statuses::{ask_all, facts};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node may take to get its vote, beyond the take-over time that its peer may be waiting for.
const PATIENCE: Duration = Duration::from_mins(1);

/// How long direct paths and the tiebreaker may take to come up once the node has its place.
const SETTLING: Duration = Duration::from_secs(10);

/// The place of a node in its cluster.
#[derive(Clone, Debug, PartialEq)]
enum Place {
    Voter,
    /// The node is not a voter and will not be promoted soon. Holds the reason.
    NoVote(String),
}

/// A node that has joined, and its cluster at that moment.
pub(super) struct Joined {
    id: String,
    place: Place,
    facts: ClusterFacts,
    verdict: ClusterVerdict,
}

/// Connects a client whose timeout applies to each request.
pub(super) async fn connect(layer: &Layer) -> Result<Client, Failure> {
    let limit = layer.timeout.map_or(REQUEST_TIMEOUT, |span| span.0);
    let connection = Connection::resolve(layer)?;
    Ok(connection.client(Timeout::each(limit).or_longer()).await?)
}

pub(super) async fn await_vote(machine: &Machine, layer: &Layer) -> Result<Joined, Failure> {
    let client = connect(layer).await?;
    let joined = watch(&client, layer, machine.is_witness()).await;
    client.close().await;
    joined.map_err(|state| {
        machine.failure(
            Exit::NoAnswer,
            &format!("the node has not got its vote yet ({state})"),
        )
    })
}

/// The error is the cluster's last known state.
async fn watch(client: &Client, layer: &Layer, is_witness: bool) -> Result<Joined, String> {
    let id = layer.id.clone().unwrap_or_else(places::host_name);
    let (started, patience) = (
        Instant::now(),
        PATIENCE.saturating_add(layer.take_over_after.map_or(Duration::ZERO, |it| it.0)),
    );
    let (mut state, mut last) = ("no node answers".to_owned(), None);
    while started.elapsed() < patience {
        sleep(POLL_INTERVAL).await;
        let statuses = ask_all(client).await.unwrap_or_default();
        let Ok((facts, _)) = facts(client, &statuses).await else {
            continue;
        };
        let verdict = facts.verdict(now_ms());
        state = verdict.to_string();
        state.extend(
            verdict
                .problems
                .iter()
                .map(|problem| format!("; {problem}")),
        );
        let Some(place) = Place::of(&id, &facts, layer, is_witness) else {
            if facts.voters().all.is_empty()
                && !facts.not_formed.is_empty()
                && started.elapsed() >= PATIENCE / 2
            {
                // No member is running that could take over meanwhile.
                return Err(match layer.join {
                    Some(true) => format!(
                        "{state}; this machine only joins a cluster, so if all data directories are lost, run `mqraft setup --start-anew`"
                    ),
                    _ => state,
                });
            }
            last = None;
            continue;
        };
        let since = match last.take() {
            Some((before, since)) if before == place => Some(since),
            _ => None,
        };
        last = Some((place.clone(), since.unwrap_or_else(Instant::now)));
        let joined = Joined {
            id: id.clone(),
            place,
            facts,
            verdict,
        };
        if since.is_some_and(|since| {
            joined.facts.nodes.len() == 1 || joined.is_complete() || since.elapsed() >= SETTLING
        }) {
            return Ok(joined);
        }
    }
    Err(state)
}

impl Place {
    /// `None` while the node is starting, or is due to get a vote.
    fn of(id: &str, facts: &ClusterFacts, layer: &Layer, is_witness: bool) -> Option<Place> {
        if layer.is_told_voters() && facts.not_formed.contains_key(id) {
            return ClusterFacts::why_not_formed(&facts.not_formed).map(Place::NoVote);
        }
        let own = facts.nodes.iter().find(|node| node.status.node == id)?;
        own.status.leader.as_ref()?;
        let voters = facts.voters();
        let is_listed = voters.all.contains(id);
        if is_listed && !voters.absent.contains(&id) {
            return Some(Place::Voter);
        }
        if !layer.is_auto() {
            let verb = if is_listed { "replace" } else { "add" };
            return Some(Place::NoVote(format!(
                "give it one with `mqraft member {verb} {}`",
                for_shell(id)
            )));
        }
        // The numbers of voters in docs/internals/clusters.md, "How votes move".
        let is_pair = !is_witness && (layer.is_broker_tiebreaker() || layer.fence.is_some());
        let wanted = match facts.nodes.len() {
            0..=2 => 1 + usize::from(is_pair),
            3..=4 => 3,
            _ => 5,
        };
        let why = match (voters.absent.first(), wanted) {
            _ if is_listed || voters.all.len() < wanted => return None,
            (Some(absent), _) => format!("it gets that of {absent} once that machine has been offline for five minutes"),
            (None, 1) => "two machines without a tiebreaker have one voter, so join a third machine to fail over".to_owned(),
            (None, _) => format!("the cluster has {} voters, and keeps this machine as a spare", voters.all.len()),
        };
        Some(Place::NoVote(why))
    }
}

impl Joined {
    /// Whether waiting longer could not improve the result.
    fn is_complete(&self) -> bool {
        let survival = self.verdict.survival.as_ref();
        let is_safe =
            survival.is_some_and(|it| it.needed.is_empty()) && self.verdict.problems.is_empty();
        self.direct_peers(false).is_empty()
            && (is_safe || self.place != Place::Voter && survival.is_some())
    }

    /// The other nodes with `--direct` to which this one is connected, or those to which it is not.
    fn direct_peers(&self, connected: bool) -> Vec<&str> {
        let (own, others): (Vec<_>, Vec<_>) = self
            .facts
            .nodes
            .iter()
            .partition(|it| it.status.node == self.id);
        let Some(peers) = own.first().and_then(|own| own.direct_peers.as_ref()) else {
            return Vec::new();
        };
        let others = others.into_iter().filter(|it| it.direct_peers.is_some());
        let names = others.map(|it| &it.status.node);
        names
            .filter(|name| peers.contains(name) == connected)
            .map(String::as_str)
            .collect()
    }

    /// The result, ending with the line `survives`.
    pub(super) fn lines(&self, layer: &Layer, is_witness: bool) -> Vec<String> {
        let id = &self.id;
        let mut lines = vec![match &self.place {
            Place::Voter => format!("{id} has joined, and votes"),
            Place::NoVote(why) => format!("{id} has joined without a vote: {why}"),
        }];
        let (connected, missing) = (self.direct_peers(true), self.direct_peers(false));
        if !connected.is_empty() {
            lines.push(format!(
                "the direct path to {} works",
                connected.join(" and ")
            ));
        }
        if !missing.is_empty() {
            let port = direct_address(layer)
                .map(|it| it.port())
                .filter(|port| *port != 0);
            let port = port.map_or("the port of --direct".to_owned(), |port| {
                format!("TCP port {port}")
            });
            lines.push(format!(
                "warning: no direct path to {}, because {port} is closed between the machines: allow it in their firewalls, or services may stop while the broker is away",
                missing.join(" or ")
            ));
        }
        let problems = self.verdict.problems.iter().chain(&self.verdict.advice);
        lines.extend(problems.map(ToString::to_string));
        for service in self.facts.services.iter().flatten().filter(|_| !is_witness) {
            if !layer
                .services
                .iter()
                .any(|section| section.name == service.name)
            {
                let name = for_shell(&service.name);
                lines.push(format!(
                    "to let this machine run {name} too, repeat its `mqraft service add` here"
                ));
            }
        }
        lines.extend(self.verdict.survival.iter().map(ToString::to_string));
        lines
    }

    pub(super) fn add_to(&self, document: &mut Value) {
        document["votes"] = json!(self.place == Place::Voter);
        document["direct_paths"] = json!(self.direct_peers(true));
        document["survives"] = survives_json(&self.verdict);
    }
}
