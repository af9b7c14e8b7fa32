//! Coordination built on keys and leases: sessions, locks, elections, services, barriers and shared work.

pub(crate) mod barrier;
pub(crate) mod contender;
pub(crate) mod lock;
pub(crate) mod session;
pub(crate) mod work;
