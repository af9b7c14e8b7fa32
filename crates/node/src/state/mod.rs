//! Access to the replicated state: keys, leases, watches and members.
//!
//! [`Kv`](crate::kv::Kv) turns each call into a command for the task of a node or client, and waits for the answer. The
//! store itself is in the `replica` crate.

// This comes first in the API reference: see `lib.rs`.
pub(crate) mod kv;

pub(crate) mod agreed;
pub(crate) mod callers;
pub(crate) mod command;
pub(crate) mod commit_time;
mod expiring;
pub(crate) mod fence;
pub(crate) mod members;
pub(crate) mod renewals;
pub(crate) mod staged;
pub(crate) mod watchers;
