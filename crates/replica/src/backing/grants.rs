//! The processes that back this leader.

use std::time::Duration;

use litemap::LiteMap;
use protocol::wire::BackingReply;
use raft::Time;

#[derive(Default)]
pub(crate) struct Grants {
    /// Until when each backs it, counted from the poll.
    until: LiteMap<u64, Time>,
    /// The answers to polls until this time are void.
    released_at: Option<Time>,
}

impl Grants {
    pub(crate) fn on_reply(&mut self, reply: &BackingReply, now: Time) {
        self.until.retain(|_, until| *until > now);
        if reply.lease_ms > 0 && Some(reply.asked_at) > self.released_at {
            let until = self.until.entry(reply.backer).or_default();
            *until = (*until).max(reply.asked_at + Duration::from_millis(reply.lease_ms.into()));
        }
    }

    /// Gives up all grants, also those that are still under way.
    pub(crate) fn release(&mut self, now: Time) {
        self.until.clear();
        self.released_at = Some(now);
    }

    /// Until when at least `needed` processes back this leader.
    pub(crate) fn until(&self, needed: usize) -> Option<Time> {
        let ends = || self.until.values().copied();
        ends()
            .filter(|end| ends().filter(|other| other >= end).count() >= needed)
            .max()
    }
}
