//! The settings of a node before its start, which is in `runtime/start.rs`.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use integrations::WriteAccess;
use replica::{Autopilot, ClusterKey, HandOver, KeyRing};

use crate::brokers::common_name;
use crate::brokers::connection::Mqtt;
use crate::direct::setting::ListAddresses;
use crate::handle::node::RaftNode;
use crate::log::LogFunction;
use crate::timeout::Timeout;

/// The levels before the cluster's name in every topic, unless said otherwise.
pub const DEFAULT_PREFIX: &str = "raft";

/// The cluster's name, unless said otherwise.
pub const DEFAULT_CLUSTER: &str = "default";

/// How long a request may take, unless said otherwise.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The default of [`NodeBuilder::stall_timeout`].
const STALL_TIMEOUT: Duration = Duration::from_secs(8);

/// Builds a [`RaftNode`].
#[must_use]
pub struct NodeBuilder {
    pub(crate) mqtt: Mqtt,
    pub(crate) id: String,
    pub(crate) prefix: String,
    pub(crate) cluster: String,
    pub(crate) voters: Vec<String>,
    pub(crate) expect_voters: Option<u32>,
    pub(crate) auto: bool,
    pub(crate) only_joins: bool,
    pub(crate) refounds: bool,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) has_default_data_dir: bool,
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
    pub(crate) frame_version: u8,
    pub(crate) witness: bool,
    pub(crate) legacy: Option<String>,
    pub(crate) home_assistant: Option<String>,
    pub(crate) requests: Option<WriteAccess>,
    pub(crate) mirror: Vec<String>,
    pub(crate) one_session: bool,
    pub(crate) opens_sessions: bool,
    pub(crate) log_function: Option<LogFunction>,
    pub(crate) stderr_warnings: bool,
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

impl RaftNode {
    /// The node `id` that meets its cluster at `mqtt`.
    pub fn initialize(mqtt: Mqtt, id: impl Into<String>) -> NodeBuilder {
        NodeBuilder {
            mqtt,
            id: id.into(),
            prefix: DEFAULT_PREFIX.to_owned(),
            cluster: DEFAULT_CLUSTER.to_owned(),
            voters: Vec::new(),
            expect_voters: None,
            auto: false,
            only_joins: false,
            refounds: false,
            data_dir: None,
            has_default_data_dir: false,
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
            frame_version: replica::VERSION,
            witness: false,
            legacy: None,
            home_assistant: None,
            requests: None,
            mirror: Vec::new(),
            one_session: false,
            opens_sessions: false,
            log_function: None,
            stderr_warnings: true,
        }
    }
}

impl NodeBuilder {
    /// The levels before the cluster's name in every topic, up to three; default `raft`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> NodeBuilder {
        self.prefix = prefix.into();
        self
    }

    /// The cluster's name; default `default`.
    pub fn cluster(mut self, cluster: impl Into<String>) -> NodeBuilder {
        self.cluster = cluster.into();
        self
    }

    /// The nodes that form the cluster and vote, the same list on each. Their first start needs
    /// all of them. A node that is not among them, or an empty list, is an observer: it follows
    /// without a vote.
    pub fn voters<T: Into<String>>(mut self, voters: impl IntoIterator<Item = T>) -> NodeBuilder {
        self.voters = voters.into_iter().map(Into::into).collect();
        self
    }

    /// Makes the node a witness: it stores the log and votes, so that two more nodes that hold the
    /// state survive the loss of any one of the three. It applies nothing, answers no reads, takes
    /// no writes and leads only to hand over; [`RaftNode::is_leader`] is never true here.
    ///
    /// The other voters learn it when the cluster is formed; a witness that is added later is added
    /// as one (`mqraft member add --witness`).
    pub fn witness(mut self) -> NodeBuilder {
        self.witness = true;
        self
    }

    /// In place of [`NodeBuilder::voters`]: the cluster is formed by so many of the empty nodes
    /// that expect this number, 1 to 9; those of the smallest names vote, the others follow.
    ///
    /// **Safe only while fewer than twice as many nodes are ever started so**, a node that lost
    /// its data directory counted again: twice as many that do not all hear each other can form
    /// two clusters. Name the voters where you can.
    pub fn expect_voters(mut self, expect: u32) -> NodeBuilder {
        self.expect_voters = Some(expect);
        self
    }

    /// In place of [`NodeBuilder::voters`]: the node joins the cluster that is there, or founds it.
    ///
    /// Among such nodes, the one with the smallest name founds the cluster, after it has listened for a second. Votes
    /// follow the nodes: one voter, then three, then five.
    ///
    /// **Two nodes that do not hear each other may found two clusters.** When those meet, one gives
    /// way: docs/operations.md. Where that must not happen, let all nodes but one only [`join`](Self::join), or name
    /// the voters.
    pub fn auto(mut self) -> NodeBuilder {
        self.auto = true;
        self
    }

    /// As [`auto`](Self::auto), but the node waits for a cluster instead of founding one. So with a new disk it
    /// cannot found a second cluster while the others are still booting.
    pub fn join(mut self) -> NodeBuilder {
        self.only_joins = true;
        self.auto()
    }

    /// Like [`auto`](Self::auto), but a cluster that holds no keys is replaced by a new one when a majority of its voters
    /// has been gone for 5 s. The remaining nodes empty their data directories for that. [`RaftNode::elect`] includes this.
    ///
    /// Fencing tokens keep growing in the new cluster, as far as a remaining node, the broker or a clock that is set can
    /// tell. **This trusts one broker process.** Behind a cut bridge, a node may lead beside the other side's leader.
    pub fn refound(mut self) -> NodeBuilder {
        self.refounds = true;
        self.auto()
    }

    /// Sets the directory for this node's log. It is required, except after [`RaftNode::elect`]. No two nodes may share
    /// one, and a node that loses it is a new node, without a vote.
    pub fn data_dir(mut self, data_dir: impl Into<PathBuf>) -> NodeBuilder {
        self.data_dir = Some(data_dir.into());
        self
    }

    /// Listens for the other nodes on `ADDRESS:PORT`, such as `0.0.0.0:7374`; port 0 picks one, and keeps it over
    /// restarts where it can. Default `off`: no port is opened.
    ///
    /// Nodes tell each other their addresses, keep them in their data directories, and speak MQTT directly beside the
    /// broker. So the cluster goes on while the broker is away, and so does a [`Client`](crate::Client) on a node's
    /// machine. With the address of another node in [`Mqtt::new`], as `direct://HOST:PORT`, no broker is needed at all.
    /// Only holders of the cluster key get in; without a key, the address must be a loopback one. See docs/direct.md.
    pub fn direct(mut self, address: impl Into<String>) -> NodeBuilder {
        self.direct = Some(address.into());
        self
    }

    /// Lets `list` name the addresses that are announced for a [`direct`](Self::direct) listener on `0.0.0.0` or `[::]`,
    /// on a machine with several networks or with floating addresses. It is asked every few seconds, and may block. By
    /// default, and where it fails, they are those from which the machine reaches its brokers and its default routers.
    pub fn direct_addresses(mut self, list: fn() -> std::io::Result<Vec<IpAddr>>) -> NodeBuilder {
        self.list_addresses = Some(list);
        self
    }

    /// Says something of the node beside its name: where it stands, what it can do. All nodes and clients
    /// see it in the list of active nodes. At most 16 tags; a key has 1 to 64 bytes, a value at most 256,
    /// neither a control character. Of a key that comes twice the last value counts.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> NodeBuilder {
        self.tags.push((key.into(), value.into()));
        self
    }

    /// The node's preference to lead: lower is better, and any is better than none, the default. It
    /// decides which node stands first, never which may win.
    pub fn metric(mut self, metric: f64) -> NodeBuilder {
        self.metric = Some(metric);
        self
    }

    /// How long a service may be down after its machine vanishes: 1 s to 15 min, or from 500 ms with
    /// [`direct`](Self::direct). The election timeout, the leader's
    /// lease, heartbeats and the MQTT keep-alive follow from it unless they are set: docs/timing.md.
    pub fn failover(mut self, time: Duration) -> NodeBuilder {
        self.failover = Some(time);
        self
    }

    /// With `"broker"`, the broker decides which of two nodes goes on when the other is missing; `"none"` is the default.
    /// To be given to both: docs/pair.md.
    ///
    /// **It trusts one broker process.** With a clustered or bridged broker both nodes may go on.
    pub fn tiebreaker(mut self, tiebreaker: impl Into<String>) -> NodeBuilder {
        self.tiebreaker = Some(tiebreaker.into());
        self
    }

    /// A shell command that switches the other machine of a pair off, so that this node may go on alone. To be given to
    /// both: docs/pair.md. `MQRAFT_PEER` names the other node, and the command has 60 s. It is killed if that node answers.
    ///
    /// **It must end with 0 only if that machine was off at some moment after the command began.**
    pub fn fence(mut self, command: impl Into<String>) -> NodeBuilder {
        self.fence = Some(command.into());
        self
    }

    /// Lets a node of a pair go on where its tiebreaker cannot decide, once it has reached the broker for so long without
    /// a sign of its peer. It needs a tiebreaker and one broker, and is at least twice the failover time. To be given to
    /// both: docs/pair.md.
    ///
    /// **Writes that only the peer had are missing afterwards.** The peer keeps them in a snapshot when it returns.
    pub fn take_over_after(mut self, time: Duration) -> NodeBuilder {
        self.take_over_after = Some(time);
        self
    }

    /// The time that a voter waits for a silent leader. 50 ms to 10 min; by default 1 s, and more on a
    /// slow link. A value that is given here stays as it is. It is also
    /// the lease that the cluster is formed with, so the voters must agree on it at their first
    /// start. With 40 s an idle cluster says next to nothing, for brokers where messages are paid
    /// for. How to choose it: docs/timing.md.
    pub fn election_timeout(mut self, timeout: Duration) -> NodeBuilder {
        self.election_timeout = timeout;
        self.follows_link = false;
        self
    }

    /// The interval of heartbeats of a leader with nothing else to say. At most half the election
    /// timeout; default two fifths of it, and while it leads never longer than two fifths of the lease.
    pub fn heartbeat_interval(mut self, interval: Duration) -> NodeBuilder {
        self.heartbeat_interval = Some(interval);
        self
    }

    /// The conditions on which this node, while it leads, hands over to a voter with a better
    /// metric; `None`: only when it is asked to. Default: after 5 s, and not before it has led for
    /// 10 s.
    pub fn hand_over(mut self, hand_over: Option<HandOver>) -> NodeBuilder {
        self.hand_over = hand_over;
        self.follows_clear_changes = false;
        self
    }

    /// Sets how long the work in [`RaftNode::lead`] may block its thread before another node takes over. The default is
    /// 8 s, and `None` or zero allows any time.
    ///
    /// A blocked call cannot be interrupted, so it may still be running when the next leader starts. Move work that blocks
    /// on purpose to `tokio::task::spawn_blocking`.
    pub fn stall_timeout(mut self, timeout: impl Into<Option<Duration>>) -> NodeBuilder {
        self.stall_timeout = timeout.into().filter(|timeout| !timeout.is_zero());
        self
    }

    /// Keeps the number of voters while this node leads: a voter that stays silent gives its vote
    /// to an observer. Off by default; to be the same on all voters.
    pub fn autopilot(mut self, autopilot: Autopilot) -> NodeBuilder {
        self.autopilot = Some(autopilot);
        self
    }

    /// The time that a request waits for its answer; by default 10 s, and more on a slow link or disk.
    pub fn request_timeout(mut self, timeout: Duration) -> NodeBuilder {
        self.request_timeout = Timeout::each(timeout);
        self
    }

    /// The secrets that the members share while one replaces the other: the first seals, all are
    /// accepted. See [`crate::KeyFile`].
    pub fn keys(mut self, keys: KeyRing) -> NodeBuilder {
        self.ring = Some(keys);
        self
    }

    /// The secret that the members share. This or [`NodeBuilder::insecure`] is required.
    pub fn cluster_key(mut self, key: ClusterKey) -> NodeBuilder {
        self.ring = Some(KeyRing::of(key));
        self
    }

    /// Frames without a key: only for a broker on this machine, or one that
    /// [stands for the key](crate::Mqtt::trust_broker).
    pub fn insecure(mut self) -> NodeBuilder {
        self.ring = Some(KeyRing::insecure());
        self
    }

    /// The newest frame version to speak, 1 to 3, for a rolling upgrade or downgrade; default 3. At
    /// 1 the node does as a build that knows no newer one, and while it is there no node begins
    /// what that would not understand: no change of members, no transfer of the lead.
    pub fn frame_version(mut self, newest: u8) -> NodeBuilder {
        self.frame_version = newest;
        self
    }

    /// Keeps a fleet of node-raft-over-mqtt 1.2.1 nodes, whose certificates have this common name, as
    /// followers of this cluster's leader: docs/legacy.md. Off by default; to be given to all nodes
    /// of one cluster. They count as there in [`RaftNode::presence_manager`], in the role
    /// [`crate::LEGACY_ROLE`], and neither vote nor lead.
    pub fn legacy(mut self, prefix: impl Into<String>) -> NodeBuilder {
        self.legacy = Some(prefix.into());
        self
    }

    /// Keeps all topics where node-raft-over-mqtt 1.2.1 has them: below `<name>/raft`, for the common name of the
    /// client's certificate, which is empty if it has none. This sets [`prefix`](Self::prefix),
    /// [`cluster`](Self::cluster) and [`legacy`](Self::legacy).
    ///
    /// It also takes names that `prefix` refuses, such as the empty one or a URL. A [`crate::Client`] cannot reach
    /// such a cluster.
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

    /// Shows the cluster in Home Assistant, as one device with leader, members and health, by MQTT
    /// discovery below this prefix, there `homeassistant` by default: docs/homeassistant.md. Off by
    /// default; to be given to all voters. [`crate::remove_from_home_assistant`] removes it.
    pub fn home_assistant(mut self, prefix: impl Into<String>) -> NodeBuilder {
        self.home_assistant = Some(prefix.into());
        self
    }

    /// Answers requests of any MQTT client, in JSON, while this node leads: docs/mqtt-api.md. They may
    /// read all keys but the cluster's own, and write where `access` says. Off by default; to be given
    /// to all voters alike.
    ///
    /// Any client that may publish on `<prefix>/<cluster>/req/<name>` can send requests, without the
    /// cluster key: only the broker's access list protects them.
    pub fn requests(mut self, access: WriteAccess) -> NodeBuilder {
        self.requests = Some(access);
        self
    }

    /// Publishes the keys that begin with one of these as retained messages on
    /// `<prefix>/<cluster>/kv/<key>`, while this node leads: docs/mqtt-api.md. An empty prefix is all
    /// keys but the cluster's own. Off by default; to be given to all voters alike.
    pub fn mirror<T: Into<String>>(mut self, prefixes: impl IntoIterator<Item = T>) -> NodeBuilder {
        self.mirror = prefixes.into_iter().map(Into::into).collect();
        self
    }

    /// Uses the node's own session with the broker for [`NodeBuilder::requests`] and
    /// [`NodeBuilder::mirror`], where a broker allows a single session for each user or client id.
    /// Without it the node finds that out when it starts, at the price of a short interruption.
    pub fn one_session(mut self) -> NodeBuilder {
        self.one_session = true;
        self
    }

    /// This process opens further sessions with the broker as the same user, as a dashboard does. The node finds out
    /// when it starts whether the broker allows them: [`RaftNode::allows_sessions`].
    pub fn opens_sessions(mut self) -> NodeBuilder {
        self.opens_sessions = true;
        self
    }

    /// Called with every line that the node logs, beside `tracing`. [`RaftNode::set_log_function`] replaces it later.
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
