//! The keys that the cluster reserves for itself.

/// The prefix of the cluster's own keys: presence, locks, elections. A range that
/// does not begin so does not hold them, however wide it is.
pub const RESERVED: &[u8] = b"_/";

/// The prefix of the list of nodes.
pub const NODES: &[u8] = b"_/node/";

/// The prefix of the copies of services' files. They are users' data, but may hold secrets: so they take the users'
/// room, and are hidden as the cluster's own keys are.
pub const FILES: &[u8] = b"_/files/";

/// The prefix of the keys of all services.
pub const SERVICES: &str = "_/service/";

/// The prefix of the keys of drained machines.
pub const DRAINS: &str = "_/drain/";
