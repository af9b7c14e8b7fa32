//! Gathers what the dashboard shows: from the node's own status, log and presence, from watches of the
//! state, and by asking the leader and the nodes now and then.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_over_mqtt::__private::{ServiceResources, Survey, watch};
use raft_over_mqtt::admin::{ClusterFacts, ClusterLevel, Members, Metrics, NodeStatus, Problem};
use raft_over_mqtt::kv::{KeyEvent, KeyRange, KeyValue, Kv};
use raft_over_mqtt::presence::{ActiveNode, AgreedMembers, AgreedNode, LEGACY_ROLE};
use raft_over_mqtt::service::ServiceStatus;
use raft_over_mqtt::{Error, RaftNode, Result, Status};
use serde_json::json;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use super::nodes::{Nodes, texts};
use super::queues::{PREFIXES, Queues};
use super::services::Services;
use super::timeline::{STOPPED, Timeline};
use super::{View, problems};
use crate::settings::ServerSettings;
use crate::source::{Source, judge};

/// Changes within this time are shown together.
const GAP: Duration = Duration::from_millis(50);
const GAP_PER_NODE: Duration = Duration::from_micros(100);

/// How often the leader is asked for the members, and how long it may take.
const ASK: Duration = Duration::from_secs(2);

/// How long nodes may take to say how they are.
const STATUS_WAIT: Duration = Duration::from_millis(500);

/// How long the first of them may take, as over a mobile network.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// How much longer is waited between two such questions for each node that answered.
const PER_NODE: Duration = Duration::from_millis(10);

/// How soon something that failed is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// How soon it is asked again whether other nodes can be asked.
const LATER: Duration = Duration::from_secs(30);

/// How long gathering goes on after the last page has closed: a page may be loaded anew.
const LINGER: Duration = Duration::from_secs(20);

/// How long a cluster may be without a leader before the page calls that a failure.
const ELECTION: Duration = Duration::from_secs(2);

/// How much news waits to be taken.
const NEWS: usize = 64;

enum News {
    Listed(&'static str, Vec<KeyValue>),
    Changed(Vec<KeyEvent>),
    Services(Vec<ServiceStatus>),
    Resources(BTreeMap<String, ServiceResources>),
    Agreed(Vec<AgreedNode>),
    AgreedChange(String, Option<AgreedNode>),
    Members(Option<Members>),
    Statuses(Vec<NodeStatus>, bool),
    /// The facts for the verdict. They precede a client's statuses.
    Facts(Box<ClusterFacts>),
    Metrics(Box<Metrics>),
    /// The node's own status or log has changed.
    Node,
}

pub(super) struct Gatherer {
    source: Source,
    cluster: String,
    doctor: String,
    timeline: Timeline,
    /// The last line of the node's log that the timeline has.
    line: u64,
    nodes: Nodes,
    /// `None` until the nodes have been asked.
    facts: Option<Box<ClusterFacts>>,
    queues: Queues,
    services: Services,
    /// Whether the leader answered when it was last asked. Watches are silent without one.
    has_answer: bool,
    /// Whether it has been asked since the page was opened.
    has_asked_leader: bool,
    metrics: Option<Box<Metrics>>,
    term: u64,
    /// Since when the leader that was seen last is gone.
    leaderless_since: Option<Instant>,
    /// Whether a client has had its first statuses.
    has_statuses: bool,
}

impl Gatherer {
    pub(super) fn new(source: Source, settings: &ServerSettings) -> Gatherer {
        Gatherer {
            nodes: Nodes {
                own: source.name(),
                is_connected: true,
                ..Nodes::default()
            },
            timeline: Timeline::of(source.name()),
            source,
            cluster: settings.cluster.clone(),
            doctor: settings.doctor.clone(),
            line: 0,
            facts: None,
            queues: Queues::default(),
            services: Services::default(),
            has_answer: false,
            has_asked_leader: false,
            metrics: None,
            term: 0,
            leaderless_since: None,
            has_statuses: false,
        }
    }

    /// Gathers while a page is open; what only a client sees, always.
    pub(super) async fn run(mut self, newest: Arc<watch::Sender<Arc<View>>>, looked: Arc<Notify>) {
        let always = matches!(self.source, Source::Client(_));
        loop {
            while newest.receiver_count() == 0 && !always {
                tokio::select! {
                    () = looked.notified() => {}
                    never = self.remember_services() => match never {},
                }
            }
            (self.has_answer, self.services.is_current) = (false, false);
            // They are of the time when a page was last open.
            (self.nodes.members, self.nodes.leader, self.metrics) = (None, None, None);
            self.nodes.statuses.clear();
            (self.facts, self.has_asked_leader) = (None, false);
            let (sender, mut news) = mpsc::channel(NEWS);
            let mut feeds = self.feeds(&sender);
            let mut seen_at = Instant::now();
            while let Some(first) = news.recv().await {
                self.take(first);
                let nodes = u32::try_from(self.nodes.agreed.len()).unwrap_or(u32::MAX);
                tokio::time::sleep(GAP + GAP_PER_NODE.saturating_mul(nodes)).await;
                while let Ok(more) = news.try_recv() {
                    self.take(more);
                }
                if self.has_statuses || !always {
                    newest.send_replace(Arc::new(self.view()));
                }
                if always || newest.receiver_count() > 0 {
                    seen_at = Instant::now();
                } else if seen_at.elapsed() > LINGER {
                    break;
                }
            }
            feeds.shutdown().await;
            newest.send_replace(Arc::default());
        }
    }

    /// Follows the services while no page is open, so that one that is opened during an outage can name them. A node's
    /// watches cost no messages; a witness has none.
    async fn remember_services(&mut self) -> ! {
        if let Source::Node { node, .. } = self.source.clone() {
            let (sender, mut news) = mpsc::channel(NEWS);
            let kv = self.source.cluster().kv();
            let take = async {
                while let Some(next) = news.recv().await
                    && !node.status().witness
                {
                    self.take(next);
                }
            };
            tokio::select! {
                () = again(|| service_feed(kv.clone(), sender.clone())) => {}
                () = take => {}
            }
        }
        std::future::pending().await
    }

    fn feeds(&self, news: &mpsc::Sender<News>) -> JoinSet<()> {
        let mut feeds = JoinSet::new();
        let kv = self.source.cluster().kv();
        for prefix in PREFIXES {
            let (kv, news) = (kv.clone(), news.clone());
            feeds.spawn(again(move || queue_feed(kv.clone(), prefix, news.clone())));
        }
        let (state, sender) = (kv.clone(), news.clone());
        feeds.spawn(again(move || service_feed(state.clone(), sender.clone())));
        let (state, sender) = (kv.clone(), news.clone());
        feeds.spawn(again(move || resources_feed(state.clone(), sender.clone())));
        match &self.source {
            Source::Node { node, .. } => {
                feeds.spawn(node_feed(node.clone(), news.clone()));
                feeds.spawn(facts_feed(node.clone(), news.clone()));
                feeds.spawn(metrics_feed(node.clone(), news.clone()));
            }
            Source::Client(_) => {
                let (kv, news) = (kv.clone(), news.clone());
                feeds.spawn(again(move || agreed_feed(kv.clone(), news.clone())));
            }
        }
        feeds.spawn(members_feed(kv.with_timeout_or_longer(ASK), news.clone()));
        let (source, news) = (self.source.clone(), news.clone());
        feeds.spawn(again(move || status_feed(source.clone(), news.clone())));
        feeds
    }

    fn take(&mut self, news: News) {
        match news {
            News::Listed(prefix, pairs) => self.queues.on_listed(prefix, pairs),
            News::Changed(events) => events
                .into_iter()
                .for_each(|event| self.queues.on_change(event)),
            News::Services(list) => (self.services.list, self.services.is_current) = (list, true),
            News::Resources(resources) => self.services.resources = resources,
            News::Agreed(nodes) => {
                let named = nodes.into_iter().map(|node| (node.name.to_string(), node));
                self.nodes.agreed = named.collect();
            }
            News::AgreedChange(name, node) => match node {
                Some(node) => drop(self.nodes.agreed.insert(name, node)),
                None => drop(self.nodes.agreed.remove(&name)),
            },
            News::Members(members) => {
                (self.has_answer, self.has_asked_leader) = (members.is_some(), true);
                self.nodes.members = members;
            }
            News::Statuses(statuses, is_connected) => self.on_statuses(statuses, is_connected),
            News::Facts(facts) => {
                if self.nodes.own.is_none() {
                    self.nodes.stopped.clone_from(&facts.stopped);
                }
                self.facts = Some(facts);
            }
            News::Metrics(metrics) => self.metrics = Some(metrics),
            News::Node => {}
        }
    }

    fn on_statuses(&mut self, statuses: Vec<NodeStatus>, is_connected: bool) {
        let named = statuses
            .into_iter()
            .map(|status| (status.node.clone(), status));
        let before = std::mem::replace(&mut self.nodes.statuses, named.collect());
        if self.nodes.own.is_some() {
            return;
        }
        self.has_statuses = true;
        self.on_broker(is_connected);
        if !is_connected {
            return;
        }
        let statuses = &self.nodes.statuses;
        if let Some(furthest) = statuses.values().max_by_key(|status| status.applied_index) {
            self.nodes.voters = furthest.voters.iter().cloned().collect();
        }
        for voter in &self.nodes.voters {
            let is_online = statuses.contains_key(voter);
            if !before.is_empty() && before.contains_key(voter) != is_online {
                self.timeline
                    .on_voter(voter, is_online, self.nodes.stopped.contains(voter));
            }
        }
        let named = statuses
            .values()
            .filter_map(|status| Some((status.term, status.leader.clone()?)));
        match named.max_by_key(|(term, _)| *term) {
            Some((term, leader)) => {
                if (self.term, self.nodes.leader.as_ref()) != (term, Some(&leader)) {
                    self.timeline.on_leader(&leader, term);
                }
                self.term = term;
                self.set_leader(Some(leader));
            }
            None => {
                self.set_leader(None);
                if self
                    .leaderless_since
                    .take_if(|since| since.elapsed() >= ELECTION)
                    .is_some()
                {
                    self.timeline.on_no_leader();
                }
            }
        }
    }

    fn set_leader(&mut self, leader: Option<String>) {
        match (&self.nodes.leader, &leader) {
            (_, Some(_)) => self.leaderless_since = None,
            (Some(_), None) => self.leaderless_since = Some(Instant::now()),
            (None, None) => {}
        }
        self.nodes.leader = leader;
    }

    /// Notes whether a client has a broker. Without one, what the nodes last said is no longer known to hold.
    fn on_broker(&mut self, is_connected: bool) {
        if std::mem::replace(&mut self.nodes.is_connected, is_connected) != is_connected {
            self.timeline.on_broker(is_connected);
        }
        if !is_connected {
            self.nodes.leader = None;
            self.nodes.statuses.clear();
        }
    }

    /// Reads this node's status, log and presence.
    fn look_at(&mut self, node: &RaftNode) -> Status {
        for line in node.log_lines(self.line) {
            self.line = line.number;
            if let ("voter", Some(voter)) = (line.kind.as_str(), &line.peer) {
                match line.reason.as_deref() == Some(STOPPED) {
                    true => self.nodes.stopped.insert(voter.clone()),
                    false => self.nodes.stopped.remove(voter),
                };
            }
            self.timeline.on_line(line);
        }
        let status = node.status();
        let presence = node.presence_manager();
        self.nodes.active = presence.active_nodes();
        let is_ours = |node: &&ActiveNode| node.role != LEGACY_ROLE;
        let seen = self.nodes.active.iter().filter(is_ours);
        self.nodes.seen = seen.map(|node| node.name.to_string()).collect();
        let agreed = presence.agreed();
        let named = agreed
            .nodes
            .iter()
            .map(|node| (node.name.to_string(), node.clone()));
        self.nodes.agreed = named.collect();
        self.nodes.voters = status.voters.iter().cloned().collect();
        self.set_leader(status.leader.clone().filter(|_| status.connected));
        self.term = status.term;
        self.nodes.is_connected = status.connected;
        status
    }

    fn view(&mut self) -> View {
        let (own, name, is_leader) = match self.source.clone() {
            Source::Node { node, name, .. } => {
                (Some(self.look_at(&node)), Some(name), node.is_leader())
            }
            Source::Client(client) => {
                if !client.is_connected() {
                    self.on_broker(false);
                }
                (None, None, false)
            }
        };
        let (nodes, leader) = (&self.nodes, self.nodes.leader.as_ref());
        // A witness has no copy of the state.
        let is_witness = own.as_ref().is_some_and(|own| own.witness);
        let metrics = self.metrics.as_ref().filter(|_| !is_witness);
        let sizes = metrics.map(|metrics| metrics.sizes);
        let has_services = leader.is_some() && self.has_answer && self.services.is_current;
        let mut facts = self.facts.as_deref().cloned().unwrap_or_default();
        facts.leader = leader.cloned();
        facts.stopped.clone_from(&nodes.stopped);
        facts.is_electing = self
            .leaderless_since
            .is_some_and(|at| at.elapsed() < ELECTION);
        if !nodes.is_connected && (own.is_none() || facts.cut_off.is_none()) {
            let remedy = "check that it runs; the doctor says what is wrong, given the login and the cluster key of this process";
            facts.cut_off = Some(Problem::new("no broker is reachable from here", remedy));
        }
        let verdict = judge(facts, has_services.then_some(&self.services.list));
        let is_known = has_services && verdict.level != ClusterLevel::Down;
        // A page that was just opened has no verdict until the first answers have come.
        let awaits_services =
            !self.has_asked_leader || self.has_answer && !self.services.is_current;
        let is_loading = self.facts.is_none() || leader.is_some() && awaits_services;
        let doctor = (!nodes.is_connected).then_some(&*self.doctor);
        let (level, text, problems) = match is_loading && nodes.is_connected {
            true => ("unknown", "asking the nodes", json!([])),
            false => (
                verdict.level.as_str(),
                &*verdict.reason,
                problems::json(&verdict, doctor),
            ),
        };
        let survival = verdict.survival.as_ref().filter(|_| level != "unknown");
        let rows = nodes.rows();
        let online = rows.values().filter(|row| row["online"] == true).count();
        let revisions = nodes.statuses.values().map(|status| status.revision);
        let revisions = revisions.filter(|revision| *revision > 0);
        let leads = |status: &NodeStatus| status.is_leader && Some(&status.node) == leader;
        // Where the leader is another node, only that knows.
        let is_exclusive = match name.as_ref() == leader {
            true => Some(is_leader),
            false if nodes.statuses.is_empty() => None,
            false => Some(nodes.statuses.values().any(leads)),
        };
        let brokers = own.iter().flat_map(|status| &status.brokers);
        let brokers =
            brokers.map(|broker| json!({ "url": broker.url, "connected": broker.connected }));
        let cluster = json!({
            "name": self.cluster,
            "node": name,
            "leader": leader,
            "term": self.term,
            "since": self.timeline.led_since(),
            "exclusive": is_exclusive,
            "level": level,
            "text": text,
            "survives": survival.map(ToString::to_string),
            "consumers": self.facts.as_ref().filter(|_| is_known).map(|it| &it.consumers),
            "connected": nodes.is_connected,
            "online": nodes.is_connected.then_some(online),
            "brokers": brokers.collect::<Vec<_>>(),
            "revision": sizes.map(|sizes| sizes.revision).or_else(|| revisions.max()),
            "bytes": sizes.map(|sizes| sizes.state_bytes),
            "limit": sizes.map(|sizes| sizes.max_state_bytes),
        });
        let parts = [
            ("cluster", cluster),
            ("problems", problems),
            ("timeline", self.timeline.json()),
            ("queues", self.queues.json()),
            ("services", self.services.json()),
            ("known", is_known.into()),
        ];
        let text = |(name, part): (_, serde_json::Value)| (name, part.to_string().into());
        View {
            parts: parts.into_iter().map(text).collect(),
            nodes: texts(rows),
        }
    }
}

/// Does something over and over: what ends for want of an answer is begun anew.
async fn again<F: Future<Output = Result<()>>>(feed: impl Fn() -> F) {
    while !matches!(feed().await, Err(Error::Closed)) {
        tokio::time::sleep(RETRY).await;
    }
}

async fn say(news: &mpsc::Sender<News>, what: News) -> Result<()> {
    news.send(what).await.map_err(|_| Error::Closed)
}

async fn queue_feed(kv: Kv, prefix: &'static str, news: mpsc::Sender<News>) -> Result<()> {
    let range = KeyRange::Prefix(prefix.into());
    let (pairs, mut changes) = kv.list_and_watch(range).await?;
    say(&news, News::Listed(prefix, pairs)).await?;
    loop {
        say(&news, News::Changed(changes.next_batch().await?)).await?;
    }
}

async fn service_feed(kv: Kv, news: mpsc::Sender<News>) -> Result<()> {
    let mut services = kv.watch_services().await?;
    loop {
        say(&news, News::Services(services.list())).await?;
        services.changed().await?;
    }
}

async fn resources_feed(kv: Kv, news: mpsc::Sender<News>) -> Result<()> {
    loop {
        say(&news, News::Resources(kv.service_resources().await?)).await?;
        tokio::time::sleep(ASK).await;
    }
}

async fn agreed_feed(kv: Kv, news: mpsc::Sender<News>) -> Result<()> {
    let (agreed, mut changes) = AgreedMembers::watch(&kv).await?;
    say(&news, News::Agreed(agreed.nodes)).await?;
    loop {
        let change = changes.next().await?;
        say(
            &news,
            News::AgreedChange(change.name.to_string(), change.node),
        )
        .await?;
    }
}

async fn members_feed(kv: Kv, news: mpsc::Sender<News>) {
    while say(&news, News::Members(kv.members().await.ok()))
        .await
        .is_ok()
    {
        tokio::time::sleep(ASK).await;
    }
}

async fn node_feed(node: RaftNode, news: mpsc::Sender<News>) {
    let (mut status, mut log) = (node.watch_status(), node.watch_log());
    while say(&news, News::Node).await.is_ok() {
        tokio::select! {
            Ok(()) = status.changed() => {}
            Ok(()) = log.changed() => {}
            else => return,
        }
    }
}

async fn metrics_feed(node: RaftNode, news: mpsc::Sender<News>) {
    while let Ok(metrics) = node.metrics().await {
        if say(&news, News::Metrics(Box::new(metrics))).await.is_err() {
            return;
        }
        tokio::time::sleep(ASK).await;
    }
}

/// Has this process's node poll the others: now and then, and after each line of its log.
async fn facts_feed(node: RaftNode, news: mpsc::Sender<News>) {
    let mut log = node.watch_log();
    while let Ok(facts) = node.cluster_facts().await {
        if say(&news, News::Facts(Box::new(facts))).await.is_err() {
            return;
        }
        if let Ok(Err(_)) = tokio::time::timeout(ASK, log.changed()).await {
            return;
        }
    }
}

/// Asks all nodes how they are: at once when another leads, and else the more rarely the more there are.
async fn status_feed(source: Source, news: mpsc::Sender<News>) -> Result<()> {
    let Some(client) = source.client().await? else {
        tokio::time::sleep(LATER).await;
        return Ok(());
    };
    let mut surveyed: Option<(BTreeSet<String>, bool, Instant, Survey)> = None;
    loop {
        if !source.allows_sessions().await {
            say(&news, News::Statuses(Vec::new(), false)).await?;
            client.close().await;
            tokio::time::sleep(LATER).await;
            return Ok(());
        }
        if let Some(keys) = source.keys() {
            client.set_keys(keys).await?;
        }
        let statuses = client.statuses_after_first(FIRST_WAIT, STATUS_WAIT).await?;
        let nodes = u32::try_from(statuses.len()).unwrap_or(u32::MAX);
        let connected = client.is_connected();
        if connected && matches!(source, Source::Client(_)) {
            let mut facts = client.cluster_facts(&statuses);
            client.await_paths(&mut facts).await?;
            let (missing, is_silent) = (facts.missing_nodes(), statuses.is_empty());
            surveyed.take_if(|(were_missing, was_silent, at, _)| {
                (&*were_missing, *was_silent) != (&missing, is_silent) || at.elapsed() > LATER
            });
            // Only the statuses on the broker tell a node that has failed from one that was stopped or has another key.
            if surveyed.is_none() && (is_silent || !missing.is_empty()) {
                surveyed = Some((missing, is_silent, Instant::now(), client.survey().await));
            }
            if let Some((.., survey)) = &surveyed {
                (facts.other_key, facts.stopped) = (survey.with_other_key(), survey.stopped());
                let cause = survey.cause().unwrap_or_default();
                facts.cut_off = is_silent.then(|| Problem::new("no node answers", cause));
            }
            say(&news, News::Facts(Box::new(facts))).await?;
        }
        say(&news, News::Statuses(statuses, connected)).await?;
        client
            .leader_changed(ASK + PER_NODE.saturating_mul(nodes))
            .await?;
    }
}
