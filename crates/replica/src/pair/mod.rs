//! Two voters and a tiebreaker, which lets at most one of them go on without the other (`spec/Pair.tla`).
//!
//! - `tiebreak.rs`: agreeing on an epoch, and getting permission in it;
//! - `flag.rs`: the retained flag by which the broker decides;
//! - `silence.rs`: going on after a time of silence, where the tiebreaker cannot decide.
//!
//! `replica/members/pair.rs` connects these to consensus.
//!
//! Both machines vote, and the tiebreaker allows only one change. So each holds every commit, and the survivor is an
//! ordinary sole voter: leases, restarts and giving the vote back need nothing new.

pub(crate) mod flag;
pub(crate) mod silence;
#[cfg(test)]
mod tests;
pub(crate) mod tiebreak;

use std::fmt;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::name::Name;
use crate::state::Action;
use crate::state::store::Store;

/// Gives the writes that record a machine as the one with the newest files of all services, and none once they are applied.
pub type OutdateFiles = fn(&Store, &Name) -> Vec<Action>;

/// The mechanism that decides which of two voters continues when they lose contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum Tiebreaker {
    /// Retained flags on the one broker that both use.
    #[n(0)]
    Broker,
    /// A command that switches the other machine off.
    #[n(1)]
    Fence,
}

impl Tiebreaker {
    /// Returns the `mqraft` flag that selects it.
    pub fn flag(self) -> &'static str {
        match self {
            Tiebreaker::Broker => "--tiebreaker broker",
            Tiebreaker::Fence => "--fence",
        }
    }
}

/// `broker` or `fence`.
impl fmt::Display for Tiebreaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Tiebreaker::Broker => "broker",
            Tiebreaker::Fence => "fence",
        })
    }
}

/// The status of a node's tiebreaker.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct PairStatus {
    /// The tiebreaker that the node was started with.
    #[n(0)]
    pub tiebreaker: Tiebreaker,
    /// The other node of the pair; `None` while the cluster is no pair.
    #[n(1)]
    pub peer: Option<String>,
    /// Whether both nodes vote, and this one would continue if the other failed now.
    #[n(2)]
    pub is_ready: bool,
    /// Whether the tiebreaker cannot decide, so that an operator may let this node take over.
    #[n(3)]
    pub awaits_operator: bool,
    /// Whether both nodes had continued alone, and stopped when they met again.
    #[n(4)]
    pub is_split: bool,
    /// The latest file in which this node saved its state after the other one took over.
    #[n(5)]
    pub set_aside: Option<String>,
}

/// How the peer has lost what it had stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// It is back with an empty data directory.
    NewDisk,
    /// It is back with an old copy of its data directory.
    OldImage,
}

/// A step of a pair, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PairEvent {
    /// This node would go on if its peer failed now.
    Ready {
        /// The peer.
        peer: String,
    },
    /// This node takes over by itself, since its peer is back without its data.
    Outlasts {
        /// The peer.
        peer: String,
        /// What has become of its data directory.
        loss: Loss,
    },
    /// This node goes on as the only voter.
    GoesAlone {
        /// The peer, which has no vote until it is back and up to date.
        peer: String,
        /// What allowed it; `None`: an operator.
        by: Option<Tiebreaker>,
    },
    /// This node goes on as the only voter, since its peer has given no sign for the time of `--take-over-after`.
    TakesOver {
        /// The peer.
        peer: String,
        /// That time.
        after: Duration,
        /// The peer is known to have gone on without this node before.
        has_missed_writes: bool,
    },
    /// The peer has taken over. This node's state is to be kept for the operator before the node retires.
    KeepsState {
        /// The peer.
        peer: String,
    },
}
