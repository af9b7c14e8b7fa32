//! The status of a node, readable at any time from any thread.

use std::time::Duration;
use std::time::SystemTime;

use raft::Role;
use replica::PairStatus;

/// A snapshot of a node's state, from [`RaftNode::status`](crate::RaftNode::status) or
/// [`RaftNode::watch_status`](crate::RaftNode::watch_status).
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node is connected to at least one broker, or may work without one as the last voter of a pair.
    pub connected: bool,
    /// The node's brokers, in the order in which they were given.
    pub brokers: Vec<Broker>,
    /// The node's Raft role, or `None` until the cluster is formed.
    pub role: Option<Role>,
    /// Whether the node was started as a witness.
    pub witness: bool,
    /// The node's current Raft term.
    pub term: u64,
    /// The leader's name, if the node knows one.
    pub leader: Option<String>,
    /// The node's metric.
    pub metric: f64,
    /// The metric that the leader last reported.
    pub leader_metric: Option<f64>,
    /// Whether this node was the exclusive leader when the snapshot was taken. For the current answer, call
    /// [`RaftNode::is_leader`](crate::RaftNode::is_leader).
    pub is_leader: bool,
    /// The leader's lease, or `None` until the cluster is formed. A failover takes about this long. Unless it was set, it
    /// grows if the broker is distant or the link stalls, and the leader logs why it changes.
    ///
    /// The default of 1 s grows to up to 5 s at a round trip of 25 ms or more, and for ten minutes after the lease has lapsed under a
    /// living leader, as on Wi-Fi or a busy machine. The work then outlasts broker restarts of 2 s at a round trip of
    /// 80 ms, and of 1 s at 300 ms. The lease does not grow for stalls while a node of version 0.4 or older is online, or
    /// is still a member.
    pub lease: Option<Duration>,
    /// The last index of the node's log.
    pub last_index: u64,
    /// The last index that the node knows to be committed.
    pub commit_index: u64,
    /// The last index that the node has applied.
    pub applied_index: u64,
    /// A checksum of all applied entries. It is equal on nodes with the same `applied_index`.
    pub applied_digest: u32,
    /// The names of the cluster's voters.
    pub voters: Vec<String>,
    /// The voters that must still start before the cluster can be formed.
    pub missing_voters: Vec<String>,
    /// The status of the node's tiebreaker, if it was started with one.
    pub pair: Option<PairStatus>,
    /// A description of a problem that needs an operator, if there is one.
    pub trouble: Option<String>,
    /// The status of the 1.2.1 nodes, if [`NodeBuilder::legacy`](crate::NodeBuilder::legacy) is set.
    pub legacy: Option<LegacyStatus>,
}

/// One of a node's brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    /// The broker's URL, without the password.
    pub url: String,
    /// Whether the node is connected to it.
    pub connected: bool,
}

/// The status of the nodes that run node-raft-over-mqtt 1.2.1.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct LegacyStatus {
    /// The number of such nodes that were heard in the last 9 s.
    pub nodes: usize,
    /// Whether none of them has been a candidate or leader in the last 10 s.
    pub follows: bool,
    /// The last of them that this process has seen leading, if any.
    pub leader: Option<LegacyLed>,
}

/// A 1.2.1 node that acted as leader.
#[derive(Clone, Debug, PartialEq)]
pub struct LegacyLed {
    /// The leader's name.
    pub node: String,
    /// The time when it was last seen leading, to the second.
    pub heard_at: SystemTime,
}
