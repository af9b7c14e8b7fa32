//! A machine that stalls, and a program that keeps being stopped because its claim is renewed too late.
//!
//! The two are counted apart. In a pair, a stalling standby delays the holder's renewals too, so only a machine's own
//! late timers show which one is at fault.
//!
//! A stall lasts a third of the claim's time to live, and at least 0.5 s. Repeated stalls only rank a machine behind the
//! other standbys. Repeated interruptions also move the service to a standby with no known fault. Without one, the
//! service stays, and is not ok until its program has run for a minute.

use std::time::Duration;

use raft::Time;
use status::STABLE;

use super::{Placement, Source};
use crate::back_off::{CRASHES, STARTED_WELL};

/// This many stalls are a pattern. So are this many interruptions on a machine that stalls; otherwise it takes [`CRASHES`].
const REPEATED: u32 = 2;

/// How long a stall counts against a machine. It outlasts the interruption that it may have caused on the holder.
const STALL_COUNTS: Duration = Duration::from_mins(2);

/// One machine's recent stalls and interruptions.
#[derive(Clone, Debug, Default)]
pub(super) struct Stalls {
    stalls: Series,
    interruptions: Series,
    /// The program was stopped for lack of a renewal, and has not been started again.
    pub(super) is_overdue: bool,
}

/// Events with less than [`STABLE`] between one and the next.
#[derive(Clone, Copy, Debug, Default)]
struct Series {
    count: u32,
    last: Time,
}

impl Series {
    fn add(&mut self, now: Time) {
        let earlier = self.recent(STABLE, now);
        (self.count, self.last) = (earlier.saturating_add(1), now);
    }

    /// The number of events, or 0 once the last one is `span` ago.
    fn recent(self, span: Duration, now: Time) -> u32 {
        if now < self.last + span {
            self.count
        } else {
            0
        }
    }
}

impl Placement {
    /// Reports that this process has just stood still for long enough to put a claim at risk.
    pub fn stalled(&mut self, now: Time) {
        self.stalls.stalls.add(now);
    }

    /// The program was stopped because its claim was not renewed in time.
    pub(crate) fn was_overdue(&mut self) {
        self.stalls.is_overdue =
            self.leaving.is_none() && !self.is_failing() && !self.upkeep.is_down;
    }

    /// Counts a restart of an overdue program under the same claim.
    pub(super) fn count_restart(&mut self, now: Time) {
        if std::mem::take(&mut self.stalls.is_overdue) {
            self.stalls.interruptions.add(now);
        }
    }

    /// Counts a claim that has run out, if this machine has stalled. Otherwise it was an outage, which no move avoids.
    pub(super) fn count_lapse(&mut self, now: Time) {
        if self.stalls.stalls.recent(STALL_COUNTS, now) > 0 && self.kept_token.is_none() {
            self.stalls.interruptions.add(now);
        }
    }

    /// Turns the counts into conditions.
    pub(super) fn follow_stalls(&mut self, now: Time) {
        let Stalls {
            stalls,
            interruptions,
            ..
        } = self.stalls;
        // A holder is well again after a good run. A standby cannot show that, and must not take the service back soon.
        let span = if self.run.is_some() && self.leaving.is_none() {
            STARTED_WELL
        } else {
            STABLE
        };
        let (stalled, stopped) = (
            stalls.recent(STALL_COUNTS, now),
            interruptions.recent(span, now),
        );
        let (limit, cause) = match stalls.recent(STALL_COUNTS, interruptions.last) >= REPEATED {
            true => (
                REPEATED,
                "the machine keeps stalling: check its memory, swap and load, or raise `failover`",
            ),
            false => (
                CRASHES,
                "its claim was renewed too late: check the load and links of all machines, or raise `failover`",
            ),
        };
        let why = (stopped >= limit)
            .then(|| format!("the program had to be restarted {stopped} times because {cause}"));
        self.set_condition(Source::Interruptions, why.as_deref());
        let why = (stalled >= REPEATED)
            .then(|| format!("it has stalled {stalled} times: check its memory, swap and load"));
        self.set_condition(Source::Stalls, why.as_deref());
        for at in [
            (stalled > 0).then(|| stalls.last + STALL_COUNTS),
            (stopped > 0).then(|| interruptions.last + span),
        ]
        .into_iter()
        .flatten()
        {
            self.wake_at(at);
        }
    }
}
