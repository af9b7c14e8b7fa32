//! The wall clock, which may be unset, wrong or stepped, and the timeouts that follow the link's speed.

use std::time::Duration;

use protocol::state::token_clock::WallClock;
use raft::{Raft, Time};

use crate::context::Context;

/// A wall clock that moves by more than this against the steady clock was stepped.
const CLOCK_STEP: Duration = Duration::from_secs(2);

impl Context {
    /// How long a message to another node, a write to a disk and the answer take, as lately measured.
    pub(crate) fn commit_time(&self) -> Duration {
        let raft = self.raft.as_ref();
        raft.map_or(self.link_time(), Raft::commit_time)
    }

    /// How long a message to another node and the answer take.
    pub(crate) fn link_time(&self) -> Duration {
        let raft = self.raft.as_ref();
        raft.map_or(self.first_link_time(), Raft::link_time)
    }

    /// The estimate of [`Context::link_time`] before Raft has started.
    pub(crate) fn first_link_time(&self) -> Duration {
        2 * self.broker_round_trip
    }

    /// The timeout of an election or a transfer.
    pub(crate) fn campaign_timeout(&self) -> Duration {
        let raft = self.raft.as_ref();
        raft.map_or(self.options.election_timeout, Raft::campaign_timeout)
    }

    /// Returns `least`, or the time of `commits` commits if that is longer.
    pub(crate) fn time_limit(&self, least: Duration, commits: u32) -> Duration {
        least.max(commits * self.commit_time())
    }

    /// Records what the wall clock showed at `at`. Returns whether it was stepped, as on a machine that boots in 1970.
    pub(crate) fn follow_wall_clock(&mut self, shown: Duration, at: Time) -> bool {
        let shown = i128::try_from(shown.as_micros()).unwrap_or(i128::MAX);
        let offset = shown.saturating_sub(at.0.into());
        let before = self.wall_clock_offset.replace(offset);
        before.is_none_or(|before| before.abs_diff(offset) > CLOCK_STEP.as_micros())
    }

    /// Records the machine's total time in suspend, and tells Raft of any increase.
    pub(crate) fn follow_suspend(&mut self, total: Duration) {
        let before = std::mem::replace(&mut self.suspended, total);
        if let Some(raft) = &mut self.raft {
            raft.on_suspend(total.saturating_sub(before), self.now);
        }
    }

    /// The wall clock at this time, in seconds since the Unix epoch.
    pub(crate) fn unix_seconds(&self, at: Time) -> Option<u64> {
        let micros = self.wall_clock_offset? + i128::from(at.0);
        u64::try_from(micros / 1_000_000).ok()
    }

    /// The wall clock now, if it is set.
    pub(crate) fn wall_clock(&self) -> Option<WallClock> {
        let micros = self.wall_clock_offset? + i128::from(self.now.0);
        WallClock::of(Duration::from_micros(u64::try_from(micros).ok()?))
    }
}
