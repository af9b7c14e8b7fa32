//! Run a cluster inside a unit test, and make it fail.
//!
//! A [`TestCluster`] brings its own MQTT broker and temporary directories, and removes them when it is dropped. Its
//! nodes are real [`RaftNode`]s. Enable the feature `testing` in your `[dev-dependencies]`.
//!
//! ```
//! use raft_over_mqtt::testing::TestCluster;
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! // In a #[tokio::test]:
//! let cluster = TestCluster::start(["a", "b", "c"]).await;
//! let (started, mut workers) = tokio::sync::mpsc::unbounded_channel();
//! for node in cluster.nodes() {
//!     let (name, started) = (node.name().to_owned(), started.clone());
//!     tokio::spawn(node.try_lead(async move |_| {
//!         started.send(name.clone()).unwrap();
//!         std::future::pending::<std::io::Result<()>>().await // your work
//!     }));
//! }
//! let first = workers.recv().await.unwrap();
//! cluster.cut_off(&first);
//! while workers.recv().await.unwrap() == first {}
//! # }
//! ```
//!
//! # Virtual time
//!
//! Under `#[tokio::test(start_paused = true)]`, which needs tokio's feature `test-util`, the cluster runs on virtual
//! time. An idle minute then takes about a second, and a busy machine changes nothing. The nodes keep their default
//! timeouts, and their random choices follow from the number in the environment variable `MQRAFT_SEED`, or from 1.
//! tokio itself still varies the order of things that happen within one millisecond.
//!
//! Everything runs on the test's thread, over connections in memory. That has some limits:
//!
//! - Only this library's nodes and clients can reach the broker, and they can reach no other.
//! - Pause the clock before you start the cluster.
//! - Use the nodes' handles and the cluster's URLs on the test's thread only. Other threads see the real clock and the
//!   real network, so `is_leader` is false there and a request can hang.
//! - tokio stops virtual time while any `spawn_blocking` call runs, so no timeout fires meanwhile.
//! - Code that blocks the thread takes no virtual time, and neither do writes to the disk.
//! - TLS, direct connections between nodes, and fence commands need real time.
//!
//! # The broker
//!
//! The broker's queues have no limit unless [`BrokerQuirks`] sets one. It does not queue messages that were published with QoS 0.
//! [`TestCluster::set_broker_quirks`] makes it behave like other brokers.
//!
//! # Real time
//!
//! If the clock is not paused, each node has a thread, and reaches the broker over TCP on loopback. Its timeouts are
//! shortened. On an overloaded machine a leader can lose its short lease without any fault, so wait for the state that
//! you expect with [`TestCluster::wait_until`] instead of sleeping or counting leader changes.

mod executor;
mod link;
#[cfg(test)]
mod lone_node;
mod network;
mod storage;

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use mqtt::broker::BrokerQuirks;
use mqtt::rt::{self, Simulation};
use store::UnsyncedWrites;
use tempfile::TempDir;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use self::executor::{Executor, is_clock_paused};
pub use self::link::Link;
#[cfg(test)]
pub(crate) use self::lone_node::lone_node;
use self::network::Network;
#[doc(hidden)]
pub use self::storage::{BrokerImage, DiskImage};
use crate::brokers::connection::Mqtt;
use crate::client::Client;
use crate::error::Result;
use crate::node::RaftNode;
use crate::node::builder::{NodeBuilder, REQUEST_TIMEOUT};

/// The election timeout of nodes that set no timing of their own.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(150);

/// How long a wait may take before it fails the test.
const DEADLINE: Duration = Duration::from_secs(30);

/// The same on virtual time, where timeouts are not shortened.
const VIRTUAL_DEADLINE: Duration = Duration::from_secs(300);

/// The environment variable with the seed of a simulation.
const SEED: &str = "MQRAFT_SEED";

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the builder of a node, given a broker URL and the node's name.
type Configure = dyn Fn(&str, &str) -> Result<NodeBuilder> + Send + Sync;

/// A broker and several nodes in this process. See the [module's example](self).
///
/// Clusters are independent, so tests can run in parallel.
///
/// # Panics
///
/// The methods fail the test instead of returning errors. They panic if a node's name is unknown, if a node cannot
/// start, or if a wait takes longer than 30 seconds, or five minutes of virtual time. Twice the nodes'
/// [failover time](NodeBuilder::failover) is added to that.
pub struct TestCluster {
    // Fields are dropped in this order: the nodes must stop before their directories are removed.
    machines: Vec<Machine>,
    network: Network,
    /// The link for clients, which is never cut.
    shared_link: Link,
    voters: Vec<String>,
    configure: Box<Configure>,
    dir: TempDir,
    /// `None` in real time.
    simulation: Option<Arc<Simulation>>,
    /// How many machines have booted.
    boots: u64,
}

/// What a node keeps across restarts, and the node itself unless it was killed.
struct Machine {
    name: String,
    link: Link,
    boot_id: u64,
    process: Option<Process>,
    /// The simulated process that was killed last. Its tasks may still hold the data directory.
    killed: Option<rt::Process>,
    /// Replaces the data directory at the next start.
    next_disk: Option<DiskImage>,
    /// Empty in real time, where the node writes on a thread of its own.
    unsynced: UnsyncedWrites,
}

/// A node and its tasks. Dropping it kills the node.
struct Process {
    node: RaftNode,
    tasks: Option<Executor>,
    /// The task of the last call of [`TestCluster::spawn`].
    program: Mutex<Option<AbortHandle>>,
}

impl Process {
    fn has_program_ended(&self) -> bool {
        let program = self.program.lock().unwrap_or_else(PoisonError::into_inner);
        program.as_ref().is_some_and(AbortHandle::is_finished)
    }
}

impl TestCluster {
    /// Starts one voter for each name, and waits until they have elected a leader.
    ///
    /// The nodes have no metrics, so any of them may lead. In real time, their election timeout is 150 ms, or more on a
    /// slow machine.
    pub async fn start(names: impl IntoIterator<Item = impl Into<String>>) -> TestCluster {
        TestCluster::start_with(names, |url, name| {
            Ok(RaftNode::initialize(Mqtt::new(url)?, name))
        })
        .await
    }

    /// Like [`start`](Self::start), but with your own settings.
    ///
    /// `configure` receives a broker URL and a node's name, and is called each time that node starts. The cluster
    /// replaces the builder's data directory. If the builder leaves them open, it also makes all `names` voters, uses no
    /// cluster key, and in real time shortens the election timeout.
    ///
    /// Nodes without a list of voters need a few seconds to form their cluster. Those of [`RaftNode::elect`] also keep
    /// their default timing, so a failover takes a second.
    ///
    /// ```
    /// use raft_over_mqtt::RaftNode;
    /// use raft_over_mqtt::testing::TestCluster;
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// let cluster = TestCluster::start_with(["a", "b", "c"], |url, name| {
    ///     let metric = if name == "b" { 1.0 } else { 2.0 };
    ///     Ok(RaftNode::elect(url, name)?.metric(metric))
    /// })
    /// .await;
    /// cluster.wait_until(|| cluster.node("b").is_leader()).await;
    /// # }
    /// ```
    pub async fn start_with(
        names: impl IntoIterator<Item = impl Into<String>>,
        configure: impl Fn(&str, &str) -> Result<NodeBuilder> + Send + Sync + 'static,
    ) -> TestCluster {
        let mut cluster = TestCluster::new(names, configure);
        // Creating a data directory takes several syncs, so all nodes do it at once.
        let launches: Vec<_> = (0..cluster.machines.len())
            .map(|index| cluster.launch(index))
            .collect();
        for (machine, launch) in cluster.machines.iter_mut().zip(launches) {
            machine.process = Some(launch.await);
        }
        let is_formed = || cluster.is_formed().then_some(());
        cluster.wait_for("the cluster to form", is_formed).await;
        cluster
    }

    /// Like [`start_with`](Self::start_with), but starts only the broker. [`restart`](Self::restart) starts a node.
    ///
    /// This lets you set up the [links](Self::link) first, or watch the cluster form.
    pub fn new(
        names: impl IntoIterator<Item = impl Into<String>>,
        configure: impl Fn(&str, &str) -> Result<NodeBuilder> + Send + Sync + 'static,
    ) -> TestCluster {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        assert!(!names.is_empty(), "a test cluster needs at least one node");
        let simulation = is_clock_paused().then(|| Simulation::enter(seed()));
        let network = Network::start(simulation.clone());
        let mut cluster = TestCluster {
            machines: Vec::new(),
            shared_link: network.add_link().expect("cannot open a loopback port"),
            network,
            voters: names.clone(),
            configure: Box::new(configure),
            dir: TempDir::with_prefix("raft-over-mqtt-").expect("cannot create a directory"),
            simulation,
            boots: 0,
        };
        names.iter().for_each(|name| cluster.add_machine(name));
        cluster
    }

    /// Returns a handle to the node with this name. Panics if the node is killed.
    #[track_caller]
    pub fn node(&self, name: &str) -> RaftNode {
        self.process(name).node.clone()
    }

    /// Returns handles to all nodes that are not killed, in the order in which they were added.
    pub fn nodes(&self) -> Vec<RaftNode> {
        let processes = self.machines.iter().flat_map(|machine| &machine.process);
        processes.map(|process| process.node.clone()).collect()
    }

    /// Waits until a node that is not cut off is the leader, and returns it.
    pub async fn leader(&self) -> RaftNode {
        self.wait_for("a leader", || self.current_leader()).await
    }

    /// Waits until `condition` returns true. It is checked every few milliseconds.
    pub async fn wait_until(&self, mut condition: impl FnMut() -> bool) {
        let holds = || condition().then_some(());
        self.wait_for("the condition", holds).await;
    }

    /// Waits until a new [consumer](RaftNode::consume) has subscribed, so that the broker keeps its messages. It does not
    /// wait again after a restart of the broker.
    pub async fn wait_for_consumer(&self, name: &str) {
        let (key, started) = (
            format!("{}{name}", replica::reserved::CONSUMERS),
            Instant::now(),
        );
        while !matches!(self.leader().await.get_str(&key).await, Ok(Some(_))) {
            if self.is_overdue(started) {
                let health = self.leader().await.health().await;
                let consumers = health.iter().flat_map(|it| &it.consumers);
                let names = Vec::from_iter(consumers.map(|it| &it.name));
                let waited = started.elapsed();
                panic!(
                    "waited {waited:.0?} for the consumer {name:?}, and found {names:?}: {self:#?}"
                );
            }
            // Each read costs a round of messages, so a long wait asks less often.
            tokio::time::sleep(POLL_INTERVAL.max(started.elapsed() / 20)).await;
        }
    }

    /// Connects a new [`Client`] to the cluster.
    pub async fn client(&self) -> Client {
        let node = self.builder(self.url(), &self.voters[0]);
        let mqtt = self.reconnecting_quickly(Mqtt::new(self.url()).expect("the test broker's URL"));
        let keys = node.ring.unwrap_or_else(replica::KeyRing::insecure);
        let client = Client::connect(mqtt, &node.prefix, &node.cluster, keys, REQUEST_TIMEOUT);
        let client = client.await;
        client.unwrap_or_else(|error| panic!("cannot connect a client: {error}"))
    }

    /// Returns the broker's URL, for your own MQTT clients. It stays the same when the broker restarts.
    ///
    /// No fault of a node's link hits these clients. For a client on a node's machine, use [`Link::url`].
    ///
    /// On virtual time its port is not a real one, so pass it only to this library, as in `Mqtt::new(url)?.messaging()`.
    pub fn url(&self) -> &str {
        self.shared_link.url()
    }

    /// Starts another node, and returns it. It joins without a vote, unless the nodes choose their voters themselves.
    pub async fn add(&mut self, name: &str) -> RaftNode {
        self.add_machine(name);
        self.restart(name).await
    }

    /// Adds a machine whose node does not run yet. [`restart`](Self::restart) starts it.
    #[doc(hidden)]
    pub fn add_machine(&mut self, name: &str) {
        let is_new = self.machines.iter().all(|machine| machine.name != name);
        assert!(is_new, "the cluster already has a node {name:?}");
        let link = self.network.add_link();
        self.boots += 1;
        self.machines.push(Machine {
            name: name.to_owned(),
            link: link.expect("cannot open a loopback port"),
            boot_id: self.boots,
            process: None,
            killed: None,
            next_disk: None,
            unsynced: UnsyncedWrites::track(self.data_dir(self.machines.len())),
        });
    }

    /// Runs your program in a node's process, so that it ends at once when the node is [killed](Self::kill).
    ///
    /// As with [`tokio::spawn`], an error or a panic of the program fails the test only if you await the handle. After
    /// a kill, the handle returns a cancelled [`JoinError`](tokio::task::JoinError).
    ///
    /// On virtual time, tasks that the program itself spawns outlive the kill, and the program's destructors run when
    /// the test next waits. In real time, a kill waits for any blocking call of the program, which nothing can interrupt.
    #[track_caller]
    pub fn spawn<F>(&self, name: &str, program: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let process = self.process(name);
        let tasks = process.tasks.as_ref().expect("only a drop takes them");
        let task = tasks.spawn(program);
        *process
            .program
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(task.abort_handle());
        task
    }

    /// Stops a node as if its process had crashed: it neither hands over nor says goodbye. Its data is kept.
    ///
    /// The node's [`try_lead`](RaftNode::try_lead) drops its work and returns an error, as do requests through its handles. For
    /// a clean stop, call [`RaftNode::shutdown`] instead.
    #[track_caller]
    pub fn kill(&mut self, name: &str) {
        let index = self.index(name);
        let machine = &mut self.machines[index];
        if let Some(process) = machine.process.take() {
            machine.killed = process.tasks.as_ref().and_then(Executor::process);
        }
    }

    /// Like [`kill`](Self::kill), but the node's connections go silent instead of closing. The broker therefore
    /// publishes its Last Will only after the keep-alive has run out. On virtual time, unsynced writes to its log are lost.
    #[track_caller]
    pub fn cut_power(&mut self, name: &str) {
        self.link(name).go_silent();
        self.kill(name);
        let index = self.index(name);
        self.boots += 1;
        self.machines[index].boot_id = self.boots;
        let undone = self.machines[index].unsynced.undo();
        undone.expect("cannot write to the data directory");
    }

    /// Gives a node an empty data directory at its next [restart](Self::restart), as a new disk or container has.
    #[track_caller]
    pub fn wipe_disk(&mut self, name: &str) {
        self.restore_disk(name, DiskImage::default());
    }

    /// Starts a node again with the data that it had stored. If it is still running, it is killed first.
    ///
    /// Returns the new handle. Handles from before stay closed, so start your work again with this one.
    pub async fn restart(&mut self, name: &str) -> RaftNode {
        self.kill(name);
        let index = self.index(name);
        if let Some(killed) = &self.machines[index].killed {
            killed.wait().await;
        }
        if let Some(image) = self.machines[index].next_disk.take() {
            let written = image.write(&self.data_dir(index));
            written.expect("cannot replace the data directory");
        }
        let process = self.launch(index).await;
        self.machines[index].process.insert(process).node.clone()
    }

    /// Returns the link between a node and the broker, to delay or disturb it.
    #[track_caller]
    pub fn link(&self, name: &str) -> Link {
        self.machines[self.index(name)].link.clone()
    }

    /// Cuts a node off from the broker. The node keeps running.
    ///
    /// The other nodes see it depart at once. The node itself is not told, so a leader keeps working until its lease
    /// ends. [Direct connections](NodeBuilder::direct) between nodes are not cut.
    #[track_caller]
    pub fn cut_off(&self, name: &str) {
        self.machines[self.index(name)].link.set_cut(true);
    }

    /// Lets a node that was [cut off](Self::cut_off) reach the broker again.
    #[track_caller]
    pub fn reconnect(&self, name: &str) {
        self.machines[self.index(name)].link.set_cut(false);
    }

    /// Stops the broker, which closes all connections and loses its retained messages and the sessions of consumers.
    pub async fn stop_broker(&mut self) {
        self.network.kill_broker();
        self.network.wipe_broker();
    }

    /// Like [`stop_broker`](Self::stop_broker), but the broker keeps all its data, as one with persistence does.
    pub async fn stop_broker_keeping_data(&mut self) {
        self.network.kill_broker();
    }

    /// Starts the broker again after it was stopped.
    pub async fn start_broker(&mut self) {
        self.network.start_broker();
    }

    /// Makes the broker behave like another one. Call this before the nodes start, so after [`new`](Self::new).
    pub fn set_broker_quirks(&mut self, quirks: BrokerQuirks) {
        self.network.set_quirks(quirks);
    }

    /// Gives a machine that is off a link to a second broker, which is bridged to the first. No node may have started yet
    /// at the first call.
    #[doc(hidden)]
    pub fn move_beyond_bridge(&mut self, name: &str) {
        let (index, link) = (self.index(name), self.network.add_link_beyond_bridge());
        self.machines[index].link = link.expect("cannot open a loopback port");
    }

    /// Cuts that bridge, or restores it.
    #[doc(hidden)]
    pub fn set_bridge_cut(&self, is_cut: bool) {
        self.network.set_bridge_cut(is_cut);
    }

    fn data_dir(&self, index: usize) -> PathBuf {
        self.dir.path().join(index.to_string())
    }

    #[track_caller]
    fn process(&self, name: &str) -> &Process {
        match &self.machines[self.index(name)].process {
            Some(process) => process,
            None => panic!("node {name:?} was killed or never started: restart it first"),
        }
    }

    fn is_overdue(&self, started: Instant) -> bool {
        let deadline = match self.simulation {
            Some(_) => VIRTUAL_DEADLINE,
            None => DEADLINE,
        };
        let failover = || self.builder(self.url(), &self.voters[0]).failover;
        let late = started.elapsed().checked_sub(deadline);
        late.is_some_and(|late| late / 2 >= failover().unwrap_or_default())
    }

    /// Begins to start a machine's node at once. The future waits for the result.
    fn launch(&self, index: usize) -> impl Future<Output = Process> + use<> {
        let machine = &self.machines[index];
        let builder = self.builder(machine.link.url(), &machine.name);
        let builder = builder.data_dir(self.data_dir(index));
        let thread = format!("test-node-{index}");
        let tasks = Executor::new(self.simulation.as_ref(), thread, machine.boot_id);
        let (starting, name) = (tasks.spawn(builder.start()), machine.name.clone());
        async move {
            let node = starting.await.expect("starting a node does not panic");
            Process {
                node: node.unwrap_or_else(|error| panic!("cannot start node {name:?}: {error}")),
                tasks: Some(tasks),
                program: Mutex::default(),
            }
        }
    }

    /// The test's builder, with defaults for what it left open.
    fn builder(&self, url: &str, name: &str) -> NodeBuilder {
        let node = (self.configure)(url, name);
        let mut node =
            node.unwrap_or_else(|error| panic!("cannot configure node {name:?}: {error}"));
        if !node.auto && node.expect_voters.is_none() && node.voters.is_empty() {
            node = node.voters(&self.voters);
        }
        if node.ring.is_none() {
            node = node.insecure();
        }
        let has_default_timing =
            node.follows_link && node.failover.is_none() && node.heartbeat_interval.is_none();
        // A node that may create a new cluster first waits out the long lease, so a short timeout would gain little.
        if has_default_timing && !node.mode.is_elect() && self.simulation.is_none() {
            // It still follows the link, so that it grows on an overloaded machine.
            node.election_timeout = ELECTION_TIMEOUT;
        }
        // The temporary directory stands for a disk, even if it is in memory.
        node.storage.get_or_insert(replica::Storage::Disk);
        node.has_single_broker |= !self.network.has_bridge();
        node.mqtt = self.reconnecting_quickly(node.mqtt);
        node
    }

    /// Removes the backoff between connection attempts, so that a test does not wait for it in real time.
    fn reconnecting_quickly(&self, mut mqtt: Mqtt) -> Mqtt {
        if self.simulation.is_none() {
            for options in &mut mqtt.brokers {
                options.backoff_max = options.backoff_min;
            }
        }
        mqtt
    }

    /// Whether there is a leader, every node knows it, and nodes that join one by one have been given their votes.
    fn is_formed(&self) -> bool {
        let Some(leader) = self.current_leader() else {
            return false;
        };
        let settings = self.builder(self.url(), leader.name());
        let voters = match self.machines.len() {
            _ if !settings.auto => 1,
            2 if leader.status().pair.is_some() => 2,
            ..=2 => 1,
            3 | 4 => 3,
            5.. => 5,
        };
        self.nodes().iter().all(|node| {
            let status = node.status();
            status.leader.as_deref() == Some(leader.name()) && status.voters.len() >= voters
        })
    }

    fn current_leader(&self) -> Option<RaftNode> {
        let connected = self.machines.iter().filter(|it| !it.link.is_cut());
        let mut nodes = connected.flat_map(|it| &it.process).map(|it| &it.node);
        nodes.find(|node| node.passive().is_leader()).cloned()
    }

    async fn wait_for<T>(&self, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
        assert!(
            self.simulation.is_some() || !is_clock_paused(),
            "tokio's clock was paused after the cluster had started in real time: pause it first, with \
             #[tokio::test(start_paused = true)]"
        );
        let started = Instant::now();
        loop {
            if let Some(found) = find() {
                return found;
            }
            assert!(
                !self.is_overdue(started),
                "waited {:.0?} for {what}: {self:#?}",
                started.elapsed()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    #[track_caller]
    fn index(&self, name: &str) -> usize {
        match self.machines.iter().position(|it| it.name == name) {
            Some(index) => index,
            None => panic!("there is no node {name:?}: {self:#?}"),
        }
    }
}

/// Shows the state of each node.
impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut cluster = f.debug_struct("TestCluster");
        for machine in &self.machines {
            let cut = if machine.link.is_cut() {
                "cut off, "
            } else {
                ""
            };
            let ended = match machine
                .process
                .as_ref()
                .is_some_and(Process::has_program_ended)
            {
                true => "its program has ended (await the handle from `spawn` to see why), ",
                false => "",
            };
            match &machine.process {
                Some(it) => {
                    cluster.field(&machine.name, &format_args!("{cut}{ended}{:?}", it.node))
                }
                None => cluster.field(&machine.name, &format_args!("{cut}killed or never started")),
            };
        }
        cluster.finish()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.tasks = None;
        // The test's tasks outlive the node, unlike those of a real process, and must see that it has ended.
        let shared = self.node.shared();
        shared.set_leases(Default::default());
        self.node.messaging().abort();
        shared.end();
        shared.status.send_modify(|status| {
            status.connected = false;
            status.is_leader = false;
        });
    }
}

fn seed() -> u64 {
    let parse = |text: String| {
        text.parse()
            .unwrap_or_else(|_| panic!("{SEED} must be a whole number from 0, not {text:?}"))
    };
    let text = std::env::var(SEED).ok().filter(|it| !it.is_empty());
    text.map_or(1, parse)
}
