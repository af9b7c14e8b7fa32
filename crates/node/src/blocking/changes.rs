//! Presence changes and watches as iterators.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use futures_util::StreamExt;
use replica::KeyEvent;

use crate::blocking::driver::Driver;
use crate::error::Result;
use crate::kv;
use crate::presence;
use crate::presence::manager::PresenceChange;

/// An iterator over the presence changes of other nodes, from
/// [`RaftNode::presence_changes`](super::RaftNode::presence_changes).
///
/// The iterator keeps the node running, and ends when the node is shut down.
#[derive(Debug)]
pub struct PresenceChanges {
    pub(super) changes: presence::PresenceChanges,
    pub(super) driver: Arc<Driver>,
}

impl PresenceChanges {
    /// Waits up to `timeout` for the next change.
    ///
    /// # Errors
    /// `Timeout` if there was no change, and `Disconnected` once the iterator has ended.
    #[inline]
    pub fn next_timeout(
        &mut self,
        timeout: Duration,
    ) -> std::result::Result<PresenceChange, RecvTimeoutError> {
        received(self.driver.runtime.block_for(timeout, self.changes.next()))
    }
}

impl Iterator for PresenceChanges {
    type Item = PresenceChange;

    #[inline]
    fn next(&mut self) -> Option<PresenceChange> {
        self.driver.runtime.block_on(self.changes.next())
    }
}

/// An iterator over the changes of a range of keys, from [`RaftNode::list_and_watch`](super::RaftNode::list_and_watch).
///
/// The iterator keeps the node running, and ends after its first error. [`kv::Watch::next`] lists the errors.
#[derive(Debug)]
pub struct Watch {
    pub(super) watch: kv::Watch,
    pub(super) driver: Arc<Driver>,
}

impl Watch {
    /// Waits up to `timeout` for the next change.
    ///
    /// # Errors
    /// `Timeout` if there was no change, and `Disconnected` once the iterator has ended.
    #[inline]
    pub fn next_timeout(
        &mut self,
        timeout: Duration,
    ) -> std::result::Result<Result<KeyEvent>, RecvTimeoutError> {
        received(
            self.driver
                .runtime
                .block_for(timeout, StreamExt::next(&mut self.watch)),
        )
    }
}

impl Iterator for Watch {
    type Item = Result<KeyEvent>;

    #[inline]
    fn next(&mut self) -> Option<Result<KeyEvent>> {
        self.driver
            .runtime
            .block_on(StreamExt::next(&mut self.watch))
    }
}

pub(super) fn received<T>(item: Option<Option<T>>) -> std::result::Result<T, RecvTimeoutError> {
    let item = item.ok_or(RecvTimeoutError::Timeout)?;
    item.ok_or(RecvTimeoutError::Disconnected)
}
