//! Keeps a loop over buffered messages from starving a node on the same thread.
//!
//! tokio lets a task take 128 messages before it yields. At 10 ms of computing for each, that would outlast the lease.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

const SLICE: Duration = Duration::from_millis(2);

/// The start of the current slice, or `None` after a yield.
pub(crate) struct TimeSlice(Option<Instant>);

impl TimeSlice {
    pub(crate) fn new() -> TimeSlice {
        TimeSlice(None)
    }

    /// Yields to the runtime once if the slice is used up.
    pub(crate) fn poll_proceed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.0.get_or_insert_with(Instant::now).elapsed() < SLICE {
            return Poll::Ready(());
        }
        self.0 = None;
        pin!(tokio::task::yield_now()).poll(cx)
    }
}
