//! The ways in which a request can fail.

use crate::state::MAX_ACTIONS;
use crate::state::leases::MAX_LEASES;
use crate::wire::{MAX_KEY, MAX_TRANSACTION, MAX_VALUE, Operation};

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum RequestError {
    /// A write got no answer in time. It may have been applied or may yet be.
    #[error("outcome unknown: no answer in time; it may have been done or may yet be")]
    #[n(0)]
    Unknown,
    /// A read got no answer in time, or a write could not be sent to a leader.
    #[error("no answer in time: is there a leader? see `mqraft status`")]
    #[n(1)]
    TimedOut,
    /// Key or value is too large; nothing was sent.
    #[error(
        "too large: a key has at most {MAX_KEY} bytes, a value {MAX_VALUE} (those of a compare-and-swap \
         together), and a transaction {MAX_ACTIONS} steps in each list and {MAX_TRANSACTION} bytes"
    )]
    #[n(2)]
    TooLarge,
    /// The client or the leader has too many requests in progress. Nothing was changed.
    #[error("too many requests under way")]
    #[n(3)]
    Busy,
    /// The lease has ended, or never existed. Nothing was changed.
    #[error("there is no such lease, or none any more")]
    #[n(4)]
    NoSuchLease,
    /// The store has reached its limit of bytes or leases. Nothing was changed.
    #[error("{}", full(*.0))]
    #[n(5)]
    Full(#[n(0)] u64),
    /// The leader refused the request for this reason.
    #[error("{0}")]
    #[n(6)]
    Refused(#[n(0)] String),
    /// The leader could not carry out the request in time, for this reason.
    #[error("not in time: {0}")]
    #[n(7)]
    NotYet(#[n(0)] String),
}

impl RequestError {
    /// The error of an operation that was sent and got no answer.
    #[doc(hidden)]
    pub fn unanswered(operation: &Operation) -> RequestError {
        match operation.is_read() {
            true => RequestError::TimedOut,
            false => RequestError::Unknown,
        }
    }
}

/// The message for a state that has reached its limit of bytes or leases.
pub fn full(limit: u64) -> String {
    match limit == MAX_LEASES as u64 {
        true => format!(
            "the cluster has {limit} leases, as many as it takes: revoke some, or wait until some end"
        ),
        false => format!("the cluster's state is full (at most {limit}): delete something first"),
    }
}
