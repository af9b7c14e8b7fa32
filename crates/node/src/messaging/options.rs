//! The options of a consumer.

use std::time::Duration;

/// The options of [`RaftNode::consume_with`](crate::RaftNode::consume_with). Use the same on every node.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConsumeOptions {
    pub(super) timeout: Option<Duration>,
}

impl ConsumeOptions {
    /// Limits each call of the handler. A call that takes longer is cancelled and counts as failed.
    ///
    /// By default a handler may wait for ever, and is only reported as stuck after the node's
    /// [`stall_timeout`](crate::NodeBuilder::stall_timeout).
    pub fn timeout(mut self, timeout: Duration) -> ConsumeOptions {
        self.timeout = Some(timeout);
        self
    }
}
