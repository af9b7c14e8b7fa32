//! Tells the status since when a consumer has listened without a gap, and whether it has caught up.
//!
//! A connection has passed its backlog when its merge has ended. Without a merge, a pause or a marker shows that, or
//! the answer to its SUBSCRIBE if only a few messages came before.

use super::consume::Consumer;
use crate::clock;

/// Brokers send at least this many waiting messages at once, so fewer were all that they had.
const SMALLEST_WINDOW: u32 = 10;

/// The state of one connection.
pub(super) struct Backlog {
    messages: u32,
    has_passed: bool,
    has_requested_marker: bool,
}

impl Backlog {
    /// The session is connected from now on.
    pub(super) fn new(consumer: &Consumer) -> Backlog {
        consumer.update(|it| (it.listening_since, it.is_caught_up) = (clock::now(), false));
        Backlog {
            messages: 0,
            has_passed: false,
            has_requested_marker: false,
        }
    }

    pub(super) fn on_message(&mut self) {
        self.messages = self.messages.saturating_add(1);
    }

    /// All that the broker had kept has arrived.
    pub(super) fn on_passed(&mut self) {
        self.has_passed = true;
    }

    /// The messages that this node had heard before the connection are filled in.
    pub(super) fn on_merged(&mut self, consumer: &Consumer) {
        let started_at = {
            let state = consumer.listener.state();
            state.buffer.is_on().then_some(state.started_at)
        };
        if !std::mem::replace(&mut self.has_passed, true)
            && let Some(started_at) = started_at
        {
            consumer.update(|it| it.listening_since = it.listening_since.min(started_at));
        }
    }

    /// Returns true once if only a marker or a pause can show the end of the backlog.
    pub(super) fn needs_marker(&mut self) -> bool {
        !self.has_passed
            && self.messages >= SMALLEST_WINDOW
            && !std::mem::replace(&mut self.has_requested_marker, true)
    }

    /// The session has subscribed, and has handled all that it has received.
    pub(super) fn on_idle(&mut self, consumer: &Consumer) {
        self.has_passed |= self.messages < SMALLEST_WINDOW;
        if self.has_passed {
            // The node's own connection is the first to notice a broker that hangs.
            let is_connected = consumer.node.shared().status.borrow().connected;
            consumer.update(|it| it.is_caught_up = is_connected);
        }
    }
}
