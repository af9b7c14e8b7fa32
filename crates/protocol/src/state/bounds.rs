//! Limits on the size of the replicated state.
//!
//! The leader refuses a write that does not fit before it is logged, because an entry must have the same effect in
//! every build. It keeps a quota for locks and elections.

use crate::state::sessions::MAX_SESSIONS;

/// How many bytes all keys and values may have, each pair counted with [`PAIR_OVERHEAD`](super::pair::PAIR_OVERHEAD). Beyond it
/// what would make the state larger is answered `Full`; the leader answers so earlier for users' keys, see
/// [`Bounds::user_bytes`].
pub const MAX_STATE_BYTES: usize = 64 << 20;

/// How many of these bytes the leader keeps for keys of the cluster (locks, elections, barriers, presence),
/// so that a full state stops no coordination.
pub const KEPT_BYTES: usize = 4 << 20;

/// How many bytes of applied entries call for a snapshot, at least.
pub const SNAPSHOT_BYTES: usize = 4 << 20;

/// How many changes are kept at least, where they are no larger than [`MAX_HISTORY_BYTES`].
pub const MAX_HISTORY: usize = 10_000;

/// How many bytes of keys and values are kept at most, but for the newest revision.
pub const MAX_HISTORY_BYTES: usize = 4 << 20;

/// How much the replicated state holds. Part of what the log means: where two nodes of a cluster differ
/// in it, their states part. So there is one for all, and another only for tests, which cannot fill it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Clients that are remembered; default [`MAX_SESSIONS`].
    pub sessions: usize,
    /// Changes that are kept; default [`MAX_HISTORY`].
    pub history: usize,
    /// Bytes of them; default [`MAX_HISTORY_BYTES`].
    pub history_bytes: usize,
    /// Bytes of all pairs; default [`MAX_STATE_BYTES`].
    pub state_bytes: usize,
    /// How many of them the leader keeps for keys of the cluster; in this nodes may differ. Default
    /// [`KEPT_BYTES`].
    pub kept_bytes: usize,
    /// Bytes of log from which on a node takes a snapshot, unless the last one was larger; in this nodes
    /// may differ. Default [`SNAPSHOT_BYTES`].
    pub log_bytes: usize,
}

impl Bounds {
    /// From how many bytes on the leader takes no write that makes users' keys larger.
    pub fn user_bytes(&self) -> usize {
        self.state_bytes.saturating_sub(self.kept_bytes)
    }
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            sessions: MAX_SESSIONS,
            history: MAX_HISTORY,
            history_bytes: MAX_HISTORY_BYTES,
            state_bytes: MAX_STATE_BYTES,
            kept_bytes: KEPT_BYTES,
            log_bytes: SNAPSHOT_BYTES,
        }
    }
}
