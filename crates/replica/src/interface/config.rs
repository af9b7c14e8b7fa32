//! The settings of a node, and why it may not start with them.

use std::time::Duration;

use protocol::channel::keys::{ClusterKey, KeyRing};
use protocol::name::{Metric, Name};
use protocol::state::bounds::Bounds;
use protocol::tags::Tags;
use protocol::topic::PrefixError;
use protocol::wire::Tiebreaker;
use raft::{NodeKey, Settings};

use crate::failover::Failover;
use crate::formation::Plan;
use crate::interface::Bequest;
use crate::mode::Mode;
use crate::service_records::ServiceRecords;

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name.
    pub name: Name,
    /// The node id: drawn when the data directory was made, and stored there.
    pub key: NodeKey,
    /// The prefix before the cluster's name in every topic.
    pub prefix: String,
    /// The cluster's name.
    pub cluster: Name,
    /// The nodes that form the cluster, if it is formed now.
    pub plan: Plan,
    /// Whether the rules of `elect` apply.
    pub mode: Mode,
    /// With [`Mode::Elect`]: the most processes that ever run at once. A leader needs the backing of more than half.
    pub replicas: Option<u8>,
    /// With [`Mode::Elect`]: how long the data directory lasts.
    pub storage: Storage,
    /// Whether voters that stop together are being scaled down, and not powered off. They then pass their votes on.
    pub scales_down: bool,
    /// The node's metric at start.
    pub metric: Metric,
    /// The node's tags.
    pub tags: Tags,
    /// The cluster's settings, if it is formed now.
    pub settings: Settings,
    /// Whether the user has chosen the lease of `settings`, by setting the election timeout.
    pub fixes_lease: bool,
    /// Whether the program may do work that depends on the leader's lease. Only then does the lease grow for stalls.
    pub has_leader_work: bool,
    /// The node's own timing and bounds.
    pub raft: raft::Options,
    /// The failover time from which `raft` is derived. The leader chooses the lease by the failover times of all
    /// voters.
    pub failover: Option<Failover>,
    /// The tiebreaker that lets one of two voters continue without the other. [`Tiebreaker::Broker`] needs exactly one
    /// broker.
    pub tiebreaker: Option<Tiebreaker>,
    /// How long the peer must be silent on the broker before this node takes over. This needs a tiebreaker and exactly
    /// one broker.
    pub take_over_after: Option<Duration>,
    /// The last file of [`Effect::SavePairNotes`](crate::Effect::SavePairNotes), if the data directory has one.
    pub pair_notes: Option<bytes::Bytes>,
    /// A number that differs for each boot of the machine. Within one boot, times of different processes can be compared.
    pub boot: Option<u64>,
    /// A number that all nodes on this machine share.
    pub machine: Option<u64>,
    /// Whether a client on this machine may send through the broker and through the node's listener at once.
    pub has_local_clients: bool,
    /// The knowledge that this node inherits from its predecessors.
    pub bequest: Bequest,
    /// How to read the records of services. Default: there are none.
    pub services: ServiceRecords,
    /// The cluster keys.
    pub ring: KeyRing,
    /// The program's version, shown in its status.
    pub version: String,
    /// When a leader hands over to a voter with a better metric; `None`: only when asked.
    pub hand_over: Option<HandOver>,
    /// Whether an advantage that is too large to be jitter needs only half a second, in place of the hold time.
    pub follows_clear_changes: bool,
    /// How a leader keeps the number of voters; `None`: only operators change it.
    pub autopilot: Option<Autopilot>,
    /// The program to announce, if the node has not been told a cluster.
    pub program: Option<String>,
    /// The program vouches that all nodes use one broker process.
    pub has_single_broker: bool,
    /// How long a leader that hands over waits for [`Input::Relinquished`](crate::Input::Relinquished). If that does
    /// not arrive, the successor waits for the lease to expire. The default is 10 s.
    pub relinquish_timeout: Duration,
    /// Whether the node is a witness, which stores the log for others, applies nothing, and leads only to hand over.
    pub witness: bool,
    /// The brokers that the node uses at the same time, in human-readable form and in the order of their
    /// [`Link`](crate::Link)s. The node's status names those that are unreachable.
    pub brokers: Vec<String>,
    /// False for a node that has direct paths alone. [`Link::DIRECT`](crate::Link::DIRECT) then stands for the broker
    /// whose answer a fence waits for.
    pub has_broker: bool,
    /// How much the replicated state holds. For tests: see [`Bounds`].
    pub bounds: Bounds,
}

impl Config {
    /// Returns the settings of a node that forms its cluster with `voters`, or observes it if it is not among them. The
    /// node runs in insecure mode until a key is given.
    pub fn new(name: Name, key: NodeKey, cluster: Name, voters: Vec<Name>) -> Config {
        Config {
            name,
            key,
            prefix: "raft".to_owned(),
            cluster,
            plan: Plan::Voters(voters),
            metric: Metric::default(),
            tags: Tags::default(),
            settings: Settings::default(),
            fixes_lease: false,
            has_leader_work: true,
            raft: raft::Options {
                follows_link: true,
                ..raft::Options::default()
            },
            failover: None,
            tiebreaker: None,
            take_over_after: None,
            pair_notes: None,
            boot: None,
            machine: None,
            has_local_clients: false,
            bequest: Bequest::default(),
            services: ServiceRecords::NONE,
            ring: KeyRing::insecure(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            hand_over: Some(HandOver::default()),
            follows_clear_changes: false,
            mode: Mode::Standard,
            replicas: None,
            storage: Storage::Disk,
            scales_down: false,
            autopilot: None,
            program: None,
            has_single_broker: false,
            relinquish_timeout: Duration::from_secs(10),
            witness: false,
            brokers: Vec::new(),
            has_broker: true,
            bounds: Bounds::default(),
        }
    }

    /// Seals frames with `key`.
    pub fn with_key(self, key: ClusterKey) -> Config {
        Config {
            ring: KeyRing::of(key),
            ..self
        }
    }

    /// The tiebreaker that the node uses. With `replicas`, it would let both sides of a partitioned broker continue.
    pub(crate) fn effective_tiebreaker(&self) -> Option<Tiebreaker> {
        self.tiebreaker
            .filter(|_| !self.witness && self.replicas.is_none())
    }

    /// The longest lease that a node with this configuration holds.
    pub(crate) fn longest_lease(&self) -> Duration {
        let for_failover = self.failover.map(|it| it.long_lease(Duration::ZERO));
        Settings::LONG_LEASE.max(for_failover.unwrap_or(self.settings.lease()))
    }
}

/// How long a data directory lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// The directory survives the end of the process and a loss of power.
    Disk,
    /// This node's directory was found to be in memory.
    Memory,
    /// The program has declared that the directories of all its nodes end with their processes.
    Ephemeral,
}

impl Storage {
    /// Whether the directory counts as lost once its process has ended.
    pub fn is_ephemeral(self) -> bool {
        self != Storage::Disk
    }
}

/// The conditions under which a leader hands over to a node with a better metric.
///
/// If the nodes choose their voters themselves, that node is given a vote first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HandOver {
    /// How much lower the other metric must be. With the default of 0, any lower metric is enough.
    pub hysteresis: f64,
    /// How long the other metric must stay lower. The default is 5 s. A difference within its own recent jitter needs
    /// eight times as long.
    pub hold: Duration,
    /// The minimum time for which a leader stays. The default is 10 s. It doubles with each leader change in the last
    /// hour, up to 64 times. With zero, only `hold` applies.
    pub tenure: Duration,
}

impl HandOver {
    /// For programs that only want a leader: every lasting change is followed, however often the lead has moved.
    #[doc(hidden)]
    pub const EAGER: HandOver = HandOver {
        hysteresis: 0.0,
        hold: Duration::from_millis(3_500),
        tenure: Duration::ZERO,
    };
}

impl Default for HandOver {
    fn default() -> HandOver {
        HandOver {
            hysteresis: 0.0,
            hold: Duration::from_secs(5),
            tenure: Duration::from_secs(10),
        }
    }
}

/// Settings for replacing failed voters automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Autopilot {
    /// The desired number of voters: 3, 5 or 7.
    pub target: usize,
    /// How long a voter must have been silent, and its replacement online. The default is 5 min.
    pub dwell: Duration,
}

impl Autopilot {
    /// Keeps `target` voters, with the default `dwell`.
    pub fn of(target: usize) -> Autopilot {
        let dwell = Duration::from_mins(5);
        Autopilot { target, dwell }
    }

    /// The number of voters that must answer before anything is changed, which is a majority of the target.
    pub(crate) fn floor(self) -> usize {
        self.target / 2 + 1
    }
}

/// Why a node cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The prefix is not valid in a topic.
    #[error(transparent)]
    Prefix(#[from] PrefixError),
    /// The formation record on disk cannot be read.
    #[error("the formation record in the data directory cannot be read: {0}")]
    Formation(String),
    /// The disk has a log but no formed cluster, because the program that created it did not finish.
    #[error("the data directory holds a log but no record of its cluster")]
    Unfinished,
    /// The node agreed to form its cluster as a witness and is a data node now, or the reverse.
    #[error(
        "this node has promised to form a cluster as a witness and was started as a data node, or the reverse: start it as before (`mqraft witness` or `mqraft node`)"
    )]
    Witness,
}
