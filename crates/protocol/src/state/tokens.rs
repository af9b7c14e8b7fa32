//! Keeping fencing tokens above those that another cluster or history has given out.
//!
//! A claim's token is a revision, and a leader's token comes from its term. Both follow the wall clock, because that is
//! all which a new cluster, a restored disk and a node that takes over have in common (`token_clock.rs`).
//!
//! | occasion | revisions | terms |
//! |---|---|---|
//! | a node campaigns, and may have missed a leader | | to the clock's term |
//! | a term has its first claim | to the clock's token | |
//! | two clusters meet, or the broker tells of higher ones | [`MARGIN`] above them | above them |
//! | a node takes over, or a cluster is restored | to the clock's token | to the clock's term |
//! | the same, with a clock that is not set or is behind | by [`INDEX_RAISE`] | by [`TERM_RAISE`] |
//!
//! With right clocks, neither gets more than a few seconds ahead of the time of day.
//!
//! A token has no epoch, because clusters that cannot hear each other would choose the same one.

use bytes::Bytes;
use raft::{Index, Term};

use crate::state::Action;
use crate::state::reserved::{TOKEN_CLOCK, TOKEN_FLOOR};
use crate::state::token_clock::WallClock;
use crate::wire::Write;

/// How far the revision is raised beyond the floor: the node that reported the token may have missed later ones.
pub const MARGIN: u64 = 1 << 20;

/// Precedes the number of a floor that ends a fork. Older releases parse it as the number's sign.
const FORK_MARK: &str = "+";

/// The highest floor. Above it, tokens would soon not fit a number of JavaScript.
pub(crate) const MAX_TOKEN_FLOOR: u64 = 1 << 52;

/// How far a take-over or a restore raises the term without a clock. A former cluster that holds an election a second
/// reaches it after twelve days.
pub const TERM_RAISE: u64 = 1 << 20;

/// How far a take-over raises the term once half of all terms are used up. The other half lasts for 260,000 more.
const LEAST_TERM_RAISE: u64 = 1 << 12;

/// How far a restore raises the index, and how far it and a take-over raise the revision without a clock. A thousand
/// writes a second take fifty days.
pub const INDEX_RAISE: u64 = 1 << 32;

/// A node takes no term that is 2^32 ahead of its own, and a node that joins begins at zero.
pub(super) const MAX_TERM: u64 = 1 << 31;

/// Half of the largest index of a snapshot that a node takes.
pub(super) const MAX_INDEX: u64 = 1 << 61;

/// No clock and no broker raises a token further, so that a wrong one leaves room for take-overs and restores.
pub(super) const MAX_TOLD_TOKEN: u64 = MAX_TOKEN_FLOOR / 2;

/// The term above which a node without a clock takes over, if its peer may have reached `term`.
pub fn term_after_take_over(term: Term) -> Term {
    match term.0 < MAX_TERM / 2 {
        true => Term(term.0 + TERM_RAISE),
        false => Term(term.0 + LEAST_TERM_RAISE),
    }
}

/// The highest revision and term that the topic `leader` has told of.
#[derive(Clone, Copy, Debug, Default)]
pub struct Told {
    /// The highest revision.
    pub revision: u64,
    /// The highest term.
    pub term: Term,
}

impl Told {
    /// Raises the marks to at least these values, unless they are implausibly high.
    pub fn note(&mut self, revision: u64, term: Term) {
        if revision <= MAX_TOLD_TOKEN && term.0 <= MAX_TERM - MAX_TERM / 4 {
            self.revision = self.revision.max(revision);
            self.term = self.term.max(term);
        }
    }
}

/// The token and the term that this cluster has to rise above. They are in memory until its leader has done so.
#[derive(Default)]
pub struct Floors {
    /// The highest fencing token.
    pub token: u64,
    /// Clients may know revisions of another history of this cluster.
    pub is_of_fork: bool,
    /// The highest term.
    pub term: Term,
}

impl Floors {
    /// Takes the highest token and term that a foreign node reports, unless nothing could rise above them.
    pub fn note(&mut self, token: u64, term: Term) {
        if token <= MAX_TOKEN_FLOOR && term.0 < MAX_TERM {
            self.token = self.token.max(token);
            self.term = self.term.max(term);
        }
    }

    /// Skips the tokens up to `highest`, which an unreachable node may have given out, and returns the new floor. One
    /// node of a pair takes odd floors and the other even ones, so that two take-overs never rank alike.
    pub fn skip_tokens(&mut self, highest: u64, is_odd: bool) -> u64 {
        self.is_of_fork = true;
        let floor = (self.token.max(highest) + 1).next_multiple_of(2);
        self.token = (floor + u64::from(is_odd)).min(MAX_TOKEN_FLOOR);
        self.token
    }
}

/// Whether a state of this term and index can be restored once more.
pub(super) fn can_be_raised(term: Term, index: Index) -> bool {
    term.0 <= MAX_TERM - TERM_RAISE && index.0 <= MAX_INDEX - INDEX_RAISE
}

pub(super) fn parse_floor(value: &[u8]) -> Option<u64> {
    let floor = std::str::from_utf8(value).ok()?.parse().ok();
    floor.filter(|floor| *floor <= MAX_TOKEN_FLOOR)
}

impl Write {
    /// The leader's write that puts all later tokens above `floor`.
    #[doc(hidden)]
    pub fn raise_tokens(floor: u64) -> Write {
        Write::Own(vec![Action::put(
            Bytes::from_static(TOKEN_FLOOR),
            floor.to_string(),
        )])
    }

    /// The same after a take-over or a fork. It also ends all watches, whose positions may be from the other history.
    #[doc(hidden)]
    pub fn raise_tokens_after_fork(floor: u64) -> Write {
        Write::Own(vec![Action::put(
            Bytes::from_static(TOKEN_FLOOR),
            format!("{FORK_MARK}{floor}"),
        )])
    }

    /// Whether this is a write of [`Write::raise_tokens_after_fork`].
    pub(crate) fn ends_watches(&self) -> bool {
        self.floor()
            .is_some_and(|floor| floor.starts_with(FORK_MARK.as_bytes()))
    }

    /// The leader's two writes that put all later tokens above `revision`, and end no claim: the second one puts the
    /// `floor` back. All releases that know the floor apply them alike.
    #[doc(hidden)]
    pub fn skip_revisions(revision: u64, floor: u64, clock: Option<WallClock>) -> [Write; 2] {
        let put = |key, number: u64| Action::put(Bytes::from_static(key), number.to_string());
        let mut after = vec![put(TOKEN_FLOOR, floor)];
        after.extend(clock.map(|clock| put(TOKEN_CLOCK, clock.unix_ms)));
        let raise = Write::raise_tokens(revision.saturating_sub(MARGIN));
        [raise, Write::Own(after)]
    }

    /// The lowest revision that the state has before this write, if it is one of [`Write::raise_tokens`].
    pub(crate) fn raises_revision_to(&self) -> Option<u64> {
        parse_floor(self.floor()?).map(|floor| floor + MARGIN)
    }

    fn floor(&self) -> Option<&Bytes> {
        let Write::Own(actions) = self else {
            return None;
        };
        match actions.as_slice() {
            [Action::Put { key, value, .. }] if *key == TOKEN_FLOOR => Some(value),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_room_for_a_quarter_of_a_million_take_overs() {
        let (mut floors, mut term) = (Floors::default(), Term(2));
        for _ in 0..250_000 {
            let before = floors.token;
            assert!(floors.skip_tokens(before + MARGIN + INDEX_RAISE, true) > before);
            term = term_after_take_over(term);
        }
        assert!(can_be_raised(term, Index(0)), "{term}");
    }
}
