//! After an outage a service goes on where it ran.
//!
//! In an outage all claims run out, and afterwards the candidates join the queue in any order. The former holder names
//! its claim in its record, which ranks it first. A standby that has had the outage too gives it time to arrive.

use std::time::Duration;

use raft::Time;
use status::ServiceView;

use super::{Placement, SETTLE};

impl Placement {
    /// The cluster has been out of reach until now, for most or all of a session that lives for `ttl`.
    ///
    /// If the holder has died instead, a new leader counts that time anew. So waiting half of it delays no takeover.
    pub fn was_out_of_reach(&mut self, ttl: Duration, now: Time) {
        if self.holder.is_some() {
            self.waits.holder_due = now + SETTLE.min(ttl / 2);
        }
    }

    /// A lapsed claim counts no more once another machine has started, or this one may not.
    pub(super) fn forget_lapse(&mut self, view: &ServiceView, is_barred: bool) {
        let is_over = |token: &mut u64| is_barred || view.has_started_after(*token);
        self.lapsed_token.take_if(is_over);
    }
}
