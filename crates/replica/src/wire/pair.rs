//! What the two nodes of a pair say to each other, and what an operator says to one of them.

use minicbor::{Decode, Encode};
use raft::{Index, Term};

/// A time in which at most one node of a pair may go on alone. Each node draws one of the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Epoch {
    /// The number of the invitation.
    #[n(0)]
    pub(crate) invited: u64,
    /// The number of the acceptance.
    #[n(1)]
    pub(crate) accepted: u64,
}

/// A step towards a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Pairing {
    /// The number of the invitation.
    #[n(0)]
    pub(crate) invited: u64,
    /// The number of the acceptance; `None` in the invitation itself.
    #[n(1)]
    pub(crate) accepted: Option<u64>,
    /// The sender's log.
    #[n(2)]
    pub(crate) settled: Settled,
}

/// A log whose newest configuration is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Settled {
    /// The index of that configuration, or of a snapshot that has it.
    #[n(0)]
    pub(crate) configured: Index,
    /// The commit index.
    #[n(1)]
    pub(crate) committed: Index,
}

impl Settled {
    /// Whether each log has committed the other's newest configuration, so that both have the same.
    pub(crate) fn agrees_with(self, other: Settled) -> bool {
        self.committed >= other.configured && other.committed >= self.configured
    }
}

/// An operator lets a node go on alone. It names the status that the operator saw, so that a late copy does nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct TakeOver {
    /// The node's process.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) incarnation: [u8; 16],
    /// The node's term.
    #[n(1)]
    pub(crate) term: Term,
}
