//! Coordination primitives built on keys, leases and watches.
//!
//! This module implements the sessions, locks, elections, barriers and work sharing that [`crate::coordination`]
//! exports. They work in the same way on a node and on a client.

pub(crate) mod barrier;
pub(crate) mod contender;
pub(crate) mod lock;
pub(crate) mod session;
pub(crate) mod work;
