//! The token and the term that belong to a time of day. `tokens.rs` says when a cluster skips to them.
//!
//! The clock's token counts the microseconds since 2025, so no rate of writes outruns it. The clock's term counts the
//! seconds, because terms have only 31 bits.

use std::ops::Range;
use std::time::Duration;

use raft::Term;

use crate::state::reserved::TOKEN_CLOCK;
use crate::state::store::Store;
use crate::state::tokens::{MAX_TERM, MAX_TOLD_TOKEN, parse_floor};

/// The start of 2025, in Unix milliseconds.
const EPOCH_MS: u64 = 1_735_689_600_000;

/// The Unix times that a clock which is set may show. They end in 2059, when half of all terms are used up.
const SET_CLOCKS: Range<u64> = EPOCH_MS..EPOCH_MS + MAX_TERM / 2 * 1_000;

const TOKENS_PER_MS: u64 = 1_000;

/// A clock that was a year ahead of the present one was wrong.
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// How far tokens and terms may be ahead of a right clock. A leader takes the term of the time at which it may first
/// act, which can be the longest lease away.
const MAX_LEAD: Duration = Duration::from_mins(11);

/// The time on a wall clock that is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClock {
    pub(super) unix_ms: u64,
}

impl WallClock {
    /// `None` for a time since the Unix epoch that only a clock which is not set can show.
    pub fn of(shown: Duration) -> Option<WallClock> {
        let unix_ms = u64::try_from(shown.as_millis()).ok()?;
        SET_CLOCKS
            .contains(&unix_ms)
            .then_some(WallClock { unix_ms })
    }

    /// Returns what the clock will show after `time`.
    #[must_use]
    pub fn after(self, time: Duration) -> WallClock {
        let unix_ms = self.unix_ms + time.as_millis() as u64;
        WallClock { unix_ms }
    }

    /// The term of this time.
    pub fn term(self) -> Term {
        Term((self.unix_ms - EPOCH_MS) / 1_000)
    }

    fn token(self) -> u64 {
        (self.unix_ms - EPOCH_MS) * TOKENS_PER_MS
    }

    /// The highest term that a cluster can have reached from `known`. `None` if that shows this clock to be behind.
    pub fn highest_term(self, known: Term) -> Option<Term> {
        (known <= self.after(MAX_LEAD).term()).then(|| known.max(self.term()))
    }

    /// The highest token that a cluster can have reached from `known`. `None` if that shows this clock to be behind.
    pub fn highest_token(self, known: u64) -> Option<u64> {
        (known <= self.after(MAX_LEAD).token()).then(|| known.max(self.token()))
    }
}

impl Store {
    /// The time and the revision at which revisions were last tied to a clock.
    fn tied(&self) -> Option<(u64, u64)> {
        let pair = self.pair(TOKEN_CLOCK)?;
        Some((parse_floor(&pair.value)?, pair.modified))
    }

    /// The token that this state has reached by the clock. `None` if the clock is a little behind an earlier one, and
    /// so tells nothing.
    ///
    /// A state that is ahead of the clock advances at half its speed. A later copy then still finds a higher token, and
    /// the clock catches up.
    pub fn token_at(&self, clock: WallClock) -> Option<u64> {
        let now = clock.unix_ms;
        let (then, revision) = self.tied().unwrap_or((now, 0));
        let ahead = revision.saturating_add(now.saturating_sub(then) * TOKENS_PER_MS / 2);
        let tells = now >= then || then - now > YEAR_MS;
        tells.then_some(clock.token().max(ahead).min(MAX_TOLD_TOKEN))
    }

    /// The term that an election in each second since the last tie would have reached from `term`.
    pub fn term_since_tie(&self, term: Term, clock: Option<WallClock>) -> Term {
        let both = clock.zip(self.tied());
        let seconds = both.map_or(0, |(now, (then, _))| {
            now.unix_ms.saturating_sub(then) / 1_000
        });
        term.max(Term(term.0.saturating_add(seconds).min(MAX_TERM / 2)))
    }
}
