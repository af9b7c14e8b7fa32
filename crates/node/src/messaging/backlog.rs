//! Limits the publishes that wait for the broker.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::error::messaging::{MAX_QUEUED_BYTES, MessagingError};
use crate::log::Log;

/// What each message counts in addition to its own size, for the call that waits with it.
const OVERHEAD: usize = 1024;

#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    /// A publish was refused since the backlog was last empty.
    has_overflowed: AtomicBool,
}

/// The room of one message. Dropping it frees that.
pub(super) struct Reserved<'a>(&'a Backlog, usize);

impl Backlog {
    /// Reserves room for a message of `size` bytes. An empty backlog takes any message.
    pub(super) fn reserve(&self, size: usize, log: &Log) -> Result<Reserved<'_>, MessagingError> {
        let reserved = Reserved(self, size + OVERHEAD);
        let before = self.bytes.fetch_add(reserved.1, Ordering::Relaxed);
        if before == 0 || before + reserved.1 <= MAX_QUEUED_BYTES {
            return Ok(reserved);
        }
        if !self.has_overflowed.swap(true, Ordering::Relaxed) {
            log.warn(&format!("messaging: {}", MessagingError::QueueFull));
        }
        Err(MessagingError::QueueFull)
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if self.0.bytes.fetch_sub(self.1, Ordering::Relaxed) == self.1 {
            self.0.has_overflowed.store(false, Ordering::Relaxed);
        }
    }
}
