//! The settings of a node before its start, which is in `runtime/start.rs`.

use std::any::Any;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use replica::{Autopilot, ClusterKey, HandOver, KeyRing, Preset};

use crate::brokers::common_name;
use crate::brokers::connection::Mqtt;
use crate::direct::setting::ListAddresses;
use crate::error::{Error, Result};
use crate::files::default_dir::DefaultDir;
use crate::kv::handle::STALL_TIMEOUT;
use crate::log::LogFunction;
use crate::node::RaftNode;
use crate::node::extension::ExtensionSettings;
use crate::timeout::Timeout;

/// The default topic prefix.
pub const DEFAULT_PREFIX: &str = "raft";

/// The default cluster name.
pub const DEFAULT_CLUSTER: &str = "default";

/// The default request timeout.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a node, from [`RaftNode::elect`] or [`RaftNode::initialize`].
///
/// Finish with [`start`](Self::start), or with [`start_blocking`](Self::start_blocking) in a program without async.
/// Most programs need only [`metric`](Self::metric), [`cluster`](Self::cluster), [`cluster_key`](Self::cluster_key) and
/// [`data_dir`](Self::data_dir).
#[must_use]
pub struct NodeBuilder {
    pub(crate) mqtt: Mqtt,
    pub(crate) id: String,
    pub(crate) prefix: String,
    pub(crate) cluster: String,
    /// The program that the node announces. `None` once the cluster has been named.
    pub(crate) program: Option<String>,
    pub(crate) voters: Vec<String>,
    pub(crate) expect_voters: Option<u32>,
    pub(crate) auto: bool,
    pub(crate) only_joins: bool,
    pub(crate) mode: replica::Mode,
    pub(crate) replicas: Option<usize>,
    pub(crate) has_single_broker: bool,
    /// `None`: as the file system suggests.
    pub(crate) storage: Option<replica::Storage>,
    pub(crate) has_leader_work: bool,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) has_default_data_dir: bool,
    /// Chosen at the start, if there is no `data_dir`.
    pub(crate) default_dir: Option<DefaultDir>,
    pub(crate) metric: Option<f64>,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) failover: Option<Duration>,
    pub(crate) direct: Option<String>,
    pub(crate) list_addresses: Option<ListAddresses>,
    pub(crate) tiebreaker: Option<String>,
    pub(crate) fence: Option<String>,
    pub(crate) take_over_after: Option<Duration>,
    pub(crate) election_timeout: Duration,
    /// No election timeout was given, so the default is only the minimum.
    pub(crate) follows_link: bool,
    pub(crate) heartbeat_interval: Option<Duration>,
    pub(crate) request_timeout: Timeout,
    pub(crate) ring: Option<KeyRing>,
    pub(crate) hand_over: Option<HandOver>,
    pub(crate) follows_clear_changes: bool,
    pub(crate) stall_timeout: Option<Duration>,
    pub(crate) autopilot: Option<Autopilot>,
    pub(crate) witness: bool,
    pub(crate) legacy: Option<String>,
    pub(crate) extensions: Vec<Box<dyn ExtensionSettings>>,
    pub(crate) one_session: bool,
    pub(crate) log_function: Option<LogFunction>,
    pub(crate) stderr_warnings: bool,
}

/// The name under which this process was started. Unlike its path, that stays when a link points to a new version.
fn program_name() -> String {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let stem = path.file_stem().unwrap_or_default();
    stem.to_string_lossy().into_owned()
}

/// Without the secrets.
impl fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeBuilder")
            .field("mqtt", &self.mqtt.url())
            .field("id", &self.id)
            .field("prefix", &self.prefix)
            .field("cluster", &self.cluster)
            .field("voters", &self.voters)
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

/// # Creating a node
impl RaftNode {
    /// Configures a node for leader election and presence. `broker` is a URL or an [`Mqtt`].
    ///
    /// Nodes with the same broker find each other, and the one with the lowest [metric](NodeBuilder::metric) leads. Any
    /// number of them has a leader, down to the last one left. A node needs no list of voters and no data directory, and
    /// needs a [cluster key](NodeBuilder::cluster_key) only if the broker is on another machine.
    ///
    /// ```no_run
    /// use raft_over_mqtt::RaftNode;
    ///
    /// # async fn example() -> raft_over_mqtt::Result<()> {
    /// let node = RaftNode::elect("mqtt://127.0.0.1", "gw-1")?.metric(10.0).start().await?;
    /// node.try_lead(async |leadership| {
    ///     println!("gw-1 leads, with fencing token {}", leadership.token());
    ///     std::future::pending().await // your work
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # What this mode trusts
    ///
    /// The broker must be a single process, neither clustered nor bridged, because it decides which nodes continue when
    /// others are gone. On any other broker, set [`replicas`](NodeBuilder::replicas). The node warns once unless it can
    /// see that the broker is a single process, or you [say so](NodeBuilder::single_broker).
    ///
    /// Once the program stores keys, nodes that are [shut down](RaftNode::shutdown) pass their votes on,
    /// but crashes need a majority of the voters, or one of two that saw the other fail. A new node waits for those keys
    /// if the broker, a peer or this machine's default directories show them. [`take_over`](RaftNode::take_over) ends
    /// either wait. If all nodes that had the keys return with empty directories, they warn and start without keys.
    ///
    /// The first leader comes after about 5 s, because a leader that is cut off may work for that long. Give all nodes
    /// the same [`failover`](NodeBuilder::failover) time, or none. A node that meets a member with too short a time logs
    /// a warning, and uses that member's lease.
    ///
    /// # Defaults
    ///
    /// Later calls on the builder override these, but [`start`](NodeBuilder::start) refuses `voters`, `expect_voters` and `fence`.
    ///
    /// - The node uses [`auto`](NodeBuilder::auto), and the broker as [`tiebreaker`](NodeBuilder::tiebreaker).
    /// - A cluster that holds no keys is replaced by a new one when a majority of its voters has been gone for 5 s. Fencing
    ///   tokens keep growing, provided that a remaining node or the broker remembers the last one, or that the clock is set.
    /// - The lead follows a metric that is better by a fifth or more within a second, unless the metric has swung that
    ///   far eight times in a minute. Any other difference must last for 3.5 s.
    /// - The data directory is below `$XDG_STATE_HOME/raft-over-mqtt` or `~/.local/state/raft-over-mqtt`, with one for each
    ///   broker, cluster and name. The node keeps its keys if the broker's address is spelt differently. If it cannot tell
    ///   whether stored keys belong to this broker, `start` fails with [`Error::AmbiguousDataDir`].
    /// - If neither folder is writable, the directory is a temporary one. The node then refuses to write keys, unless it
    ///   is [`ephemeral`](NodeBuilder::ephemeral).
    ///
    /// # Names that change
    ///
    /// A node may have a new name at each start. It then has no back-off from earlier failures, and waits a few seconds
    /// longer before it leads alone.
    ///
    /// A default data directory is removed once eight newer ones exist, unless it is in use or holds keys. A new node also
    /// clears the retained statuses of offline nodes beyond eight, if the broker lets it. That and the check for bridges
    /// open two brief connections, unless you set [`one_session`](NodeBuilder::one_session).
    ///
    /// # Errors
    ///
    /// Returns an error if `broker` is not a valid URL.
    pub fn elect<B>(broker: B, name: impl Into<String>) -> Result<NodeBuilder>
    where
        B: TryInto<Mqtt, Error: Into<Error>>,
    {
        let mqtt = broker.try_into().map_err(Into::into)?;
        let Preset {
            tiebreaker,
            hand_over,
            follows_clear_changes,
        } = Preset::ELECT;
        let node = RaftNode::initialize(mqtt, name)
            .auto()
            .tiebreaker(tiebreaker.to_string())
            .hand_over(Some(hand_over))
            .insecure();
        Ok(NodeBuilder {
            mode: replica::Mode::Elect,
            follows_clear_changes,
            has_default_data_dir: true,
            ..node
        })
    }

    /// Configures a node named `id` without the defaults of [`elect`](Self::elect), for machines with disks and fixed names.
    ///
    /// The builder also needs a [`data_dir`](NodeBuilder::data_dir), either a [`cluster_key`](NodeBuilder::cluster_key)
    /// or [`insecure`](NodeBuilder::insecure), and a way to find its voters, such as [`voters`](NodeBuilder::voters) or
    /// [`auto`](NodeBuilder::auto). Three voters survive the loss of any one, and two need a
    /// [`tiebreaker`](NodeBuilder::tiebreaker) for that.
    ///
    /// **On a clustered or bridged broker, use `voters`,** and do not make the broker the tiebreaker. While such a broker
    /// is split, an `auto` node with an empty data directory can create a second cluster, which has its own leader.
    pub fn initialize(mqtt: Mqtt, id: impl Into<String>) -> NodeBuilder {
        NodeBuilder {
            mqtt,
            id: id.into(),
            prefix: DEFAULT_PREFIX.to_owned(),
            cluster: DEFAULT_CLUSTER.to_owned(),
            program: Some(program_name()),
            voters: Vec::new(),
            expect_voters: None,
            auto: false,
            only_joins: false,
            mode: replica::Mode::Standard,
            replicas: None,
            has_single_broker: false,
            storage: None,
            has_leader_work: true,
            data_dir: None,
            has_default_data_dir: false,
            default_dir: None,
            metric: None,
            tags: Vec::new(),
            failover: None,
            direct: None,
            list_addresses: None,
            tiebreaker: None,
            fence: None,
            take_over_after: None,
            election_timeout: raft::Options::default().election_timeout,
            heartbeat_interval: None,
            follows_link: true,
            request_timeout: Timeout::each(REQUEST_TIMEOUT).or_longer(),
            ring: None,
            hand_over: Some(HandOver::default()),
            follows_clear_changes: false,
            stall_timeout: Some(STALL_TIMEOUT),
            autopilot: None,
            witness: false,
            legacy: None,
            extensions: Vec::new(),
            one_session: false,
            log_function: None,
            stderr_warnings: true,
        }
    }
}

/// # Common settings
impl NodeBuilder {
    /// Sets the node's metric. The lowest metric is preferred as leader, and any metric is better than none.
    ///
    /// The metric is only a preference, and never affects safety. [`RaftNode::set_metric`] changes it later.
    pub fn metric(mut self, metric: f64) -> NodeBuilder {
        self.metric = Some(metric);
        self
    }

    /// Sets the cluster's name, so that several clusters can share a broker. The default is `default`.
    ///
    /// Without a name, a node of [`RaftNode::elect`] stops if the leader is another program.
    pub fn cluster(mut self, cluster: impl Into<String>) -> NodeBuilder {
        (self.cluster, self.program) = (cluster.into(), None);
        self
    }

    /// Replaces the name of the executable as the program that a node without a cluster name announces.
    #[doc(hidden)]
    pub fn program(mut self, name: Option<&str>) -> NodeBuilder {
        self.program = self.program.and(name).map(str::to_owned);
        self
    }

    /// Sets the secret with which the nodes encrypt and authenticate their messages. A broker on another machine
    /// requires one.
    pub fn cluster_key(mut self, key: ClusterKey) -> NodeBuilder {
        self.ring = Some(KeyRing::of(key));
        self
    }

    /// Sets the cluster keys, as read from a [`KeyFile`](crate::KeyFile). The first encrypts, and all are accepted.
    pub fn keys(mut self, keys: KeyRing) -> NodeBuilder {
        self.ring = Some(keys);
        self
    }

    /// Runs without a cluster key. This is allowed only with a broker on this machine, or a
    /// [trusted](crate::Mqtt::trust_broker) one.
    pub fn insecure(mut self) -> NodeBuilder {
        self.ring = Some(KeyRing::insecure());
        self
    }

    /// Sets the directory for this node's log. It is required, except after [`RaftNode::elect`]. No two nodes may share
    /// one, and a node that loses it is a new node, without a vote.
    pub fn data_dir(mut self, data_dir: impl Into<PathBuf>) -> NodeBuilder {
        self.data_dir = Some(data_dir.into());
        self
    }

    /// Adds a tag, such as a location or a capability, which other nodes see in [`presence`](crate::presence).
    ///
    /// A node can have 16 tags. Keys have 1 to 64 bytes and values up to 256, without control characters. Setting a key
    /// again replaces its value. [`RaftNode::set_tags`] changes the tags later.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> NodeBuilder {
        self.tags.push((key.into(), value.into()));
        self
    }

    /// Sets the topic prefix, which can have up to three levels. The default is `raft`.
    ///
    /// One that begins with `$`, such as `$raft`, keeps the nodes' messages from clients that subscribe to `#`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> NodeBuilder {
        self.prefix = prefix.into();
        self
    }
}

/// # Timing
impl NodeBuilder {
    /// Sets the longest downtime after the leader's machine fails: 1 s to 15 min, or from 500 ms with
    /// [`direct`](Self::direct).
    ///
    /// The election timeout, lease, heartbeat interval and MQTT keep-alive are derived from it, unless you set them.
    /// See `docs/cli.md`.
    ///
    /// The time is an upper bound that also holds if the leader loses power, so the [lease](crate::Status::lease) is much
    /// shorter. A time of 10 s outlasts stalls, but at a round trip of 300 ms its lease is below the default.
    ///
    /// With [`RaftNode::elect`], all nodes must use the same value, or two can lead at once.
    pub fn failover(mut self, time: Duration) -> NodeBuilder {
        self.failover = Some(time);
        self
    }

    /// Sets how long the work in [`RaftNode::try_lead`] may block its thread. The default is 8 s.
    ///
    /// After that time the status shows the stall, and the node hands over as soon as the work has returned. **Work that
    /// cannot be stopped ends the process with exit code 70.** That happens when it has kept another node or a shutdown
    /// waiting until a minute beyond this time, or still runs this long after its lease has ended. With `None` or zero the
    /// work may take any time, and the lead stays meanwhile.
    ///
    /// The node does not see a thread of `spawn_blocking`, which outlives the future that awaits it. Give such a thread one
    /// short step at a time, and check [`is_stop_requested`](crate::Leadership::is_stop_requested) before each, so that a
    /// hand-over waits for it. Only the fencing token protects against a step that outlasts the lease.
    pub fn stall_timeout(mut self, timeout: impl Into<Option<Duration>>) -> NodeBuilder {
        self.stall_timeout = timeout.into().filter(|timeout| !timeout.is_zero());
        self
    }

    /// Sets when this node, as leader, hands over to one with a better metric. With `None`, it never does.
    ///
    /// After [`RaftNode::initialize`], the default is [`HandOver::default`]: the other metric must be better for 5 s,
    /// and this node must have led for 10 s. [`RaftNode::elect`] reacts faster.
    pub fn hand_over(mut self, hand_over: Option<HandOver>) -> NodeBuilder {
        self.hand_over = hand_over;
        self.follows_clear_changes = false;
        self
    }

    /// Sets the timeout of reads and writes. The default is 10 s, and grows on a slow link or disk.
    pub fn request_timeout(mut self, timeout: Duration) -> NodeBuilder {
        self.request_timeout = Timeout::each(timeout);
        self
    }

    /// Sets how long a voter waits for a silent leader, from 50 ms to 10 min.
    ///
    /// The default is 1 s, and grows on a slow or stalling link. A value set here is fixed. It also becomes the leader's lease when
    /// the cluster is formed, so all voters must use the same value at their first start. That lease stays in the data
    /// directories until you run `mqraft settings --lease auto`. At 40 s, an idle cluster sends almost no messages. See
    /// `docs/cli.md`.
    ///
    /// With [`RaftNode::elect`], all nodes must use the same value at every start, or two can lead at once.
    pub fn election_timeout(mut self, timeout: Duration) -> NodeBuilder {
        self.election_timeout = timeout;
        self.follows_link = false;
        self
    }

    /// Sets how often an idle leader sends a heartbeat.
    ///
    /// The interval defaults to two fifths of the election timeout, and can be at most half of it. A leader never
    /// waits longer than two fifths of its lease.
    pub fn heartbeat_interval(mut self, interval: Duration) -> NodeBuilder {
        self.heartbeat_interval = Some(interval);
        self
    }
}

/// # Forming a cluster
///
/// A node of [`RaftNode::elect`] needs none of these.
impl NodeBuilder {
    /// Names the nodes that vote. Pass the same list on every node.
    ///
    /// All of them must be running at the cluster's first start. A node that is not in the list follows without a vote.
    /// A voter that has lost its data needs `mqraft member replace` to vote again.
    pub fn voters<T: Into<String>>(mut self, voters: impl IntoIterator<Item = T>) -> NodeBuilder {
        self.voters = voters.into_iter().map(Into::into).collect();
        self
    }

    /// Joins the existing cluster, or creates one, without a list of voters.
    ///
    /// If there is no cluster after a second, the node with the smallest name creates it. The number of voters grows
    /// from one to three and five as nodes join, and a node that is [shut down](RaftNode::shutdown) passes its vote on.
    ///
    /// **Nodes that cannot hear each other may create two clusters.** When those meet, one gives way, as
    /// `docs/operations.md` describes. With [`join`](Self::join) on all nodes but one, that happens only if that one
    /// loses its data. To rule it out, name the
    /// [`voters`](Self::voters).
    pub fn auto(mut self) -> NodeBuilder {
        self.auto = true;
        self
    }

    /// Like [`auto`](Self::auto), but waits for a cluster instead of creating one. A node with a new disk then cannot
    /// create a second cluster while the others are still booting.
    pub fn join(mut self) -> NodeBuilder {
        self.only_joins = true;
        self.auto()
    }

    /// Forms the cluster once this many new nodes, from 1 to 9, are running. Those with the smallest names vote.
    ///
    /// **This is safe only if fewer than twice that number are ever started with this setting.** A node that loses its
    /// data directory counts again. Otherwise two groups that cannot hear each other may form two clusters, so prefer
    /// [`voters`](Self::voters).
    pub fn expect_voters(mut self, expect: u32) -> NodeBuilder {
        self.expect_voters = Some(expect);
        self
    }

    /// Makes this node a witness, which votes and stores the log but holds no state.
    ///
    /// Two full nodes and a witness survive the loss of any one. A witness serves no reads or writes, and
    /// [`RaftNode::is_leader`] is never true on it. To add one to an existing cluster, use `mqraft member add
    /// --witness`.
    pub fn witness(mut self) -> NodeBuilder {
        self.witness = true;
        self
    }

    /// Automatically replaces an unresponsive voter with a node that has no vote.
    ///
    /// This is off by default. Use the same setting on all voters.
    pub fn autopilot(mut self, autopilot: Autopilot) -> NodeBuilder {
        self.autopilot = Some(autopilot);
        self
    }
}

/// # Two machines
impl NodeBuilder {
    /// Sets how a cluster of two nodes decides which one continues alone: `"broker"` or `"none"`.
    ///
    /// Use the same value on both nodes. The default is `"none"`, except after [`RaftNode::elect`]. See `docs/pair.md`.
    ///
    /// **`"broker"` trusts the broker to be a single process.** With a clustered or bridged broker, both nodes may
    /// continue.
    pub fn tiebreaker(mut self, tiebreaker: impl Into<String>) -> NodeBuilder {
        self.tiebreaker = Some(tiebreaker.into());
        self
    }

    /// Sets a shell command that powers off the other machine of a pair, so that this node can continue alone.
    ///
    /// Set it on both nodes. The command gets the other node's name in `MQRAFT_PEER`. It is killed after 60 s, or when
    /// that node answers. See `docs/pair.md`.
    ///
    /// **The command must exit with 0 only if the other machine was off at some time after the command started.**
    pub fn fence(mut self, command: impl Into<String>) -> NodeBuilder {
        self.fence = Some(command.into());
        self
    }

    /// Lets one node of a pair continue even when the tiebreaker cannot decide, once it has been connected to the
    /// broker for `time` without hearing from its peer.
    ///
    /// Set it on both nodes. It requires a tiebreaker and a single broker, and must be at least twice the failover
    /// time. See `docs/pair.md`.
    ///
    /// **Writes that only the peer had are lost.** The peer saves them in a snapshot when it returns.
    pub fn take_over_after(mut self, time: Duration) -> NodeBuilder {
        self.take_over_after = Some(time);
        self
    }
}

/// # Connections
impl NodeBuilder {
    /// Listens for direct connections from other nodes on `ADDRESS:PORT`, such as `0.0.0.0:7374`.
    ///
    /// The default is `off`, which opens no port. Port 0 picks a free port, and tries to keep it across restarts.
    ///
    /// Nodes exchange and remember their addresses, so the cluster keeps working while the broker is down. So does a
    /// [`Client`](crate::Client) on a node's machine. With a `direct://HOST:PORT` URL in [`Mqtt::new`], no broker is
    /// needed at all.
    ///
    /// Only holders of the cluster key can connect. Without a key, the address must be a loopback address. See
    /// `docs/choosing.md`.
    pub fn direct(mut self, address: impl Into<String>) -> NodeBuilder {
        self.direct = Some(address.into());
        self
    }

    /// Sets a function that lists the addresses to announce for a [`direct`](Self::direct) listener on `0.0.0.0` or
    /// `[::]`.
    ///
    /// The function is called every few seconds, and may block. By default, or if it fails, the node announces the
    /// addresses from which it reaches its brokers and default routers.
    #[doc(hidden)]
    pub fn direct_addresses(mut self, list: fn() -> std::io::Result<Vec<IpAddr>>) -> NodeBuilder {
        self.list_addresses = Some(list);
        self
    }

    /// Uses a single broker connection.
    ///
    /// Set this if the broker allows only one session per user or client id. It rules out
    /// [`messaging`](crate::messaging).
    pub fn one_session(mut self) -> NodeBuilder {
        self.one_session = true;
        self
    }

    /// Says that this program watches the leader only to report it, so the lease need not outlast stalls.
    #[doc(hidden)]
    pub fn without_leader_work(mut self) -> NodeBuilder {
        self.has_leader_work = false;
        self
    }
}

/// # Nodes of node-raft-over-mqtt 1.2.1
impl NodeBuilder {
    /// Makes nodes of node-raft-over-mqtt 1.2.1 follow this cluster's leader. `prefix` is the common name of their
    /// certificates.
    ///
    /// Set it on all nodes. The 1.2.1 nodes appear in [`presence`](crate::presence), but neither vote nor lead. See
    /// `docs/legacy.md`.
    ///
    /// At most 4,096 of them are counted, and none whose name is longer than 128 bytes. One whose metric is `NaN` stands
    /// for election at every heartbeat, and one with `-Infinity` gives way only to a higher term.
    pub fn legacy(mut self, prefix: impl Into<String>) -> NodeBuilder {
        self.legacy = Some(prefix.into());
        self
    }

    /// Uses the topics of node-raft-over-mqtt 1.2.1, which are under `<name>/raft`.
    ///
    /// `name` is the common name of the client certificate, or empty if there is none. This sets
    /// [`prefix`](Self::prefix), [`cluster`](Self::cluster) and [`legacy`](Self::legacy). It also accepts names that
    /// are not valid prefixes, such as a URL, but a [`Client`](crate::Client) cannot reach such a cluster.
    pub fn common_name(mut self, name: &str) -> NodeBuilder {
        let map = common_name::prefix_map(name);
        for options in &mut self.mqtt.brokers {
            options.prefix_map.clone_from(&map);
        }
        let prefix = map.as_ref().map_or(name, |map| map.local.as_str());
        self.prefix(prefix)
            .cluster(common_name::CLUSTER)
            .legacy(prefix)
    }
}

/// # Logging
impl NodeBuilder {
    /// Sets a function that receives every line of the node's log, in addition to `tracing`. It must neither block nor
    /// panic.
    pub fn log_function(mut self, log: impl Fn(&str) + Send + Sync + 'static) -> NodeBuilder {
        self.log_function = Some(Arc::new(log));
        self
    }

    /// Sets whether the node prints its warnings to stderr while the program has neither a `tracing` subscriber nor a
    /// [`log_function`](Self::log_function). This is on by default, and limited to 30 lines in ten minutes.
    pub fn stderr_warnings(mut self, is_on: bool) -> NodeBuilder {
        self.stderr_warnings = is_on;
        self
    }
}

impl NodeBuilder {
    /// Changes the settings of an extension, and adds the extension first if it is new. For the crate `integrations`.
    #[doc(hidden)]
    pub fn extend<T: ExtensionSettings + Default>(
        mut self,
        change: impl FnOnce(&mut T),
    ) -> NodeBuilder {
        let mut all = self.extensions.iter_mut();
        match all.find_map(|it| (&mut **it as &mut dyn Any).downcast_mut()) {
            Some(settings) => change(settings),
            None => {
                let mut settings = T::default();
                change(&mut settings);
                self.extensions.push(Box::new(settings));
            }
        }
        self
    }
}
