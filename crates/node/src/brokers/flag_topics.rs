//! Notices a broker that hangs up when a node uses the tiebreaker's flags, as RabbitMQ does for a forbidden topic.
//!
//! The node then does without the flags for a while, as it does on a broker that silently withholds them.

use std::time::Duration;

use raft::Time;

/// How many sessions in a row must end before any flag has come back, and how soon after the last use.
const ENDS: u32 = 3;
const SOON: Duration = Duration::from_secs(2);

const PAUSE: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct FlagTopics {
    prefix: String,
    used_at: Option<Time>,
    ends: u32,
    paused_until: Time,
}

impl FlagTopics {
    pub(crate) fn new(root: &str) -> FlagTopics {
        FlagTopics {
            prefix: format!("{root}/pair/"),
            ..FlagTopics::default()
        }
    }

    /// Returns whether the node may publish or subscribe to `topic` now.
    pub(crate) fn admit(&mut self, topic: &str, now: Time) -> bool {
        if !topic.starts_with(&self.prefix) {
            return true;
        }
        self.used_at = (now >= self.paused_until).then_some(now);
        self.used_at.is_some()
    }

    pub(crate) fn on_message(&mut self, topic: &str) {
        if topic.starts_with(&self.prefix) {
            (self.used_at, self.ends) = (None, 0);
        }
    }

    /// Returns a warning if the broker has turned out to forbid the flags.
    pub(crate) fn on_disconnected(&mut self, now: Time) -> Option<String> {
        self.used_at.take().filter(|at| now.since(*at) < SOON)?;
        self.ends += 1;
        (self.ends >= ENDS).then(|| {
            self.paused_until = now + PAUSE;
            format!(
                "the broker hangs up when this node uses {0}+, which two nodes need for a failover. Let this user read and write {0}+. The node tries again in 10 min",
                self.prefix
            )
        })
    }
}
