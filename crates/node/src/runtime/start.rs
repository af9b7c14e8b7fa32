//! How a node starts: what it was told is checked, its data directory opened, its brokers connected, and
//! the tasks spawned that run it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mqtt::rt;
use raft::NodeKey;
use replica::{
    Bequest, Config, KeyRing, LinkSession, Metric, Name, Plan, Replica, SessionPlan, Storage, Tags,
    Tiebreaker, Topics,
};
use store::{RealDisk, Store, StoreOptions};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::boxed::{Boxed, boxed, unblock};
use crate::brokers::client_id::ClientId;
use crate::brokers::connection::Mqtt;
use crate::brokers::links::Links;
use crate::brokers::setup::{self, checked, node_subscriptions, random};
use crate::clock;
use crate::direct::paths::{Owner, Prepared};
use crate::direct::setting::Setting;
use crate::error::{Error, Result};
use crate::fence_command::Fence;
use crate::files::abandoned::remove_abandoned;
use crate::files::archive::{is_unused_data_dir, unreadable};
use crate::files::default_dir::{self, DefaultDir};
use crate::files::set_aside;
use crate::files::side_files::SideFile;
use crate::kv::command::Command;
use crate::kv::{Asks, Kv};
use crate::legacy::Legacy;
use crate::log::{ClusterLog, Hook, Log};
use crate::messaging::{Endpoint, Messaging};
use crate::node::RaftNode;
use crate::node::builder::NodeBuilder;
use crate::node::extension::{Broker, NodeContext};
use crate::node::handle::Configured;
use crate::node::shared::{Changed, Shared};
use crate::runtime::broker_sessions::BrokerSessions;
use crate::runtime::driver::{Driver, DriverState, End, SharedPlan};
use crate::runtime::inspection::{find_several_brokers, leader_record, remove_abandoned_topics};
use crate::runtime::integrations::Integrations;
use crate::runtime::resume_file::ResumeFile;
use crate::runtime::timing::Timing;
use crate::runtime::writer::{Writer, Written};
use crate::runtime::{idle_runtime, volatile_dir};
use crate::terms::in_own_terms;

/// How many commands may wait for the node before callers wait too.
const COMMANDS: usize = 4_096;

/// How much of a program's name a node announces.
const MAX_PROGRAM: usize = 200;

/// The numbers that [`NodeBuilder::expect_voters`] takes.
const EXPECTABLE: std::ops::RangeInclusive<u32> = 1..=9;

/// A node's settings, checked.
struct Checked {
    names: Names,
    topics: Topics,
    plan: Plan,
    timing: Timing,
    tiebreaker: Option<Tiebreaker>,
    metric: Metric,
    tags: Tags,
    ring: KeyRing,
    direct: Option<Setting>,
    integrations: Integrations,
    data_dir: PathBuf,
}

struct Names {
    id: Name,
    cluster: Name,
    voters: Vec<Name>,
}

/// The node as its data directory left it, and what writes there.
struct Opened {
    key: NodeKey,
    replica: Replica,
    writer: Writer,
    written: mpsc::UnboundedReceiver<Written>,
    resume_file: Option<ResumeFile>,
    /// The warning about a volatile directory, if it is to wait for the first key.
    volatile: Option<String>,
}

/// The sessions with the brokers.
struct Connected {
    links: Links,
    /// The brokers' addresses, and the text of them that the data directory holds.
    addresses: (mqtt::AddressCache, String),
    plan: SharedPlan,
    /// The options of further sessions with the same brokers.
    brokers: Vec<mqtt::Options>,
    client_id: Option<ClientId>,
    drawn_ids: SessionPlan,
}

/// A node that is about to run.
struct Begun {
    checked: Checked,
    opened: Opened,
    connected: Connected,
    direct: Option<Prepared>,
}

/// The handles that outlive a node when another one takes its place in the process.
struct Handles {
    commands: mpsc::Receiver<Command>,
    kv: Kv,
    shared: Arc<Shared>,
    log: Log,
}

/// # Starting the node
impl NodeBuilder {
    /// Opens the data directory, and starts the node on the current tokio runtime.
    ///
    /// This does not wait for the broker. The node connects in the background, and keeps retrying. It works only while
    /// the runtime is running, so use [`start_blocking`](Self::start_blocking) in a program that is otherwise
    /// synchronous.
    ///
    /// There is one exception. If a default data directory holds keys for another broker address, the node asks the broker
    /// whether they belong to its cluster, and waits up to 10 s for the answer.
    ///
    /// # Errors
    /// Fails if a setting is invalid, or if the data directory cannot be opened. [`RaftNode::stopped`] reports later
    /// failures.
    pub async fn start(self) -> Result<RaftNode> {
        self.starting().await
    }

    fn starting(mut self) -> Boxed<'static, Result<RaftNode>> {
        Box::pin(async move {
            let log = Log {
                node: self.id.as_str().into(),
                hook: Hook::new(self.log_function.take()),
                history: Arc::default(),
                stderr: Arc::default(),
            };
            let shared = Shared::new(self.stall_timeout, &log);
            log.stderr.set_on(self.stderr_warnings);
            if self.data_dir.is_none() && self.has_default_data_dir {
                self.default_dir = Some(self.choose_default_dir(&log).await?);
            }
            let begun = self.begin(Changed::default(), None, &log).await?;
            let dir = &begun.checked.data_dir;
            let history = SideFile::Work.read(dir).await.unwrap_or_default();
            shared
                .work()
                .restore(dir.join(SideFile::Work.name()), &history);
            Ok(self.spawn(begun, shared, log))
        })
    }

    async fn choose_default_dir(&self, log: &Log) -> Result<DefaultDir> {
        let topics = Topics::new(&self.prefix, &self.names()?.cluster)?;
        // A broker that the node may not use is not asked either.
        self.checked_ring()?;
        // The node has no session yet that this one could end.
        let endpoint = Endpoint::new(self.mqtt.clone(), log.clone(), Some(false));
        let leader = leader_record(&endpoint, &topics);
        self.locate_default_dir()?.choose(leader).await
    }

    fn locate_default_dir(&self) -> Result<DefaultDir> {
        let root = format!("{}/{}", self.prefix, self.cluster);
        DefaultDir::locate(&self.mqtt, &root, &self.id)
    }

    /// `former` is the node id and the bequest of the node that this one replaces in the process.
    async fn begin(
        &self,
        changed: Changed,
        former: Option<(NodeKey, Bequest)>,
        log: &Log,
    ) -> Result<Begun> {
        let (former, bequest) = former.unzip();
        let mut checked = self.check()?;
        checked.metric = changed.metric.unwrap_or(checked.metric);
        checked.tags = changed.tags.unwrap_or(checked.tags);
        checked.ring = changed.ring.unwrap_or(checked.ring);
        if let Some(voter) = duplicate(&checked.names.voters) {
            log.error(&format!("{voter} stands twice in the list of voters and counts once: is another one missing?"));
        }
        let opened = self.open(&checked, bequest, log).await?;
        let direct = prepare_direct(&checked, &opened, former).await?;
        let mut others = checked.integrations.subscriptions();
        if checked.plan.is_auto() {
            // Whether a cluster that is stopped may come back.
            others.push((checked.topics.leader(), mqtt::Qos::AtMostOnce));
        }
        let stored = SideFile::Brokers
            .read(&checked.data_dir)
            .await
            .unwrap_or_default();
        let cache = mqtt::AddressCache::from_text(&String::from_utf8_lossy(&stored));
        let connected = connect(
            checked.timing.mqtt.clone().without_nodes(),
            cache,
            opened.replica.session_plan(),
            others,
        )?;
        if !checked.plan.is_auto() {
            // For the fencing tokens of before. A broker that refuses this subscription does no harm.
            connected.links.subscribe(&checked.topics.leader());
        }
        Ok(Begun {
            checked,
            opened,
            connected,
            direct,
        })
    }

    /// Checks the settings without connecting, and without changing the data directory.
    ///
    /// # Errors
    /// Fails if a setting is invalid, or if a voter is listed twice.
    pub fn verify(&self) -> Result<()> {
        let checked = self.check()?;
        match duplicate(&checked.names.voters) {
            Some(voter) => Err(Error::Voters(format!(
                "{voter} stands twice in the list of voters: name each voter once"
            ))),
            None => Ok(()),
        }
    }

    fn check(&self) -> Result<Checked> {
        let names = self.names()?;
        let mut checked = Checked {
            plan: self.plan(&names)?,
            timing: Timing::of(self)?,
            tiebreaker: self.checked_tiebreaker()?,
            metric: self
                .metric
                .map(Metric::new)
                .transpose()?
                .unwrap_or_default(),
            tags: Tags::new(self.tags.iter().cloned())?,
            ring: self.checked_ring()?,
            direct: None,
            integrations: self.integrations(&names)?,
            topics: Topics::new(&self.prefix, &names.cluster)?,
            data_dir: self.checked_data_dir()?,
            names,
        };
        let (listen, mqtt) = (self.direct.as_deref(), &checked.timing.mqtt);
        checked.direct = Setting::check(listen, self.list_addresses, mqtt, &checked.ring)?;
        // An operator must reach a node of a pair while the broker is away.
        if checked.direct.is_none() && checked.tiebreaker.is_some() && !self.witness {
            checked.direct = Setting::for_local_clients(mqtt, &checked.ring);
        }
        self.check_without_broker()?;
        // A cluster that is there already works on its broker, whatever its names, and has its voters.
        let Names { id, voters, .. } = &checked.names;
        let forms = self.auto || self.expect_voters.is_some() || !voters.is_empty();
        if forms && is_unused_data_dir(&checked.data_dir) {
            checked.topics.check_length(voters.iter().chain([id]))?;
        }
        Ok(checked)
    }

    fn checked_data_dir(&self) -> Result<PathBuf> {
        match (&self.data_dir, &self.default_dir) {
            (Some(dir), _) => Ok(dir.clone()),
            (None, Some(dir)) => Ok(dir.path.clone()),
            (None, None) if self.has_default_data_dir => Ok(self.locate_default_dir()?.path),
            (None, None) => Err(Error::Missing(
                "a node needs a data directory: what it promises must outlive the process",
            )),
        }
    }

    /// The URLs of the brokers, without those of nodes.
    fn broker_urls(&self) -> Vec<String> {
        self.mqtt.clone().without_nodes().urls()
    }

    /// Refuses what a node with direct paths alone cannot do.
    fn check_without_broker(&self) -> Result<()> {
        let needs = [
            (
                self.tiebreaker.as_deref() == Some("broker"),
                "--tiebreaker broker",
            ),
            (self.legacy.is_some(), "--legacy-prefix"),
        ];
        let own = needs
            .into_iter()
            .find_map(|(is_set, flag)| is_set.then_some(flag));
        match own.or_else(|| self.extensions.iter().find_map(|it| it.needs_broker())) {
            Some(flag) if self.broker_urls().is_empty() => Err(Error::Direct(format!(
                "{flag} needs an MQTT broker, and only direct:// addresses are given: add a broker, or leave it out"
            ))),
            _ => Ok(()),
        }
    }

    async fn open(&self, checked: &Checked, bequest: Option<Bequest>, log: &Log) -> Result<Opened> {
        let names = &checked.names;
        let (store, recovered, was_interrupted) =
            open_store(checked.data_dir.clone(), names, self.data_dir.is_none()).await?;
        if was_interrupted {
            let line = "the last run ended without a shutdown: the process was killed, it crashed, or power failed";
            // Ctrl-C is the usual end of a program of `elect`.
            if self.mode.is_elect() {
                log.info(line)
            } else {
                log.warn(line)
            }
        }
        let identity = recovered.identity;
        if let Some(cut) = &recovered.cut {
            log.warn(&format!(
                "a write that a power cut had left unfinished was cut off: {cut:?}"
            ));
        }
        let storage = self.storage.unwrap_or_else(|| {
            match self.mode.is_elect() && volatile_dir::is_memory(&checked.data_dir) {
                true => Storage::Memory,
                false => Storage::Disk,
            }
        });
        let may_vote = checked.plan != Plan::Voters(Vec::new());
        let mut volatile = (may_vote && storage != Storage::Ephemeral && !rt::is_simulated())
            .then(|| volatile_dir::warning(&checked.data_dir))
            .flatten()
            .as_deref()
            .map(in_own_terms);
        if let Some(warning) = volatile.take_if(|_| !self.mode.is_elect()) {
            log.warn(&warning);
        }
        let lease_ms = u32::try_from(self.election_timeout.as_millis()).unwrap_or(u32::MAX);
        let (id, cluster, voters) = (&names.id, &names.cluster, &names.voters);
        let resume_file = (self.mode.is_elect())
            .then(|| ResumeFile::open(&checked.data_dir, identity.key))
            .flatten();
        let resumption = resume_file.as_ref().map(ResumeFile::stored);
        let resumption = resumption.unwrap_or_default();
        let config = Config {
            prefix: self.prefix.clone(),
            metric: checked.metric,
            tags: checked.tags.clone(),
            settings: raft::Settings {
                lease_ms,
                ..raft::Settings::default()
            },
            fixes_lease: !self.follows_link,
            has_leader_work: self.has_leader_work,
            raft: checked.timing.raft,
            failover: checked.timing.followed,
            tiebreaker: checked.tiebreaker,
            ring: checked.ring.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            plan: checked.plan.clone(),
            mode: self.mode,
            replicas: self.checked_replicas()?,
            has_single_broker: self.has_single_broker,
            program: (self.program.as_ref())
                .filter(|_| self.mode.is_elect())
                .map(|it| status::short_line(it, MAX_PROGRAM)),
            // The driver decides how long to wait.
            relinquish_timeout: Duration::from_hours(365 * 24),
            storage,
            scales_down: self.has_leader_work,
            hand_over: self.hand_over,
            follows_clear_changes: self.follows_clear_changes,
            autopilot: self.autopilot,
            witness: self.witness,
            brokers: self.broker_urls(),
            has_broker: !self.broker_urls().is_empty(),
            take_over_after: self.take_over_after,
            pair_notes: SideFile::Pair.read(&checked.data_dir).await,
            boot: super::system_state::boot(),
            machine: super::system_state::machine(),
            has_local_clients: checked.direct.as_ref().is_some_and(|it| it.is_local_only),
            bequest: match bequest {
                Some(bequest) => bequest,
                None if storage.is_ephemeral() => Bequest::default().resuming(resumption),
                None => Bequest::of_machine(self.keys_on_machine().await).resuming(resumption),
            },
            services: status::RECORDS,
            ..Config::new(id.clone(), identity.key, cluster.clone(), voters.clone())
        };
        let formation = identity.formation.as_deref();
        let seed = random()?;
        let replica = Replica::new(config, formation, recovered.durable, seed, clock::now())
            .map_err(Error::of_start)?;
        let (reports, written) = mpsc::unbounded_channel();
        let writer = Writer::start(store, &checked.data_dir, reports).map_err(|source| {
            Error::Open(store::OpenError::Unreadable {
                file: "the disk thread".to_owned(),
                operation: "start",
                source,
            })
        })?;
        Ok(Opened {
            key: identity.key,
            replica,
            writer,
            written,
            resume_file,
            volatile,
        })
    }

    /// The keys that a node with the default data directory finds under other names.
    async fn keys_on_machine(&self) -> Option<replica::KeysOnDisk> {
        let own = self.default_dir.clone()?;
        unblock(move || own.keys_beside()).await.ok()?
    }

    /// Leaves the node to its task.
    fn spawn(mut self, begun: Begun, shared: Arc<Shared>, log: Log) -> RaftNode {
        let (commands, command_queue) = mpsc::channel(COMMANDS);
        let (outcome, stopped) = watch::channel(None);
        shared.work().stall_timeout = self.stall_timeout;
        shared.on_keys(begun.checked.ring.clone());
        if self.data_dir.is_none() {
            let dir = self.data_dir.insert(begun.checked.data_dir.clone());
            log.info(&format!("the data directory is {}", dir.display()));
            let folder = dir.parent().map(PathBuf::from);
            drop(unblock(move || folder.as_deref().map(remove_abandoned)));
        }
        if let Some(chosen) = begun.checked.timing.chosen() {
            log.info(&chosen);
        }
        if let Some(failover) = begun.checked.timing.mqtt.failover {
            shared.failover.get_or_init(|| failover);
        }
        idle_runtime::watch(&log);
        let handles = Handles {
            commands: command_queue,
            kv: Kv::new(Asks::OwnNode(commands.downgrade()), self.request_timeout)
                .with_commit_time(&shared.commit_time)
                .with_renewals(&shared.renewals),
            shared: Arc::clone(&shared),
            log: log.clone(),
        };
        let mut mqtt = begun.checked.timing.mqtt.clone();
        for options in &mut mqtt.brokers {
            options.address_cache = begun.connected.addresses.0.clone();
        }
        let messaging = Messaging::of_node(
            Endpoint::new(mqtt, log.clone(), self.one_session.then_some(true)),
            Some(shared.address()),
        );
        let configured = Configured {
            messaging: messaging.clone(),
            data_dir: begun.checked.data_dir.clone(),
            has_replicas: self.replicas.is_some(),
            stall_timeout: self.stall_timeout,
            topic_root: begun.checked.topics.root().to_owned(),
            log: log.clone(),
            metric: Mutex::new(begun.checked.metric),
            election_timeout: begun.checked.timing.raft.election_timeout,
            heartbeat_interval: begun.checked.timing.raft.heartbeat_interval,
        };
        let node = RaftNode::new(commands, shared, configured, stopped, self.request_timeout);
        rt::spawn(boxed(async move {
            let shared = Arc::clone(&handles.shared);
            let inspections = self.inspect_broker(&begun, &messaging, &shared);
            let result = self.live(begun, handles).await;
            drop(inspections);
            let was_working = shared.work().history.on_clean_end();
            if was_working {
                shared.save_work();
            }
            shared.end();
            if result.is_err()
                || shared.work().availability(clock::now()) == replica::Availability::Failed
            {
                messaging.report_failure();
            }
            messaging.close().await;
            if let Err(error) = &result {
                log.stopped(error);
            }
            outcome.send_replace(Some(result.map_err(Arc::new)));
        }));
        node
    }

    /// Starts the background checks of a node of `elect`.
    fn inspect_broker(
        &self,
        begun: &Begun,
        messaging: &Messaging,
        shared: &Arc<Shared>,
    ) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        if self.mode.is_elect() {
            let (messaging, shared) = (messaging.clone(), Arc::clone(shared));
            let (topics, is_new) = (
                begun.checked.topics.clone(),
                !begun.opened.replica.is_formed(),
            );
            let checks_broker = self.replicas.is_none() && !self.has_single_broker;
            tasks.spawn(boxed(async move {
                let endpoint = messaging.endpoint();
                let tidying = async {
                    if is_new {
                        remove_abandoned_topics(endpoint, &shared, &topics).await;
                    }
                };
                let checking = async {
                    if checks_broker {
                        find_several_brokers(endpoint, &shared, &topics).await;
                    }
                };
                tokio::join!(checking, tidying);
            }));
        }
        tasks
    }

    /// Runs the node to its end. Where its cluster has ended in favour of another one, it joins that as a new
    /// node.
    async fn live(&self, mut begun: Begun, mut handles: Handles) -> Result<()> {
        loop {
            let (data_dir, key) = (begun.checked.data_dir.clone(), begun.opened.key);
            let root = begun.checked.topics.root().to_owned();
            let end = self.run(begun, &mut handles).await;
            handles.commands = end.commands;
            let Some((other, bequest)) = end.successor else {
                return end.result;
            };
            let has_lost_majority = other.as_str() == self.id;
            if end.keeps_state {
                let file = keep_state(data_dir.clone(), root).await?;
                handles.log.warn(&format!(
                    "the state of this node, with the writes that {other} lacks, is kept in {}: joining {other} with a new node id",
                    file.display()
                ));
            } else if has_lost_majority {
                handles.log.info("this cluster was empty and has lost its majority: founding or joining a new one, with a new node id");
            } else {
                handles.log.info(&format!(
                    "this cluster was empty and has ended: joining the cluster of {other}, with a new node id"
                ));
            }
            give_up(data_dir, key).await?;
            begun = self
                .begin(handles.shared.changed(), Some((key, bequest)), &handles.log)
                .await?;
        }
    }

    /// Runs the driver, and beside it the tasks of the extensions.
    async fn run(&self, begun: Begun, handles: &mut Handles) -> End {
        let Begun {
            mut checked,
            opened,
            connected,
            direct,
        } = begun;
        let Handles {
            commands,
            kv,
            shared,
            log,
        } = handles;
        let tasks = self.start_extensions(&mut checked, &connected, kv, shared, log);
        let mut driver = Driver {
            replica: opened.replica,
            sessions: BrokerSessions::new(
                connected.links,
                connected.addresses,
                self.broker_urls(),
                checked.topics.root(),
                Arc::clone(shared),
                log.clone(),
            ),
            direct: direct.map(|direct| direct.begin(connected.drawn_ids, log.clone())),
            writer: opened.writer,
            written: opened.written,
            resume_file: opened.resume_file,
            fence: self.fence.clone().map(Fence::new),
            commands: std::mem::replace(commands, mpsc::channel(1).1),
            shared: Arc::clone(shared),
            plan: connected.plan,
            integrations: checked.integrations,
            cluster_log: ClusterLog::new(
                log.clone(),
                checked.names.cluster.to_string(),
                &self.mqtt.urls(),
                checked.timing.raft.election_timeout,
            ),
            log: log.clone(),
            volatile: opened.volatile,
            awaits_keys: self.mode.is_elect(),
            refusal_of_keys: (self.default_dir.as_ref())
                .filter(|_| self.storage != Some(Storage::Ephemeral))
                .and_then(DefaultDir::refusal_of_keys),
            state: DriverState::default(),
        };
        driver.cluster_log.refounds = self.mode.is_elect();
        let _tasks = JoinSet::from_iter(tasks);
        driver.run().await
    }

    fn start_extensions(
        &self,
        checked: &mut Checked,
        connected: &Connected,
        kv: &Kv,
        shared: &Arc<Shared>,
        log: &Log,
    ) -> Vec<Boxed<'static, ()>> {
        if self.one_session {
            shared.tried_session(true);
        }
        let node = NodeContext {
            name: checked.names.id.clone(),
            root: checked.topics.root().to_owned(),
            kv: kv.clone(),
            log: log.clone(),
            client_id: connected.client_id.clone(),
            one_session: self.one_session,
            shared: Arc::clone(shared),
        };
        let brokers = connected.brokers.iter().zip(connected.links.publishers());
        let brokers = Vec::from_iter(brokers.map(|(options, (link, publisher))| {
            Broker {
                link,
                publisher,
                options,
                random_id: connected
                    .drawn_ids
                    .client_id(LinkSession { link, epoch: 0 }),
            }
        }));
        let extensions = checked.integrations.extensions.iter_mut();
        extensions
            .flat_map(|it| it.start(&node, &brokers))
            .collect()
    }

    fn names(&self) -> Result<Names> {
        let mut voters = Vec::new();
        for voter in &self.voters {
            voters.push(checked("voter", voter)?);
        }
        let names = Names {
            id: checked("node id", &self.id)?,
            cluster: checked("cluster", &self.cluster)?,
            voters,
        };
        Ok(names)
    }

    fn plan(&self, names: &Names) -> Result<Plan> {
        let is_told = self.expect_voters.is_some() || !names.voters.is_empty();
        match self.expect_voters {
            _ if self.auto && is_told => Err(Error::Voters(
                "a node that founds or joins by itself is told no voters, and no number of them: leave them out"
                    .to_owned(),
            )),
            None if self.only_joins => Ok(Plan::Join),
            None if self.auto => Ok(Plan::Auto),
            None => Ok(Plan::Voters(names.voters.clone())),
            Some(_) if self.witness => Err(Error::Voters(
                "a witness is named among the voters, or added later: it cannot be expected"
                    .to_owned(),
            )),
            Some(_) if !names.voters.is_empty() => Err(Error::Voters(
                "the voters are either named or expected, not both".to_owned(),
            )),
            Some(expect) if EXPECTABLE.contains(&expect) => Ok(Plan::Expect(expect)),
            Some(expect) => Err(Error::Voters(format!(
                "1 to 9 voters can be expected, not {expect}"
            ))),
        }
    }

    fn integrations(&self, names: &Names) -> Result<Integrations> {
        let topics = Topics::new(&self.prefix, &names.cluster)?;
        let (seed, now) = (u64::from_be_bytes(random()?), clock::now());
        let legacy = self.legacy.as_ref().map(|prefix| {
            let legacy = Legacy::new(prefix, topics.root(), names.id.clone(), seed, now);
            legacy.map_err(|source| Error::OtherPrefix {
                what: "legacy",
                prefix: prefix.clone(),
                source,
            })
        });
        let extensions = self.extensions.iter().map(|it| it.create(&topics, seed));
        Ok(Integrations::new(
            status::ServiceTopics::new(&topics, names.id.clone()),
            legacy.transpose()?,
            extensions.collect::<Result<_>>()?,
        ))
    }

    fn checked_tiebreaker(&self) -> Result<Option<Tiebreaker>> {
        let refused = |why: String| Err(Error::Voters(why));
        if self.checked_replicas()?.is_some() {
            return Ok(None);
        }
        let brokers = self.broker_urls().len();
        let named = self.tiebreaker.as_deref().filter(|name| *name != "none");
        let tiebreaker = match (named, self.fence.as_deref()) {
            (None, None) if self.take_over_after.is_some() && !self.witness => {
                return refused("--take-over-after is for a pair with a tiebreaker: add --tiebreaker broker or --fence, or leave it out".to_owned());
            }
            (None, None) => return Ok(None),
            _ if self.take_over_after.is_some() && brokers != 1 => {
                return refused(format!(
                    "--take-over-after needs the one broker that both machines use, and {brokers} are given: silence on one says nothing about another. Use one broker, or leave it out"
                ));
            }
            (Some(name), _) if name != "broker" => {
                return refused(format!(
                    "the tiebreaker is `broker` or `none`, not {name:?}; a power switch is given with --fence"
                ));
            }
            (_, Some(_)) if cfg!(windows) => {
                return refused("a fence command needs a Unix shell, which Windows lacks: use --tiebreaker broker, or a witness".to_owned());
            }
            (Some(_), Some(_)) if self.mode.is_elect() => {
                return refused("`elect` has the broker as its tiebreaker: leave --fence out, or use a node with --auto in place of `elect`".to_owned());
            }
            (Some(_), Some(_)) => {
                return refused(
                    "a pair has one tiebreaker: give --tiebreaker broker or --fence, not both"
                        .to_owned(),
                );
            }
            (Some(_), None) if brokers > 1 && self.mode.is_elect() => {
                return refused(format!(
                    "`elect` trusts one broker, and {brokers} are given: each could let another node lead. Use one broker, or set `replicas`"
                ));
            }
            (Some(_), None) if brokers > 1 => {
                return refused(format!(
                    "--tiebreaker broker trusts one broker, and {brokers} are given: each could let another node go on. Use one broker, --fence, or a witness"
                ));
            }
            (Some(_), None) => Tiebreaker::Broker,
            (None, Some(command)) if command.trim().is_empty() => {
                return refused("the fence command is empty, and would confirm without switching anything off: give a command, or leave --fence out".to_owned());
            }
            (None, Some(_)) => Tiebreaker::Fence,
        };
        Ok(Some(tiebreaker))
    }

    fn checked_ring(&self) -> Result<KeyRing> {
        let ring = self.ring.clone().ok_or(Error::Missing(
            "a node needs the cluster key (`mqraft keygen` makes one), or --insecure for a broker on this machine",
        ))?;
        self.mqtt.check_keys(&ring)?;
        Ok(ring)
    }
}

/// One name twice is one voter less than was meant, so a cluster that survives less.
fn duplicate(voters: &[Name]) -> Option<&Name> {
    let mut places = voters.iter().enumerate();
    let duplicate = places.find(|(place, voter)| voters[..*place].contains(voter));
    duplicate.map(|(_, voter)| voter)
}

/// Starts a session with each broker; `others` is subscribed to beside what the node itself needs.
fn connect(
    mut mqtt: Mqtt,
    addresses: mqtt::AddressCache,
    session_plan: SessionPlan,
    others: Vec<(String, mqtt::Qos)>,
) -> Result<Connected> {
    let stored = addresses.to_text();
    for options in &mut mqtt.brokers {
        options.address_cache = addresses.clone();
    }
    let mut mqtt = mqtt.heard_on(&session_plan.own_topic());
    let brokers = mqtt.brokers.clone();
    let client_id = mqtt.client_id.clone();
    // A node knows what it has said: without this every append would come back to its leader.
    let [broadcasts, ..] = session_plan.subscriptions();
    for options in &mut mqtt.brokers {
        options.no_local = vec![broadcasts.clone()];
    }
    let plan = SharedPlan::new(session_plan.clone());
    let (plans, given_id) = (plan.clone(), client_id.clone());
    let links = Links::connect(mqtt, move |session| {
        let plan = plans.current();
        let subscriptions = [node_subscriptions(&plan), others.clone()].concat();
        setup::session(&plan, given_id.as_ref(), session, subscriptions)
    })?;
    Ok(Connected {
        links,
        addresses: (addresses, stored),
        plan,
        brokers,
        client_id,
        drawn_ids: session_plan,
    })
}

async fn keep_state(data_dir: PathBuf, root: String) -> Result<PathBuf> {
    let keeping = unblock(move || set_aside::keep_state(&data_dir, &root));
    keeping.await.map_err(|_| Error::Closed)?
}

/// Opens the port for direct paths, if the node is to have any.
async fn prepare_direct(
    checked: &Checked,
    opened: &Opened,
    former: Option<NodeKey>,
) -> Result<Option<Prepared>> {
    let Some(setting) = checked.direct.clone() else {
        return Ok(None);
    };
    let owner = Owner {
        name: &checked.names.id,
        key: opened.key,
        former,
        topics: &checked.topics,
        ring: &checked.ring,
        data_dir: &checked.data_dir,
    };
    Prepared::new(setting, owner, &opened.replica)
        .await
        .map(Some)
}

/// Makes the data directory of the node with this key a new node's to use.
async fn give_up(data_dir: PathBuf, key: NodeKey) -> Result<()> {
    let giving_up = unblock(move || {
        let disk = RealDisk::open(&data_dir).map_err(|source| unreadable(&data_dir, source))?;
        store::give_up(disk, key)
    });
    let given_up = giving_up.await.map_err(|_| Error::Closed)?;
    Ok(given_up?)
}

/// Also returns whether the last run ended without a shutdown.
async fn open_store(
    data_dir: PathBuf,
    names: &Names,
    is_default: bool,
) -> Result<(Store<RealDisk>, store::Recovered, bool)> {
    let options = StoreOptions::new(names.id.as_str(), names.cluster.as_str());
    let key = NodeKey(u128::from_be_bytes(random()?));
    let opening = unblock(move || {
        if is_default {
            default_dir::create_parents(&data_dir);
        }
        let disk = RealDisk::open(&data_dir).map_err(|source| unreadable(&data_dir, source))?;
        let was_interrupted = disk.was_interrupted();
        let (store, recovered) = Store::open(disk, &options, || key)?;
        Ok::<_, store::OpenError>((store, recovered, was_interrupted))
    });
    let opened = opening.await.map_err(|_| Error::Closed)?;
    Ok(opened?)
}
