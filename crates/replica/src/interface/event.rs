//! The events that a node reports to its runtime and its operator.

use std::time::Duration;

use protocol::channel::refused::Refused;
use protocol::name::Name;
use raft::Measured;

use crate::pair::PairEvent;
use crate::presence::PresenceEvent;
use crate::trouble::Trouble;

/// An event that a node reports.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Role, term, leader or lease changed; read them from the node.
    StatusChanged,
    /// A node has arrived, changed or departed.
    Presence(PresenceEvent),
    /// The agreed list of nodes has changed: read [`Replica::agreed`](crate::Replica::agreed).
    Agreed,
    /// A message was ignored.
    Refused {
        /// The topic it came on.
        topic: String,
        /// The reason for ignoring the message.
        reason: Refused,
    },
    /// A member has sent a message that violates the protocol.
    Rejected {
        /// The member.
        from: String,
        /// The rule that the message broke.
        reason: raft::Rejection,
    },
    /// A problem needs an operator.
    Trouble(Trouble),
    /// A trouble that was reported has ended.
    TroubleEnded(Trouble),
    /// The node now belongs to a formed cluster.
    Joined {
        /// The names of the cluster's voters. The list is empty if this node does not know them yet.
        voters: Vec<String>,
        /// This node's part in the cluster.
        part: Part,
        /// The node belonged to the cluster before, and has been restarted.
        is_restart: bool,
    },
    /// The first start needs all voters, and waits for these.
    Waiting {
        /// The voters' names, or how many more nodes are needed. The list is empty if this node does not form a cluster
        /// itself, and hears none.
        missing: Vec<String>,
    },
    /// A node that may found a cluster has had none for a long time, and no trouble explains that.
    SlowStart {
        /// The node that is expected to create the cluster, or to admit this one.
        awaited: Option<Name>,
        /// How many other nodes are starting, if they are many.
        crowd: Option<usize>,
    },
    /// A voter went offline or came back.
    Voter {
        /// The voter's name.
        name: String,
        /// The voter's presence now.
        state: VoterState,
        /// How many voters are online now, this node included.
        online: usize,
        /// The number of all voters.
        voters: usize,
    },
    /// The members changed.
    Members {
        /// All voters by name.
        voters: Vec<String>,
        /// All members without a vote.
        learners: Vec<String>,
        /// This is the first report since the node started.
        is_first: bool,
    },
    /// This node, the leader, is shutting down, and no other voter can take over from it.
    NoSuccessor,
    /// This node, the leader, begins to transfer leadership. [`Event::Relinquish`] follows.
    Transfer {
        /// The successor.
        to: String,
        /// The reason for the transfer.
        reason: TransferReason,
    },
    /// The transfer has failed, and this node remains the leader.
    TransferFailed {
        /// The intended successor.
        to: String,
    },
    /// The lead is being transferred or was lost, and the lease is withdrawn. Stop all work that depends on it, then send
    /// [`Input::Relinquished`](crate::Input::Relinquished).
    Relinquish,
    /// This node, the leader, has proposed another lease.
    LeaseChanged {
        /// The new lease.
        lease: Duration,
        /// The reason for the change.
        reason: LeaseReason,
    },
    /// A stall has interrupted the leader's work, and the lease cannot grow any further.
    LeaseLapsed {
        /// How long the leader was silent.
        stall: Duration,
        /// A failover time that would outlast it; `None` if the user has fixed the lease.
        failover: Option<Duration>,
    },
    /// A member has a shorter failover time, or none, so it could lead a new cluster while this node still leads.
    ShorterFailover {
        /// The member's name.
        node: String,
    },
    /// Another node has a longer failover time, or had one. This node waits for its lease before it leads a new cluster.
    LongerLease {
        /// The longest lease of that node.
        lease: Duration,
    },
    /// The missing nodes had the keys in ephemeral directories and have ended, so this node no longer waits for them.
    HoldersEnded {
        /// Whether a running node still has a copy.
        keeps_keys: bool,
    },
    /// A limit that a user has set is too short for the link or the disk.
    TooShort(TooShort),
    /// The tiebreaker of a pair has become ready, or has decided.
    Pair(PairEvent),
    /// The autopilot takes a step, for this reason.
    Autopilot(String),
    /// The node's cluster was empty, and has ended in favour of another one, to which the named node belongs. This node
    /// has stopped. Empty its data directory, and start a new node on it.
    Retired(Name),
    /// The node must stop.
    Stop(StopReason),
}

/// Why a leader changes the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseReason {
    /// A round trip between voters takes this long.
    RoundTrip(Duration),
    /// The voters' failover times ask for it. If they differ, this voter needs the shortest lease.
    Failover(Option<String>),
    /// A round trip to the broker takes this long, so stalls are likely.
    DistantBroker(Duration),
    /// A leader was alive but silent. The value is the length of the silence, if this node has measured it.
    Stall(Option<Duration>),
    /// No more stalls are expected.
    Steady,
}

/// Why a node must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// Another process runs under its name.
    #[error(
        "another process is running as {0}: give this node another --id, or stop the other one. If one disk is a clone, run `mqraft leave --force` and then `mqraft join --id NAME` on the clone, not on the original"
    )]
    NameTaken(Name),
    /// The node has named no cluster, and the leader of the default one runs another program.
    #[error(
        "this program, {ours:?}, would never run, because {leader} leads the cluster \"default\" for the program {theirs:?}. \
         If they do different work, give each its own `cluster` name. If they are to replace each other, set `cluster` to \"default\" in both"
    )]
    OtherProgram {
        /// The leader's name.
        leader: Name,
        /// The leader's program.
        theirs: String,
        /// This node's program.
        ours: String,
    },
    /// The node was removed from the cluster.
    #[error(
        "this node is no longer a member of the cluster: it was removed. Started again, it follows without a vote; with --auto it joins anew"
    )]
    Removed,
    /// Another process has the same node id.
    #[error(
        "{0} has the same node id as this node: one data directory is a copy of the other. Empty the copy before you start it again, and start only the original"
    )]
    Twin(Name),
    /// The node was started as a witness, but the cluster knows it as a full node.
    #[error(
        "this node was started as a witness, but the cluster lists it as a data node: start it with `mqraft node`"
    )]
    NoWitness,
    /// The node was started as a full node, but the cluster knows it as a witness.
    #[error(
        "this node was started as a data node, but the cluster lists it as a witness: start it with `mqraft witness`"
    )]
    Witness,
    /// The node received a snapshot that this version cannot read.
    #[error("the leader's snapshot cannot be read: {0}; is this node older than the leader?")]
    Snapshot(String),
}

/// Why a leader transfers its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferReason {
    /// An operator asked for it.
    Requested,
    /// The successor has the better metric.
    Metric,
    /// The leader is being shut down.
    ShutDown,
    /// The leader is being removed, or loses its vote.
    Removal,
    /// The leader's disk finishes no write.
    HungDisk,
    /// The other machine of a pair runs more services.
    Services,
    /// The leader has stepped down, or its work has failed.
    SteppedDown,
}

impl std::fmt::Display for TransferReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            TransferReason::Requested => "requested by an operator",
            TransferReason::Metric => "it has the better metric",
            TransferReason::ShutDown => "this node is shutting down",
            TransferReason::Removal => "this node is to lose its vote",
            TransferReason::HungDisk => "this node's disk hangs",
            TransferReason::Services => "it runs the services",
            TransferReason::SteppedDown => "this node has stepped down",
        })
    }
}

/// A voter's presence, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterState {
    /// The voter is online.
    Online,
    /// The voter was stopped by its operator.
    Stopped,
    /// The voter failed, or cannot be reached.
    Offline,
    /// The voter has not been heard since this node started or reconnected.
    NotSeen,
}

/// A node's part in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// A member that votes and holds the state.
    Voter,
    /// A member that votes and stores the log, but no state.
    Witness,
    /// A member without a vote.
    Learner,
    /// Not a member; holds the state.
    Observer,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Part::Voter => "voter",
            Part::Witness => "witness",
            Part::Learner => "learner",
            Part::Observer => "observer",
        })
    }
}

/// A time limit that a user can set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// This node's election timeout.
    ElectionTimeout,
    /// The cluster's lease.
    Lease,
    /// This node's failover time.
    Failover,
}

/// A limit that a user has set too short for the link or the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooShort {
    /// The limit that is too short.
    pub limit: Limit,
    /// The value that the user has set.
    pub set: Duration,
    /// A value that would do.
    pub needed: Duration,
    /// The times that it is too short for.
    pub measured: Measured,
}
