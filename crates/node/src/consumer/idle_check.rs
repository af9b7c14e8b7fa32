//! Notices a connection that answers pings but delivers no messages.
//!
//! A RabbitMQ node can leave a consumer in that state after a partition.
//! So with `replicas`, an idle consumer sends a marker through its session now and then.

use std::time::Duration;

use raft::Time;

/// The silence after which a marker is sent, and the time that it may take. Both grow on a slow link.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_COMMITS: u32 = 20;

/// The state since the last message.
#[derive(Default)]
pub(super) struct IdleCheck {
    since: Option<Time>,
    has_sent_marker: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum IdleAction {
    SendMarker,
    Reconnect,
}

impl IdleCheck {
    pub(super) fn on_pause(&mut self, commit_time: Duration, now: Time) -> Option<IdleAction> {
        if now.since(*self.since.get_or_insert(now)) < IDLE_TIME.max(IDLE_COMMITS * commit_time) {
            return None;
        }
        self.since = Some(now);
        match std::mem::replace(&mut self.has_sent_marker, true) {
            false => Some(IdleAction::SendMarker),
            true => Some(IdleAction::Reconnect),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_marker_still_gets_its_full_time() {
        let mut check = IdleCheck::default();
        let actions =
            [0, 9, 60, 69, 70].map(|s| check.on_pause(Duration::ZERO, Time(s * 1_000_000)));
        assert_eq!(
            actions,
            [
                None,
                None,
                Some(IdleAction::SendMarker),
                None,
                Some(IdleAction::Reconnect)
            ]
        );
    }
}
