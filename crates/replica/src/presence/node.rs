//! An entry in the list of nodes that are online.

use protocol::name::{Metric, Name};
use protocol::tags::Tags;
use raft::NodeKey;

/// A node that is online.
#[derive(Clone, Debug, PartialEq)]
pub struct ActiveNode {
    /// The node's name.
    pub name: Name,
    /// The node id.
    pub key: NodeKey,
    /// The role that the node last reported, as text. The method [`role`](Self::role()) returns it as an enum.
    pub role: String,
    /// The term that the node last reported.
    pub term: u64,
    /// The node's metric. It is `1e307` while the node steps down or stops, and `1e308` while its work has failed.
    pub metric: Metric,
    /// The node's tags.
    pub tags: Tags,
}

impl ActiveNode {
    /// Returns the role that the node last reported.
    pub fn role(&self) -> PresenceRole {
        match self.role.as_str() {
            "starting" => PresenceRole::Starting,
            "learner" => PresenceRole::Learner,
            "follower" => PresenceRole::Follower,
            "pre-candidate" | "candidate" => PresenceRole::Candidate,
            "leader" => PresenceRole::Leader,
            "witness" => PresenceRole::Witness,
            "observer" => PresenceRole::Observer,
            "legacy" => PresenceRole::Legacy,
            _ => PresenceRole::Unknown,
        }
    }
}

/// The role of an [`ActiveNode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PresenceRole {
    /// Has not joined a cluster yet.
    Starting,
    /// Follows the leader without a vote.
    Learner,
    /// Follows the leader, and votes.
    Follower,
    /// Is trying to become leader.
    Candidate,
    /// Has won an election. The report may be outdated, so two nodes can briefly both have this role.
    Leader,
    /// Stores the log for others, and holds no state.
    Witness,
    /// Only announces its presence.
    Observer,
    /// Runs node-raft-over-mqtt 1.2.1.
    Legacy,
    /// Has a role that only a newer version knows.
    Unknown,
}

/// What a node's program would do with the lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// The node has not said.
    Unknown,
    /// Nothing: the program is still starting, or its work has ended.
    Idle,
    /// The program checks by itself whether it leads.
    Watching,
    /// The program has work that is running, or waiting for the lead.
    Working,
    /// The program has cancelled its work, but has not given way.
    Cancelled,
    /// Nothing: the node is shutting down, and would hand the lead straight back.
    Stopping,
}

impl Interest {
    /// The word in a status.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Interest::Unknown => "",
            Interest::Idle => "idle",
            Interest::Watching => "watching",
            Interest::Working => "working",
            Interest::Cancelled => "cancelled",
            Interest::Stopping => "stopping",
        }
    }

    pub(super) fn parse(word: &str) -> Interest {
        let known = [
            Interest::Idle,
            Interest::Watching,
            Interest::Working,
            Interest::Cancelled,
            Interest::Stopping,
        ];
        known
            .into_iter()
            .find(|it| it.as_str() == word)
            .unwrap_or(Interest::Unknown)
    }
}
