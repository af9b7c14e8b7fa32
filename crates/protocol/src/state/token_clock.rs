//! The token and the term that a state would have reached by now, if they grew with the clock. `tokens.rs` has their use.

use raft::Term;

use crate::state::reserved::TOKEN_CLOCK;
use crate::state::store::Store;
use crate::state::tokens::{MAX_TERM, MAX_TOLD_TOKEN, SET_CLOCKS, WallClock, parse_floor};

/// A clock that was a year ahead of the present one was wrong.
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

impl Store {
    /// The time and the revision at which revisions were last tied to a clock.
    fn tied(&self) -> Option<(u64, u64)> {
        let pair = self.pair(TOKEN_CLOCK)?;
        Some((parse_floor(&pair.value)?, pair.modified))
    }

    /// The clock's token. `None` if the clock is a little behind an earlier one, and so tells nothing.
    pub fn token_at(&self, WallClock(now): WallClock) -> Option<u64> {
        let (then, revision) = self.tied().unwrap_or_default();
        let token = revision.saturating_add(now.saturating_sub(then));
        let tells = now >= then || then - now > YEAR_MS;
        tells.then_some(token.min(MAX_TOLD_TOKEN))
    }

    /// The term that a cluster with an election in each second would have reached from `term`.
    pub fn term_at(&self, term: Term, clock: Option<WallClock>) -> Term {
        let reached = match (clock, self.tied()) {
            (None, _) => 0,
            (Some(WallClock(now)), None) => (now - SET_CLOCKS.start) / 1_000,
            (Some(WallClock(now)), Some((then, _))) => {
                term.0.saturating_add(now.saturating_sub(then) / 1_000)
            }
        };
        term.max(Term(reached.min(MAX_TERM / 2)))
    }
}
