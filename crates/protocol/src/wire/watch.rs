//! Watches: what a client asks a node to be told of, and what it is told.

use minicbor::{Decode, Encode};

use crate::state::{Cursor, KeyRange, Watched};

/// Asks a node for changes of the state, now or as soon as there are any.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct WatchRequest {
    /// The asker's mark; asked again under the same, it replaces what was asked before.
    #[n(0)]
    pub id: u64,
    /// Of which keys.
    #[n(1)]
    pub range: KeyRange,
    /// From where on.
    #[n(2)]
    pub from: Cursor,
    /// How long to wait for changes, in milliseconds; 0: no longer.
    #[n(3)]
    pub hold_ms: u32,
    /// How many bytes the node may send beyond the last acknowledgement. `None` means 0.
    #[n(4)]
    pub room: Option<u32>,
    /// All before `from` has arrived, and what was sent since then may be on its way: no question.
    #[cbor(n(5), with = "raft::codec::unless_default", has_nil)]
    pub receipt: bool,
}

/// What a node says to it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct WatchReply {
    /// The asker's mark.
    #[n(0)]
    pub id: u64,
    /// From where on was asked for.
    #[n(1)]
    pub from: Cursor,
    /// What there is.
    #[n(2)]
    pub watched: Watched,
    /// Always set. Without it, a client of 0.6.0 repeats its request after each reply.
    #[cbor(n(3), with = "raft::codec::unless_default", has_nil)]
    pub pushes: bool,
}
