//! The status of a node, readable at any time from any thread.

use std::time::SystemTime;

use raft::Role;
use replica::PairStatus;

/// The state of a node. Every change is seen through [`crate::RaftNode::watch_status`].
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node has a session with its broker, or with one of several.
    pub connected: bool,
    /// The node's brokers, in the order in which they were given.
    pub brokers: Vec<Broker>,
    /// The node's role in consensus; `None` while the cluster is not formed.
    pub role: Option<Role>,
    /// Whether it was started as a witness.
    pub witness: bool,
    /// The newest term that it has taken part in.
    pub term: u64,
    /// The leader's name, as far as the node knows.
    pub leader: Option<String>,
    /// The node's metric.
    pub metric: f64,
    /// The leader's metric, as it last said.
    pub leader_metric: Option<f64>,
    /// Whether this node was the only leader for certain when the status was made. For the answer
    /// at this moment ask [`crate::RaftNode::is_leader`].
    pub is_leader: bool,
    /// The last index of the node's log.
    pub last_index: u64,
    /// The last index that the node knows to be committed.
    pub commit_index: u64,
    /// The last index that the node has applied.
    pub applied_index: u64,
    /// A checksum over all that it has applied: equal on nodes with equal `applied_index`.
    pub applied_digest: u32,
    /// The voters of the cluster it is of.
    pub voters: Vec<String>,
    /// The voters it still waits for before the cluster can be formed.
    pub missing_voters: Vec<String>,
    /// The status of the node's tiebreaker, if it was started with one.
    pub pair: Option<PairStatus>,
    /// A problem for an operator, in words; `None` while there is none.
    pub trouble: Option<String>,
    /// The legacy fleet, where the node was started to keep one: [`crate::NodeBuilder::legacy`].
    pub legacy: Option<LegacyStatus>,
}

/// One of a node's brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    /// The broker's URL, without the password.
    pub url: String,
    /// Whether the node has a session with it.
    pub connected: bool,
}

/// A fleet of node-raft-over-mqtt 1.2.1 as this node sees it.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct LegacyStatus {
    /// The number of its nodes that were heard in the last 9 s.
    pub nodes: usize,
    /// Whether none of them stood for election or led in the last 10 s.
    pub follows: bool,
    /// The last of them that led, as far as this process has heard; `None`: none.
    pub leader: Option<LegacyLed>,
}

/// A node of a legacy fleet that led it.
#[derive(Clone, Debug, PartialEq)]
pub struct LegacyLed {
    /// The leader's name.
    pub node: String,
    /// The time when it was last heard to lead, to the second.
    pub heard_at: SystemTime,
}
