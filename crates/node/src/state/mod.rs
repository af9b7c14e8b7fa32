//! The replicated state as a node or a client asks it: keys, leases, watches and members.

pub(crate) mod agreed;
pub(crate) mod command;
pub(crate) mod commit_time;
mod expiring;
pub(crate) mod import;
pub(crate) mod kv;
pub(crate) mod members;
pub(crate) mod renewals;
pub(crate) mod watchers;
