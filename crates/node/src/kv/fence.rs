//! Ties writes to one leadership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft::LeaseEpoch;

/// Shared by a [`Leadership`](crate::Leadership) and the handles that write on its behalf.
///
/// The replica checks the epoch. A lease can lapse and resume within one epoch, so the flag makes the end final.
#[derive(Clone, Debug)]
pub(crate) struct WriteFence {
    pub(crate) epoch: LeaseEpoch,
    is_closed: Arc<AtomicBool>,
}

impl WriteFence {
    pub(crate) fn new(epoch: LeaseEpoch) -> WriteFence {
        WriteFence {
            epoch,
            is_closed: Arc::default(),
        }
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}
