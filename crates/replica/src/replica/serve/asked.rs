//! A request that waits for its answer.

use protocol::name::Name;
use protocol::state::LeaseId;
use protocol::wire::{GatherHint, Operation};
use raft::{ClientId, RequestNumber};

/// Where an answer goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Local,
    Remote(Name),
}

/// A request whose answer takes its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) origin: Origin,
    pub(crate) client: ClientId,
    pub(crate) number: RequestNumber,
}

/// The answer that waits until a quorum has confirmed the leader.
pub(crate) enum Read {
    /// The result of this operation, from the state as it is by then.
    Operation(Operation),
    /// A lease lives on.
    KeepAlive(LeaseId, Option<GatherHint>),
    /// The state has no room for a write: it holds so many bytes.
    Full(u64),
}
