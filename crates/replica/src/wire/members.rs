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

/// A change of members and settings, all of it or nothing.
///
/// Asked for again after it was made, it changes nothing and is answered as done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    /// Which nodes come, go, get or lose a vote.
    #[n(0)]
    pub members: Vec<MemberOperation>,
    /// The settings from then on; `None` leaves them. A lease that differs from the one in force is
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
    /// Leaders choose the lease, by the link and the voters' failover times.
    #[n(2)]
    Automatic,
}

impl Change {
    /// The settings after this change, or `None` if it leaves them alone.
    pub(crate) fn settings_after(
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

/// One step of a [`Change`]. A member is meant by its name or, where two share one, by its name, `#`
/// and the beginning of its key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum MemberOperation {
    /// Has a node that runs hold the log, without a vote.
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
    /// Takes a voter's vote.
    #[n(2)]
    Demote(#[n(0)] String),
    /// Lets a member go.
    #[n(3)]
    Remove(#[n(0)] String),
}

/// The members of the cluster, as its leader knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Members {
    /// All of them, in the order of their names.
    #[n(0)]
    pub members: Vec<Member>,
    /// What the cluster has settled.
    #[n(1)]
    pub settings: Settings,
    /// The log entry that says so.
    #[n(2)]
    pub index: u64,
    /// The leader.
    #[n(3)]
    pub leader: String,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// Its key.
    #[n(1)]
    pub key: NodeKey,
    /// It votes.
    #[n(2)]
    pub voter: bool,
    /// It holds the log for others and applies nothing.
    #[n(3)]
    pub witness: bool,
    /// It is being let go, or loses its vote: a change is under way.
    #[n(4)]
    pub leaving: bool,
    /// The leader heard it within the election timeout.
    #[n(5)]
    pub heard: bool,
    /// The leader's broadcast reaches it: it is not being brought up to date.
    #[n(6)]
    pub caught_up: bool,
    /// Its disk holds the log up to here.
    #[n(7)]
    pub match_index: u64,
}
