//! What the two nodes of a pair say to each other, and what an operator says to one of them.

use std::fmt;

use minicbor::{Decode, Encode};
use raft::{Index, Term};

/// A time in which at most one node of a pair may go on alone. Each node draws one of the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Epoch {
    /// The number of the invitation.
    #[n(0)]
    pub invited: u64,
    /// The number of the acceptance.
    #[n(1)]
    pub accepted: u64,
}

/// A step towards a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Pairing {
    /// The number of the invitation.
    #[n(0)]
    pub invited: u64,
    /// The number of the acceptance; `None` in the invitation itself.
    #[n(1)]
    pub accepted: Option<u64>,
    /// The sender's log.
    #[n(2)]
    pub settled: Settled,
}

/// A log whose newest configuration is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Settled {
    /// The index of that configuration, or of a snapshot that has it.
    #[n(0)]
    pub configured: Index,
    /// The commit index.
    #[n(1)]
    pub committed: Index,
}

impl Settled {
    /// Whether each log has committed the other's newest configuration, so that both have the same.
    pub fn agrees_with(self, other: Settled) -> bool {
        self.committed >= other.configured && other.committed >= self.configured
    }
}

/// An operator lets a node go on alone. It names the status that the operator saw, so that a late copy does nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TakeOver {
    /// The node's process.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub incarnation: [u8; 16],
    /// The node's term.
    #[n(1)]
    pub term: Term,
}

/// The mechanism that decides which of two voters continues when they lose contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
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
    /// The other node of the pair, or `None` if the cluster is not currently a pair.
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
    /// Whether the node runs alone because an operator confirmed that its peer is off. The
    /// confirmation survives restarts and needs no broker.
    #[cbor(n(6), with = "raft::codec::unless_default", has_nil)]
    pub is_vouched: bool,
}

impl PairStatus {
    /// The status of a node without a peer.
    #[doc(hidden)]
    pub fn new(tiebreaker: Tiebreaker) -> PairStatus {
        PairStatus {
            tiebreaker,
            peer: None,
            is_ready: false,
            awaits_operator: false,
            is_split: false,
            set_aside: None,
            is_vouched: false,
        }
    }
}
