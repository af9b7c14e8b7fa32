//! Messages between a node and a client on the same machine. They pass no broker, so they are not sealed, and their
//! times are on the clock that both share.

use std::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::Time;

use crate::state::{Cursor, KeyRange, Watched};
use crate::wire::{Answer, Gatherings, Operation, Reading, RequestError};

/// A message of the client.
#[derive(Debug, Encode, Decode)]
pub struct ToNode {
    /// The client's number for the call.
    #[n(0)]
    pub id: u64,
    /// `None` cancels the call of this number.
    #[n(1)]
    pub call: Option<Call>,
}

/// A question that the node answers once.
#[derive(Debug, Encode, Decode)]
pub enum Call {
    /// A request for the leader.
    #[n(0)]
    Request {
        /// The operation.
        #[n(0)]
        operation: Operation,
        /// When the client gives it up. A node that was paused until then does not begin it.
        #[n(1)]
        deadline: Time,
        /// It is valid only while [`NodeState::clusters_left`] has this value.
        #[n(2)]
        cluster: Option<u64>,
        /// For a session's keep-alive.
        #[n(3)]
        slot: Option<RenewalSlot>,
    },
    /// The next changes of a range.
    #[n(1)]
    Watch(#[n(0)] KeyRange, #[n(1)] Cursor),
    /// A key in the node's own copy of the state.
    #[n(2)]
    GetStale(#[cbor(n(0), with = "raft::codec")] Bytes),
}

/// When a keep-alive is to leave the node, together with those of other sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RenewalSlot {
    /// The moment.
    #[n(0)]
    pub at: Time,
    /// The time between the renewals of this session if it were alone.
    #[n(1)]
    pub step: Duration,
}

/// A message of the node.
#[derive(Debug, Encode, Decode)]
pub struct FromNode {
    /// The node's state, read after the reply was made.
    #[n(0)]
    pub state: NodeState,
    /// The number of a call, and the reply to it.
    #[n(1)]
    pub reply: Option<(u64, Reply)>,
}

/// The reply to a [`Call`].
#[derive(Debug, Encode, Decode)]
pub enum Reply {
    /// To [`Call::Request`].
    #[n(0)]
    Done(#[n(0)] Result<Answer, RequestError>),
    /// To [`Call::Watch`].
    #[n(1)]
    Watched(#[n(0)] Watched),
    /// To [`Call::GetStale`].
    #[n(2)]
    Stale(#[n(0)] Reading),
}

/// The facts that a client with a session of its own would learn there.
#[derive(Debug, Encode, Decode)]
pub struct NodeState {
    /// The id of the node's cluster, once it is formed.
    #[n(0)]
    pub cluster_id: Option<[u8; 8]>,
    /// How many clusters the node has left for another one.
    #[n(1)]
    pub clusters_left: u64,
    /// Whether the node has a session with a broker.
    #[n(2)]
    pub connected: bool,
    /// The leader that it knows.
    #[n(3)]
    pub leader: Option<String>,
    /// The measured time of a commit.
    #[n(4)]
    pub commit_time: Duration,
    /// When the leader gathers keep-alives.
    #[n(5)]
    pub gatherings: Option<Gatherings>,
    /// The last slot of the node's session that renews most often.
    #[n(6)]
    pub fastest: Option<RenewalSlot>,
}
