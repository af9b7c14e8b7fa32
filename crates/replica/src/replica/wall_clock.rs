//! The node's view of the wall clock, which may be unset, wrong or stepped.

use std::time::Duration;

use protocol::state::tokens::WallClock;
use raft::Time;

use crate::replica::Replica;

/// A wall clock that moves by more than this against the steady clock was stepped.
const CLOCK_STEP: Duration = Duration::from_secs(2);

impl Replica {
    /// Records what the wall clock showed at `at`. After a step, as on a machine that boots in 1970, fencing tokens and
    /// the leader's published start time follow it again.
    pub(super) fn follow_wall_clock(&mut self, shown: Duration, at: Time) {
        let shown = i128::try_from(shown.as_micros()).unwrap_or(i128::MAX);
        let offset = shown.saturating_sub(at.0.into());
        let before = self.wall_clock_offset.replace(offset);
        if before.is_none_or(|before| before.abs_diff(offset) > CLOCK_STEP.as_micros()) {
            self.tokens.on_clock_set();
            self.redate_leadership();
        }
    }

    /// The wall clock at this time, in seconds since the Unix epoch.
    pub(crate) fn seconds(&self, at: Time) -> Option<u64> {
        let micros = self.wall_clock_offset? + i128::from(at.0);
        u64::try_from(micros / 1_000_000).ok()
    }

    /// The wall clock now, if it is set.
    pub(crate) fn wall_clock(&self) -> Option<WallClock> {
        let micros = self.wall_clock_offset? + i128::from(self.now.0);
        WallClock::of(Duration::from_micros(u64::try_from(micros).ok()?))
    }
}
