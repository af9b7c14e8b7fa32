//! How much a node holds and serves, for monitoring.

use bytes::Bytes;
use protocol::state::KeyRange;
use protocol::state::queue::Queue;

use crate::replica::Replica;

/// The prefixes of the keys of locks, semaphores and elections.
const QUEUES: [&[u8]; 2] = [
    Queue::Lock.root().as_bytes(),
    Queue::Election.root().as_bytes(),
];

/// The size of a node's copy of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sizes {
    /// The size of the state as it counts against its limit, in bytes.
    pub state_bytes: usize,
    /// The limit.
    pub max_state_bytes: usize,
    /// The state's revision.
    pub revision: u64,
    /// The number of leases.
    pub leases: usize,
    /// The number of locks and elections that have a holder.
    pub locks: usize,
    /// The number of their holders and waiters.
    pub lock_entries: usize,
    /// The number of watches that this node serves.
    pub watches: usize,
}

impl Replica {
    /// Returns the current sizes. The cost grows with the number of locks.
    pub fn sizes(&self) -> Sizes {
        let (mut locks, mut lock_entries) = (0, 0);
        for prefix in QUEUES {
            let mut last: &[u8] = &[];
            let entries = KeyRange::Prefix(Bytes::from_static(prefix));
            for (key, _) in self.cx.store.pairs_of(&entries) {
                lock_entries += 1;
                // A name holds no slash.
                let end = key.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
                if key[..end] != *last {
                    locks += 1;
                    last = &key[..end];
                }
            }
        }
        Sizes {
            state_bytes: self.cx.store.bytes(),
            max_state_bytes: self.cx.store.bounds().user_bytes(),
            revision: self.cx.store.revision(),
            leases: self.cx.store.leases().len(),
            locks,
            lock_entries,
            watches: self.server.watch_count(),
        }
    }
}
