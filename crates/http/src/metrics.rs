//! `/healthz`, `/readyz` and `/metrics`: what monitoring asks of a node.
//!
//! Names and units follow the conventions of Prometheus; where etcd has the same figure, its name with
//! `mqraft_` in front.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use raft_over_mqtt::admin::{ClusterLevel, ClusterVerdict, Durations, Metrics};
use raft_over_mqtt::messaging::ConsumerStatus;
use raft_over_mqtt::presence::LEGACY_ROLE;
use raft_over_mqtt::service::{ServiceStatus, StandbyState};
use raft_over_mqtt::{Client, RaftNode, Role, Status};
use tokio::sync::Mutex;

use crate::confirmed::ConfirmedServices;
use crate::reply::{Reply, reply, text};
use crate::source::{Source, judge};

/// How old figures may be: more frequent scrapes get the same figures, without asking the node.
const FRESH: Duration = Duration::from_millis(250);

/// A node that does not answer for so long does not work.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long a scrape waits for the poll of all nodes. Prometheus gives up after 10 s by default.
const POLL_PATIENCE: Duration = Duration::from_secs(8);

/// How many causes of rejections are told apart; each is a time series.
const MAX_CAUSES: usize = 24;

/// Asks a node for its figures, or a client whether there is a leader.
#[derive(Default)]
pub(crate) struct Sampler {
    last: Mutex<Option<(Instant, Arc<Metrics>)>>,
    had_leader: Mutex<Option<(Instant, bool)>>,
}

impl Sampler {
    async fn sample(&self, node: &RaftNode) -> Option<Arc<Metrics>> {
        let mut last = self.last.lock().await;
        if let Some((at, metrics)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            let _ = at;
            return Some(Arc::clone(metrics));
        }
        let asked = tokio::time::timeout(PATIENCE, node.metrics()).await;
        let metrics = Arc::new(asked.ok()?.ok()?);
        *last = Some((Instant::now(), Arc::clone(&metrics)));
        Some(metrics)
    }

    async fn has_leader(&self, client: &Client) -> bool {
        let mut last = self.had_leader.lock().await;
        if let Some((_, had_leader)) = last.filter(|(at, _)| at.elapsed() < FRESH) {
            return had_leader;
        }
        let members = client.kv().with_timeout_or_longer(PATIENCE).members().await;
        *last = Some((Instant::now(), members.is_ok()));
        members.is_ok()
    }

    /// Whether this process works.
    pub(crate) async fn health(&self, source: &Source) -> Reply {
        let works = match source {
            Source::Node { node, .. } => self.sample(node).await.is_some(),
            Source::Client(_) => true,
        };
        match works {
            true => text(StatusCode::OK, "ok\n"),
            false => unavailable("the node does not answer"),
        }
    }

    /// Whether it is in a cluster with a leader.
    pub(crate) async fn readiness(&self, source: &Source) -> Reply {
        let missing = match (source.missing(), source) {
            (None, Source::Client(client)) if !self.has_leader(client).await => Some("no leader"),
            (missing, _) => missing,
        };
        match missing {
            None => text(StatusCode::OK, "ok\n"),
            Some(missing) => unavailable(missing),
        }
    }

    /// The figures of a node, for Prometheus.
    pub(crate) async fn exposition(&self, source: &Source, confirmed: &ConfirmedServices) -> Reply {
        let Source::Node { node, name, .. } = source else {
            let why = "only nodes have metrics: ask one that was started with --http\n";
            return text(StatusCode::NOT_FOUND, why);
        };
        let facts = tokio::time::timeout(POLL_PATIENCE, node.cluster_facts());
        let (metrics, known, facts) =
            tokio::join!(self.sample(node), confirmed.get(source, FRESH), facts);
        let Some(metrics) = metrics else {
            return unavailable("the node does not answer");
        };
        let online = node.presence_manager().active_nodes_count();
        let status = node.status();
        let mut page = page(&status, node.is_leader(), online, &metrics);
        page.one(
            "mqraft_server_voters_online",
            "Voters that are online, as this node sees it.",
            &[],
            voters_online(node, name, &status.voters),
        );
        services(&mut page, known.as_deref().ok());
        if let Ok(Ok(facts)) = facts {
            consumers(&mut page, &facts.consumers);
            verdict(&mut page, &judge(facts, known.as_deref().ok()));
        }
        let content_type = "text/plain; version=0.0.4; charset=utf-8";
        reply(StatusCode::OK, content_type, page.text)
    }
}

fn unavailable(why: &str) -> Reply {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

fn voters_online(node: &RaftNode, own: &str, voters: &[String]) -> u64 {
    let mut active = node.presence_manager().active_nodes();
    active.retain(|node| node.role != LEGACY_ROLE);
    let is_active = |voter: &str| active.iter().any(|node| node.name.as_str() == voter);
    let online = voters.iter().filter(|it| *it == own || is_active(it));
    online.count() as u64
}

fn page(status: &Status, is_leader: bool, online: usize, metrics: &Metrics) -> Page {
    let mut page = Page::default();
    page.one(
        "mqraft_build_info",
        "The program's version.",
        &[("version", env!("CARGO_PKG_VERSION"))],
        1,
    );
    let sizes = &metrics.sizes;
    for (name, help, value) in [
        (
            "mqraft_server_has_leader",
            "Whether this node knows a leader.",
            u64::from(status.leader.is_some()),
        ),
        (
            "mqraft_server_is_leader",
            "Whether this node is the only leader for certain (is_leader).",
            u64::from(is_leader),
        ),
        (
            "mqraft_server_is_learner",
            "Whether this node has no vote.",
            u64::from(status.role == Some(Role::Learner)),
        ),
        (
            "mqraft_server_has_problem",
            "Whether an operator has to look at something: see mqraft status.",
            u64::from(status.trouble.is_some()),
        ),
        (
            "mqraft_server_nodes_online",
            "Nodes that are online, as this node sees it.",
            online as u64,
        ),
        (
            "mqraft_server_voters",
            "Voters of the cluster.",
            status.voters.len() as u64,
        ),
        (
            "mqraft_raft_term",
            "The newest term that this node has taken part in.",
            status.term,
        ),
        (
            "mqraft_raft_last_index",
            "The last entry of this node's log.",
            status.last_index,
        ),
        (
            "mqraft_raft_commit_index",
            "The last entry that this node knows to be committed.",
            status.commit_index,
        ),
        (
            "mqraft_raft_applied_index",
            "The last entry that this node has applied.",
            status.applied_index,
        ),
        (
            "mqraft_state_revision",
            "The revision of this node's copy of the state.",
            sizes.revision,
        ),
        (
            "mqraft_state_size_bytes",
            "What the state takes of its limit.",
            sizes.state_bytes as u64,
        ),
        (
            "mqraft_state_size_limit_bytes",
            "How large the state may become.",
            sizes.max_state_bytes as u64,
        ),
        (
            "mqraft_state_watchers",
            "Watches that this node answers.",
            sizes.watches as u64,
        ),
        (
            "mqraft_state_leases",
            "Leases that have not ended.",
            sizes.leases as u64,
        ),
        (
            "mqraft_state_locks",
            "Locks and elections that are held.",
            sizes.locks as u64,
        ),
        (
            "mqraft_state_lock_waiters",
            "Places in the queues for locks and elections behind the first.",
            (sizes.lock_entries - sizes.locks) as u64,
        ),
    ] {
        page.one(name, help, &[], value);
    }
    page.head(
        "mqraft_server_leader_changes_seen_total",
        "Changes of leader that this node has seen.",
        "counter",
    );
    let changes = metrics.leader_changes;
    page.sample("mqraft_server_leader_changes_seen_total", &[], changes);
    page.histogram(
        "mqraft_disk_wal_fsync_duration_seconds",
        "Writes to the log on disk, with their sync.",
        &metrics.syncs,
    );
    page.histogram(
        "mqraft_server_commit_duration_seconds",
        "At the leader: from an entry's place in its log until a majority has it on disk.",
        &metrics.commits,
    );
    page.head(
        "mqraft_queue_length",
        "What waits for this node or its disk.",
        "gauge",
    );
    let requests = metrics.waiting_commands as u64;
    page.sample("mqraft_queue_length", &[("queue", "requests")], requests);
    let writes = metrics.waiting_writes;
    page.sample("mqraft_queue_length", &[("queue", "disk")], writes);
    brokers(&mut page, metrics);
    rejections(&mut page, &metrics.rejections);
    page
}

fn verdict(page: &mut Page, verdict: &ClusterVerdict) {
    let name = "mqraft_cluster_verdict";
    page.head(
        name,
        "1 for the verdict of `mqraft status`, as this node sees it.",
        "gauge",
    );
    for level in [ClusterLevel::Ok, ClusterLevel::Degraded, ClusterLevel::Down] {
        page.sample(
            name,
            &[("verdict", level.as_str())],
            u8::from(level == verdict.level),
        );
    }
    let name = "mqraft_cluster_survives_loss";
    page.head(
        name,
        "Whether the cluster and its services survive the loss of the machine.",
        "gauge",
    );
    if let Some(survival) = &verdict.survival {
        for (machines, survives) in [(&survival.may_fail, 1), (&survival.needed, 0)] {
            for machine in machines {
                page.sample(name, &[("machine", machine)], survives);
            }
        }
    }
}

fn consumers(page: &mut Page, consumers: &[ConsumerStatus]) {
    let mut series = |name, help, kind, value: fn(&ConsumerStatus) -> Option<f64>| {
        page.head(name, help, kind);
        for consumer in consumers {
            let labels = [
                ("name", &*consumer.name),
                ("node", consumer.node.as_deref().unwrap_or_default()),
            ];
            if let Some(value) = value(consumer) {
                page.sample(name, &labels, value);
            }
        }
    };
    series(
        "mqraft_consumer_ok",
        "Whether `mqraft status` finds no problem with the consumer.",
        "gauge",
        |it| Some(it.problem.is_none().into()),
    );
    series(
        "mqraft_consumer_handled_total",
        "Messages that the leader's process has handled.",
        "counter",
        |it| Some(it.handled as f64),
    );
    series(
        "mqraft_consumer_lost_total",
        "Messages that are known to be lost, under all leaders.",
        "counter",
        |it| Some(it.lost as f64),
    );
    series(
        "mqraft_consumer_dead_letters_total",
        "Messages that have become dead letters, under all leaders.",
        "counter",
        |it| Some(it.dead_letters as f64),
    );
    series(
        "mqraft_consumer_expired_total",
        "Messages that have expired while they waited in the consumer, under all leaders.",
        "counter",
        |it| Some(it.expired as f64),
    );
    series(
        "mqraft_consumer_wait_seconds",
        "The time for which the handler has been answering \"not now\".",
        "gauge",
        |it| Some(it.wait_ms.unwrap_or(0) as f64 / 1e3),
    );
    series(
        "mqraft_consumer_idle_seconds",
        "The time since the leader last finished a message.",
        "gauge",
        |it| Some(it.idle_ms? as f64 / 1e3),
    );
}

/// `known`: the services, if a majority has confirmed them.
fn services(page: &mut Page, known: Option<&[ServiceStatus]>) {
    page.one(
        "mqraft_services_known",
        "Whether a majority has confirmed the services. If not, their series are absent.",
        &[],
        u64::from(known.is_some()),
    );
    let services = known.unwrap_or_default();
    let name = "mqraft_service_up";
    page.head(name, "Whether the service is healthy or running.", "gauge");
    for service in services {
        let works = u8::from(service.state.works());
        page.sample(name, &[("name", &service.name)], works);
    }
    let name = "mqraft_service_ok";
    page.head(
        name,
        "Whether `mqraft status` finds no problem with the service.",
        "gauge",
    );
    for service in services {
        page.sample(name, &[("name", &service.name)], u8::from(service.is_ok()));
    }
    let name = "mqraft_service_state";
    page.head(name, "1, with the present state of the service.", "gauge");
    for service in services {
        let state = service.state.to_string();
        page.sample(name, &[("name", &service.name), ("state", &state)], 1);
    }
    let name = "mqraft_service_holder";
    page.head(name, "1, with the machine that has the service.", "gauge");
    for service in services {
        if let Some(machine) = &service.machine {
            page.sample(name, &[("name", &service.name), ("machine", machine)], 1);
        }
    }
    let name = "mqraft_service_standbys_ready";
    page.head(name, "Machines that can take the service over.", "gauge");
    for service in services {
        let standbys = service.standbys.iter();
        let ready = standbys.filter(|standby| standby.state == StandbyState::Ready);
        page.sample(name, &[("name", &service.name)], ready.count());
    }
    let name = "mqraft_service_files_stale";
    page.head(
        name,
        "Whether the copy of the service's directory is older than it may be.",
        "gauge",
    );
    for service in services {
        page.sample(
            name,
            &[("name", &service.name)],
            u8::from(service.files_fault.is_some()),
        );
    }
    let name = "mqraft_service_start_time_seconds";
    page.head(
        name,
        "When its program was last started, since 1970.",
        "gauge",
    );
    for service in services {
        if let Some(since) = service.since_ms.map(Duration::from_millis) {
            page.sample(name, &[("name", &service.name)], since.as_secs_f64());
        }
    }
}

fn brokers(page: &mut Page, metrics: &Metrics) {
    let name = "mqraft_broker_connected";
    page.head(name, "Whether there is a session with the broker.", "gauge");
    for broker in &metrics.brokers {
        page.sample(
            name,
            &[("broker", &broker.url)],
            u64::from(broker.connected),
        );
    }
    let name = "mqraft_broker_round_trip_seconds";
    let help = "How long the broker last took to answer.";
    page.head(name, help, "gauge");
    for broker in &metrics.brokers {
        if let Some(took) = broker.round_trip {
            page.sample(name, &[("broker", &broker.url)], took.as_secs_f64());
        }
    }
    let name = "mqraft_broker_queued_messages";
    page.head(
        name,
        "Messages that wait to be sent to the broker.",
        "gauge",
    );
    for broker in &metrics.brokers {
        page.sample(name, &[("broker", &broker.url)], broker.waiting_messages);
    }
}

fn rejections(page: &mut Page, rejections: &BTreeMap<String, u64>) {
    let name = "mqraft_messages_rejected_total";
    let help = "Messages that this node did not take, or could not send.";
    page.head(name, help, "counter");
    let mut causes: BTreeMap<&str, u64> = BTreeMap::new();
    for (text, count) in rejections {
        let cause = cause(text);
        let cause = match causes.contains_key(cause) || causes.len() < MAX_CAUSES {
            true => cause,
            false => "other",
        };
        *causes.entry(cause).or_default() += count;
    }
    for (cause, count) in causes {
        page.sample(name, &[("cause", cause)], count);
    }
}

/// The words before any figure or detail, which would make a time series for each.
fn cause(text: &str) -> &str {
    let end = text.find(|c: char| c.is_ascii_digit() || matches!(c, ':' | ',' | '{' | '('));
    text[..end.unwrap_or(text.len())].trim()
}

/// The text format of Prometheus, version 0.0.4.
#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn head(&mut self, name: &str, help: &str, kind: &str) {
        let _ = write!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn one(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: u64) {
        self.head(name, help, "gauge");
        self.sample(name, labels, value);
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(name);
        for (place, (label, text)) in labels.iter().enumerate() {
            let opening = if place == 0 { '{' } else { ',' };
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(self.text, "{opening}{label}=\"{text}\"");
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }

    fn histogram(&mut self, name: &str, help: &str, durations: &Durations) {
        self.head(name, help, "histogram");
        let bucket = format!("{name}_bucket");
        for (bound, count) in &durations.buckets {
            let bound = bound.as_secs_f64().to_string();
            self.sample(&bucket, &[("le", &bound)], count);
        }
        self.sample(&bucket, &[("le", "+Inf")], durations.count);
        self.sample(&format!("{name}_sum"), &[], durations.sum.as_secs_f64());
        self.sample(&format!("{name}_count"), &[], durations.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_causes_have_no_figures() {
        let mut page = Page::default();
        page.sample("a", &[("b", "c\"d\\e\nf"), ("g", "")], 1);
        assert_eq!(page.text, "a{b=\"c\\\"d\\\\e\\nf\",g=\"\"} 1\n");
        for (text, expected) in [
            ("forged or damaged", "forged or damaged"),
            ("frame version 7, this node reads 1 to 4", "frame version"),
            ("SecondLeader { term: Term(3) }", "SecondLeader"),
            ("not published: the queue is full", "not published"),
        ] {
            assert_eq!(cause(text), expected);
        }
    }
}
