//! The state that a node inherits from its predecessor, in the same process or on the same data directory.

use protocol::state::tokens::Told;
use protocol::wire::{from_slice, to_vec};
use raft::{LeaseEpoch, Time};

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
    pub(crate) resumption: Resumption,
    /// The longest lease that another node is known to have had.
    pub(crate) longest_lease: std::time::Duration,
}

/// The facts that let a leader's next process lead again without waiting.
///
/// They hold only after the process has ended, and only on its clock. So they must not outlast a reboot, or reach a
/// copy of the data directory. A value must be replaced before the effects of the step that changes it are carried out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resumption {
    /// The last epoch in which the process was exclusive.
    pub(crate) epoch: Option<LeaseEpoch>,
    /// When a confirmed heartbeat was sent, and until when no other cluster can begin to lead because of it.
    pub(crate) right: Option<(Time, Time)>,
}

impl Resumption {
    /// Encodes the value.
    pub fn to_bytes(self) -> Vec<u8> {
        to_vec(&(self.epoch, self.right))
    }

    /// Decodes a value. Damaged bytes give one that spares no wait.
    pub fn from_bytes(bytes: &[u8]) -> Resumption {
        let (epoch, right) = from_slice(bytes).unwrap_or_default();
        Resumption { epoch, right }
    }
}

impl Bequest {
    /// The bequest of earlier processes on this machine, for the first node of a process.
    pub fn of_machine(keys_on_disk: Option<KeysOnDisk>) -> Bequest {
        Bequest {
            keys_on_disk,
            ..Bequest::default()
        }
    }

    /// Adds the last [`Replica::resumption`](crate::Replica::resumption) of the previous process on the data directory.
    #[must_use]
    pub fn resuming(self, resumption: Resumption) -> Bequest {
        Bequest { resumption, ..self }
    }
}
