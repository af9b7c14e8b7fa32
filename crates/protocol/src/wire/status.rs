//! How a node is, and the proof that it is alive.

use std::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::NodeKey;
use serde::Serialize;

use crate::channel::keys::Incarnation;
use crate::name::Metric;
use crate::wire::PairStatus;

/// The status that a node reports to a client.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct NodeStatus {
    /// The node's name.
    #[n(0)]
    pub node: String,
    /// The node id.
    #[n(1)]
    pub key: NodeKey,
    /// The node's role, as in the JSON output of `mqraft status`.
    #[n(2)]
    pub role: String,
    /// The node's current term.
    #[n(3)]
    pub term: u64,
    /// The leader that it follows.
    #[n(4)]
    pub leader: Option<String>,
    /// The node's metric: `0.0` if it is unset, and `-0.0` if it is set to 0. See [`NodeStatus::metric_if_set`].
    #[n(5)]
    pub metric: f64,
    /// The last index of its log.
    #[n(6)]
    pub last_index: u64,
    /// The last index that it knows to be committed.
    #[n(7)]
    pub commit_index: u64,
    /// The last index that it has applied.
    #[n(8)]
    pub applied_index: u64,
    /// A checksum over everything that it has applied.
    #[n(9)]
    pub applied_digest: u32,
    /// The store's revision.
    #[n(10)]
    pub revision: u64,
    /// The names of the voters it knows.
    #[n(11)]
    pub voters: Vec<String>,
    /// Whether it was the exclusive leader when it answered.
    #[n(12)]
    pub is_leader: bool,
    /// The version of the program.
    #[n(13)]
    pub version: String,
    /// The id of its process, which changes at each restart.
    #[cbor(n(14), with = "minicbor::bytes")]
    pub incarnation: [u8; 16],
    /// A description of a problem that needs an operator, if there is one.
    #[n(15)]
    pub trouble: Option<String>,
    /// The ids of the cluster keys that it accepts, beginning with the one that it encrypts with. `None` without a key.
    #[n(20)]
    pub keys: Option<Vec<u8>>,
}

impl NodeStatus {
    /// Returns the id of its process.
    pub fn process(&self) -> Incarnation {
        Incarnation(self.incarnation)
    }

    /// Returns the metric, if it is set.
    pub fn metric_if_set(&self) -> Option<f64> {
        let metric = Metric::received(self.metric).ok()?;
        metric.is_set().then(|| metric.value())
    }
}

/// Everything that a node says when it is asked for its status.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeFacts {
    /// Its role and the position of its log.
    pub status: NodeStatus,
    /// The status of its tiebreaker, if it has one.
    pub pair: Option<PairStatus>,
    /// The nodes that it has direct connections with; `None` without `--direct`.
    pub direct_peers: Option<Vec<String>>,
    /// Its problems and its place in the site. Every supported release sends this.
    pub report: Option<NodeReport>,
}

/// A node's problems, and its place in the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeReport {
    /// Its present problems, most serious first.
    #[n(0)]
    pub problems: Vec<Problem>,
    /// A number that is equal for the nodes of one machine; `None` if the node cannot tell.
    #[n(1)]
    pub machine: Option<u64>,
    /// How many brokers it was given.
    #[n(2)]
    pub brokers: u8,
    /// How many of them it has a session with.
    #[n(3)]
    pub connected: u8,
    /// How many of them run on its own machine.
    #[n(4)]
    pub local_brokers: u8,
    /// The result of its test of the paths; `None` while the test is running.
    #[n(5)]
    pub paths: Option<Paths>,
    /// The data that a take-over would give up, if the node waits for one. [`PairStatus::awaits_operator`] shows further waits.
    #[n(6)]
    pub at_stake: Option<AtStake>,
}

/// The data that a node gives up if it stops waiting for other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum AtStake {
    /// The node has no keys, and would start an empty cluster.
    #[n(0)]
    AllKeys,
    /// The writes that only these nodes have. The list is empty if the node's own disk has gone back.
    #[n(1)]
    WritesOf(#[n(0)] Vec<String>),
}

/// Under which conditions a node would lead and work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct Prospects {
    /// How many nodes can elect a leader without the other voters, as those of `elect` can while they store no keys.
    #[n(0)]
    pub min_nodes: Option<u8>,
    /// Why it does not lead although its metric is better than the leader's.
    #[n(1)]
    pub passed_over: Option<Problem>,
    /// Whether its program would work if it led; `None` if the program does not say.
    #[n(2)]
    pub can_work: Option<bool>,
}

/// A consumer, as the leader reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
#[non_exhaustive]
pub struct ConsumerStatus {
    /// The consumer's name.
    #[n(0)]
    pub name: String,
    /// `running`, `waiting`, `connecting`, `unreachable`, `stuck`, `failed` or `missing`. Later versions may add states.
    #[n(1)]
    pub state: String,
    /// The node on which it runs, or `None` if it has failed or is missing.
    #[n(2)]
    pub node: Option<String>,
    /// How many messages the leader's process has handled.
    #[n(3)]
    pub handled: u64,
    /// How many messages are known to be lost, under all leaders.
    #[n(4)]
    pub lost: u64,
    /// The milliseconds since the leader's process last finished a message, or `None` before its first.
    #[n(5)]
    pub idle_ms: Option<u64>,
    /// Why the consumer needs attention, if it does.
    #[n(6)]
    pub problem: Option<Problem>,
    /// How many messages have become dead letters, under all leaders.
    #[cbor(n(7), with = "raft::codec::unless_default", has_nil)]
    pub dead_letters: u64,
    /// How many messages were skipped because they had expired in the consumer, under all leaders.
    #[cbor(n(8), with = "raft::codec::unless_default", has_nil)]
    pub expired: u64,
    /// In the state `waiting`, the milliseconds for which the handler has been answering "not now".
    #[n(9)]
    pub wait_ms: Option<u64>,
    /// In the state `waiting`, the start of the handler's latest cause.
    #[n(10)]
    pub wait_cause: Option<String>,
    /// A kind of loss that the consumer would not notice, with the remedy. It does not change the verdict.
    #[n(11)]
    pub caveat: Option<String>,
    /// The milliseconds for which it has listened without a gap, or `None` while it does not listen.
    ///
    /// An outage of the broker or a lost message is a gap. A failover to a node that has been listening is none.
    #[n(12)]
    pub listening_ms: Option<u64>,
    /// Whether it has handled its backlog, and messages wait for less than a second, or for their batch.
    #[cbor(n(13), with = "raft::codec::unless_default", has_nil)]
    pub is_caught_up: bool,
}

/// The messages that have lately reached a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Paths {
    /// One entry for each other member. Empty on a node that is no member.
    #[n(0)]
    pub peers: Vec<Path>,
    /// The broker is the tiebreaker, and has not delivered this node's flag or its peer's.
    #[n(1)]
    pub misses_flag: bool,
}

/// The ways by which one member's messages reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Path {
    /// The sender.
    #[n(0)]
    pub from: String,
    /// The number of brokers that deliver them.
    #[n(1)]
    pub brokers: u8,
    /// Whether a direct connection delivers them.
    #[n(2)]
    pub is_direct: bool,
}

/// Something that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Problem {
    /// What is wrong.
    #[n(0)]
    pub summary: String,
    /// What to do about it; empty if there is no advice.
    #[n(1)]
    pub remedy: String,
}

impl Problem {
    /// Creates a problem. Neither part ends with a full stop.
    pub fn new(summary: impl Into<String>, remedy: impl Into<String>) -> Problem {
        Problem {
            summary: summary.into(),
            remedy: remedy.into(),
        }
    }
}

/// Both parts on one line.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = match self.remedy.chars().next() {
            None => "",
            Some(first) if first.is_uppercase() => ". ",
            Some(_) => ": ",
        };
        write!(f, "{}{separator}{}", self.summary, self.remedy)
    }
}

/// Asks one node, or all, to prove that they live; see `replica/src/roll_call`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RollCall {
    /// A number that the answer is to contain.
    #[n(0)]
    pub challenge: u64,
    /// Within how many milliseconds to answer, at a random moment.
    #[n(1)]
    pub window_ms: u32,
}

/// Proves that a node lives, and repeats what it last said of itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RollAnswer {
    /// The number that was asked for.
    #[n(0)]
    pub echo: u64,
    /// Its birth, as it stands under `nodes/`.
    #[cbor(n(1), with = "raft::codec")]
    pub birth: Bytes,
}
