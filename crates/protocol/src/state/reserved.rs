//! All keys that the cluster reserves for itself. They are stored, so their spelling never changes.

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

/// The prefix of the histories of services.
pub const HISTORY: &str = "_/history/";

/// The prefix of the keys of drained machines.
pub const DRAINS: &str = "_/drain/";

/// The prefix of the keys by which services reserve addresses, units, containers and directories.
pub const RESOURCES: &str = "_/resource/";

/// The prefix of the keys that list the topic filters of each consumer's session at the broker.
pub const CONSUMERS: &str = "_/consumer/";

/// The prefix of the queues of locks.
pub const LOCKS: &str = "_/lock/";

/// The prefix of the queues of elections.
pub const ELECTIONS: &str = "_/election/";

/// The prefix of the keys that name the machines that hold locks. A holder may write its name to `_/holder/LEASE`, under
/// that lease: the entries of a lock have no room for it.
pub const LOCK_HOLDERS: &str = "_/holder/";

/// The prefix of the groups that share work.
pub const GROUPS: &str = "_/group/";

/// The prefix of barriers and their waiters.
pub const BARRIERS: &str = "_/barrier/";

/// The prefix of the keys that mark a lease as granted for one key alone. The lease's number follows.
pub const OWN_LEASES: &str = "_/ttl/";

/// The key of the record of the mirror, which publishes keys as topics.
pub const MIRROR: &str = "_/mirror";

/// Stands for the right to list and revoke leases in JSON requests. No key is stored there.
pub const LEASE_RIGHT: &str = "_/lease/";

/// Stands for the right to transfer leadership in JSON requests. No key is stored there.
pub const LEADER_RIGHT: &str = "_/leader/";

/// The prefix of the records by which a repeated JSON write is recognised.
pub const REQUESTS: &[u8] = b"_/request/";

/// The key that names a node of the cluster that this one gave way to.
pub const RETIRED: &[u8] = b"_/retired";

/// The key of the highest token that another cluster is known to have given out, as a decimal number.
pub const TOKEN_FLOOR: &[u8] = b"_/token-floor";

/// The key that ties revisions to the clock: its value is the Unix time of its own revision, in milliseconds.
pub const TOKEN_CLOCK: &[u8] = b"_/token-clock";

/// The key that is written each time before the second node of a pair gets its vote. Its version counts those times.
pub const PAIRED: &[u8] = b"_/paired";

/// The key of the record that the user keys may lack acknowledged writes.
pub const MISSING_WRITES: &[u8] = b"_/missing-writes";
