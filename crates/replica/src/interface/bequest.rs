//! The state that survives when a process replaces its node.

use protocol::state::tokens::Told;

use crate::backing::Promise;
use crate::formation::evidence::KeysOnDisk;

/// What a node passes on to the one that replaces it in the same process, after its cluster has ended.
#[derive(Clone, Debug, Default)]
pub struct Bequest {
    pub(crate) has_predecessor: bool,
    pub(crate) known: Told,
    pub(crate) has_lost_majority: bool,
    /// The promise to back a leader, with times relative to the creation of the bequest.
    pub(crate) promise: Option<Promise>,
    pub(crate) keys_on_disk: Option<KeysOnDisk>,
}

impl Bequest {
    /// The bequest of earlier processes on this machine, for the first node of a process.
    pub fn of_machine(keys_on_disk: Option<KeysOnDisk>) -> Bequest {
        Bequest {
            keys_on_disk,
            ..Bequest::default()
        }
    }
}
