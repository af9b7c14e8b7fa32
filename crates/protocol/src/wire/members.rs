//! The members of the cluster, and changes of them.

use minicbor::{Decode, Encode};
use raft::{AgreedSettings, LeaseSource, NodeKey, Settings};

/// To which node the lead is to go.
///
/// Asked for again after it was done, it does nothing and is answered as done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transfer {
    /// To this node; `None`: to the best there is.
    #[n(0)]
    pub to: Option<String>,
    /// Only if this node leads; `None`: whichever node leads. A retry that reaches the successor of the node
    /// that was meant is known by it.
    #[n(1)]
    pub from: Option<String>,
}

/// An atomic change of members and settings. Repeating a change that was already made succeeds, and does nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    /// The members to add, remove, promote or demote.
    #[n(0)]
    pub members: Vec<MemberOperation>,
    /// The new settings, or `None` to keep them. A lease that differs from the current one is
    /// [fixed](LeaseChoice::Fixed), and an equal one is [kept](LeaseChoice::Keep).
    #[n(1)]
    pub settings: Option<Settings>,
}

/// How a change of settings treats the leader's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum LeaseChoice {
    /// The lease and its source stay as they are.
    #[n(0)]
    Keep,
    /// The lease of the new settings holds until an operator changes it.
    #[n(1)]
    Fixed,
    /// The leader derives the lease from the network's latency and the voters' failover times.
    #[n(2)]
    Automatic,
}

impl Change {
    /// The settings after this change, or `None` if it leaves them alone.
    #[doc(hidden)]
    pub fn settings_after(
        &self,
        current: AgreedSettings,
        choice: Option<LeaseChoice>,
    ) -> Option<AgreedSettings> {
        let asked = self.settings?;
        let in_force = current.settings.lease();
        let implied = match asked.lease() == in_force {
            true => LeaseChoice::Keep,
            false => LeaseChoice::Fixed,
        };
        let (lease, source) = match (choice.unwrap_or(implied), current.lease_source()) {
            (LeaseChoice::Keep, _) if asked.with_lease(in_force) == current.settings => {
                return None;
            }
            (LeaseChoice::Keep, _) => (in_force, current.recorded_source),
            (LeaseChoice::Fixed, _) => (asked.lease(), Some(LeaseSource::Operator)),
            (LeaseChoice::Automatic, LeaseSource::Operator) => {
                (Settings::default().lease(), Some(LeaseSource::Automatic))
            }
            (LeaseChoice::Automatic, source) => (in_force, Some(source)),
        };
        Some(AgreedSettings::new(asked.with_lease(lease), source))
    }
}

/// One step of a [`Change`].
///
/// A member is identified by its name. If two members share a name, append `#` and the beginning of the node id.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum MemberOperation {
    /// Adds a running node as a learner, which receives the log but has no vote.
    #[n(0)]
    Add {
        /// The node.
        #[n(0)]
        who: String,
        /// Whether it is a witness.
        #[n(1)]
        witness: bool,
    },
    /// Gives a learner a vote.
    #[n(1)]
    Promote(#[n(0)] String),
    /// Makes a voter a learner.
    #[n(2)]
    Demote(#[n(0)] String),
    /// Removes a member.
    #[n(3)]
    Remove(#[n(0)] String),
}

/// The members of the cluster, as its leader knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Members {
    /// The members, sorted by name.
    #[n(0)]
    pub members: Vec<Member>,
    /// The cluster's settings.
    #[n(1)]
    pub settings: Settings,
    /// The index of the log entry with this configuration.
    #[n(2)]
    pub index: u64,
    /// The leader's name.
    #[n(3)]
    pub leader: String,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// The member's name.
    #[n(0)]
    pub name: String,
    /// The node id.
    #[n(1)]
    pub key: NodeKey,
    /// Whether it has a vote.
    #[n(2)]
    pub voter: bool,
    /// Whether it is a witness, which stores the log but not the state.
    #[n(3)]
    pub witness: bool,
    /// Whether a change in progress removes or demotes it.
    #[n(4)]
    pub leaving: bool,
    /// Whether the leader has heard from it within the election timeout.
    #[n(5)]
    pub heard: bool,
    /// Whether it is up to date with the leader's log.
    #[n(6)]
    pub caught_up: bool,
    /// The last log index that it has on disk.
    #[n(7)]
    pub match_index: u64,
}
