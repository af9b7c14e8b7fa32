//! Requests of clients, the changes of the state that they ask for, and the answers.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::{Index, LeaseSource, RequestNumber};

use crate::channel::frame::MAX_BODY;
use crate::state::{
    Action, LeaseGrant, LeaseId, LeaseStatus, RangeReading, RangeRequest, Transacted, Transaction,
};
use crate::wire::{Change, LeaseChoice, Members, Transfer, Value};

/// A client's request, answered by the leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Request {
    /// The client; see [`raft::ClientId`].
    #[n(0)]
    pub client: raft::ClientId,
    /// The number of the client's request; from 1.
    #[n(1)]
    pub number: RequestNumber,
    /// All requests below this one are settled: their answers will not be asked for again.
    /// `None` while none of the client's writes has been answered: its session may be new.
    #[n(2)]
    pub settled: Option<RequestNumber>,
    /// The requested operation.
    #[n(3)]
    pub operation: Operation,
    /// How far the log had come before the client's first write under this id: a session that was
    /// forgotten is told from one that is new by it.
    #[n(4)]
    pub begun: Option<Index>,
}

/// The operations that a client may ask for.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Operation {
    /// Change the state.
    #[n(0)]
    Write(#[n(0)] Write),
    /// Read a key, linearizably.
    #[n(1)]
    Get(#[cbor(n(0), with = "raft::codec")] Bytes),
    /// Change the members, the settings, or both at once.
    #[n(2)]
    Change(#[n(0)] Change, #[n(1)] Option<LeaseChoice>),
    /// Hand the lead over.
    #[n(3)]
    Transfer(#[n(0)] Transfer),
    /// Read the members, linearizably.
    #[n(4)]
    Members,
    /// Read keys, linearizably.
    #[n(5)]
    Range(#[n(0)] RangeRequest),
    /// Let a lease live for its whole time to live from now on.
    #[n(6)]
    KeepAlive(#[n(0)] LeaseId),
    /// Tell how a lease stands.
    #[n(7)]
    Lease(#[n(0)] LeaseId),
    /// Tell which leases there are after this one, in order, as many as one answer holds.
    #[n(8)]
    Leases(#[n(0)] LeaseId),
}

impl Operation {
    /// Whether it leaves the log as it is, so that a lost answer leaves nothing in doubt.
    pub fn is_read(&self) -> bool {
        !matches!(
            self,
            Operation::Write(_) | Operation::Change(..) | Operation::Transfer(_)
        )
    }

    /// Whether its answer may be so large that the leader has to pace it.
    pub fn has_large_answer(&self) -> bool {
        matches!(self, Operation::Get(_) | Operation::Range(_))
    }
}

/// A change of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Write {
    /// Sets a key.
    #[n(0)]
    Put {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
        /// The new value.
        #[cbor(n(1), with = "raft::codec")]
        value: Bytes,
        /// The lease whose end removes the key.
        #[n(2)]
        lease: Option<LeaseId>,
    },
    /// Removes a key.
    #[n(1)]
    Delete {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
    },
    /// Sets or removes a key if it has the expected value.
    #[n(2)]
    CompareAndSwap {
        /// The key.
        #[cbor(n(0), with = "raft::codec")]
        key: Bytes,
        /// The value that the key must have, or `None` if it must be absent.
        #[n(1)]
        expected: Option<Value>,
        /// The new value, or `None` to delete the key.
        #[n(2)]
        value: Option<Value>,
    },
    /// Runs a transaction.
    #[n(3)]
    Transaction(#[n(0)] Transaction),
    /// Creates a lease.
    #[n(4)]
    Grant {
        /// The TTL in milliseconds, which is clamped to [`LEASE_TTL_MS`](crate::state::LEASE_TTL_MS).
        #[n(0)]
        ttl_ms: u64,
    },
    /// Ends a lease and deletes its keys.
    #[n(5)]
    Revoke(#[n(0)] LeaseId),
    /// Ends leases that have expired. Only the leader can write this.
    #[n(6)]
    Expire(#[n(0)] Vec<LeaseId>),
    /// Updates the leader's records about the cluster. Only the leader can write this.
    #[n(7)]
    Own(#[n(0)] Vec<Action>),
}

impl Write {
    /// Sets a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Write {
        Write::put_with(key, value, None)
    }

    /// Sets a key that is deleted when the lease ends.
    pub fn put_with(
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: Option<LeaseId>,
    ) -> Write {
        let (key, value) = (key.into(), value.into());
        Write::Put { key, value, lease }
    }

    /// Sets a key only if its value is `expected`. `None` stands for an absent key.
    pub fn compare_and_swap(
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Write {
        Write::CompareAndSwap {
            key: key.into(),
            expected: expected.map(Value),
            value: value.map(Value),
        }
    }

    /// Whether it is for the leader alone to log.
    pub(crate) fn is_own(&self) -> bool {
        matches!(self, Write::Expire(_) | Write::Own(_))
    }
}

/// The leader's answer, or another node's that is asked in its place.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Reply {
    /// The number of the request.
    #[n(0)]
    pub number: RequestNumber,
    /// The client that asked.
    #[n(1)]
    pub client: raft::ClientId,
    /// The answer.
    #[n(2)]
    pub answer: Answer,
    /// With the answer to a keep-alive: when the leader gathers them.
    #[n(3)]
    pub gather: Option<GatherHint>,
}

impl Reply {
    /// The answer to one request of one client.
    pub fn new(client: raft::ClientId, number: RequestNumber, answer: Answer) -> Reply {
        Reply {
            number,
            client,
            answer,
            gather: None,
        }
    }
}

/// When a keep-alive reached the leader, as its answer tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GatherHint {
    /// The time between two gatherings.
    #[n(0)]
    pub period_ms: u32,
    /// The time since the last one.
    #[n(1)]
    pub phase_ms: u32,
}

/// The result of a request. A caller gets the successful answers; `Requests::on_reply` retries or makes errors of
/// the others.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Answer {
    /// The write was applied. `revision`: the store's, after it.
    #[n(0)]
    Written(#[n(0)] Written),
    /// The value that was read.
    #[n(1)]
    Read(#[n(0)] Reading),
    /// Ask this node, or the next leader.
    #[n(2)]
    NotLeader(#[n(0)] Option<String>),
    /// The leader has too much under way.
    #[n(3)]
    Busy,
    /// Key or value is too large.
    #[n(4)]
    TooLarge(#[n(0)] u64),
    /// The client's session is no longer known, so that a retry could apply twice: the outcome
    /// stays unknown.
    #[n(5)]
    SessionExpired,
    /// The members, after the change where one was asked for, and the recorded source of the lease.
    #[n(6)]
    Members(#[n(0)] Members, #[n(1)] Option<LeaseSource>),
    /// Not now, for this reason: ask again.
    #[n(7)]
    NotYet(#[n(0)] String),
    /// Never, for this reason.
    #[n(8)]
    Refused(#[n(0)] String),
    /// This node leads now.
    #[n(9)]
    Transferred(#[n(0)] String),
    /// The result of a transaction.
    #[n(10)]
    Transacted(#[n(0)] Box<Transacted>),
    /// The lease lives, from when this was asked for.
    #[n(11)]
    Granted(#[n(0)] LeaseGrant),
    /// There is no such lease, or none any more: nothing was changed.
    #[n(12)]
    NoSuchLease,
    /// The state, or the number of leases, is at this bound: nothing was changed.
    #[n(13)]
    Full(#[n(0)] u64),
    /// The keys that were read.
    #[n(14)]
    Range(#[n(0)] RangeReading),
    /// How a lease stands.
    #[n(15)]
    Lease(#[n(0)] LeaseStatus),
    /// The ids of the leases, in order.
    #[n(16)]
    Leases(#[n(0)] Vec<LeaseId>),
    /// The client's session is no longer known, and this copy of the request did nothing. How far the
    /// log has come: a client that begins anew begins here.
    #[n(17)]
    SessionForgotten(#[n(0)] Index),
}

impl Answer {
    /// Whether this can be the answer to `operation`.
    pub fn is_for(&self, operation: &Operation) -> bool {
        match self {
            Answer::Written(_)
            | Answer::SessionExpired
            | Answer::SessionForgotten(_)
            | Answer::Full(_) => matches!(operation, Operation::Write(_)),
            Answer::Transacted(_) => matches!(operation, Operation::Write(Write::Transaction(_))),
            Answer::Granted(_) => matches!(
                operation,
                Operation::Write(Write::Grant { .. }) | Operation::KeepAlive(_)
            ),
            Answer::NoSuchLease => matches!(
                operation,
                Operation::Write(_) | Operation::KeepAlive(_) | Operation::Lease(_)
            ),
            Answer::Read(_) => matches!(operation, Operation::Get(_)),
            Answer::Range(_) => matches!(operation, Operation::Range(_)),
            Answer::Lease(_) => matches!(operation, Operation::Lease(_)),
            Answer::Leases(_) => matches!(operation, Operation::Leases(_)),
            Answer::Members(..) => matches!(operation, Operation::Change(..) | Operation::Members),
            Answer::Transferred(_) => matches!(operation, Operation::Transfer(_)),
            Answer::NotLeader(_)
            | Answer::Busy
            | Answer::TooLarge(_)
            | Answer::NotYet(_)
            | Answer::Refused(_) => true,
        }
    }
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Written {
    /// The store's revision after the write.
    #[n(0)]
    pub revision: u64,
    /// Whether anything changed. It is false after deleting a missing key, and after a failed compare-and-swap.
    #[n(1)]
    pub applied: bool,
}

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Reading {
    /// The store's revision at which it was read.
    #[n(0)]
    pub revision: u64,
    /// The key's value, or `None` if it does not exist.
    #[n(1)]
    pub value: Option<Value>,
    /// The revision at which the key was last changed, or 0 if it does not exist.
    #[n(2)]
    pub modified: u64,
}

/// A read that any node answers by itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct StaleRead {
    /// The key to read.
    #[cbor(n(0), with = "raft::codec")]
    pub key: Bytes,
}

/// The answer from a node's own copy of the state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Stale {
    /// The key to read.
    #[cbor(n(0), with = "raft::codec")]
    pub key: Bytes,
    /// The key's value in that copy.
    #[n(1)]
    pub reading: Reading,
}

/// The largest key, in bytes.
pub const MAX_KEY: usize = 1 << 10;

/// The largest value, in bytes.
pub const MAX_VALUE: usize = 64 << 10;

const _: () = assert!(
    MAX_VALUE + MAX_KEY + 1_024 <= MAX_BODY,
    "a command fits a frame"
);
