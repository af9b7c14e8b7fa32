//! Coordination primitives built on keys, leases and watches.
//!
//! This module implements the sessions, locks, elections, barriers and work sharing that [`crate::coordination`]
//! exports. They work in the same way on a node and on a client.

// These come first in the API reference: see `lib.rs`.
pub(crate) mod contender;
pub(crate) mod lock;

pub(crate) mod barrier;
pub(crate) mod session;
pub(crate) mod work;
