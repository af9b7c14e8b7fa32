//! Keeping fencing tokens above those that another cluster or history has given out.
//!
//! A claim's token is a revision, and a leader's token comes from its term. Both jump ahead on three occasions:
//!
//! | occasion | revisions | terms |
//! |---|---|---|
//! | two clusters meet | [`MARGIN`] above the other's highest token | above the other's |
//! | an operator has a node of a pair take over | by [`INDEX_RAISE`] and the margin | by [`TERM_RAISE`] |
//! | a cluster is restored or recovered | by [`INDEX_RAISE`] | by [`TERM_RAISE`] |
//!
//! A token has no epoch, because clusters that cannot hear each other would choose the same one.

use bytes::Bytes;
use raft::{Index, Term};

use crate::state::Action;
use crate::state::reserved::TOKEN_FLOOR;
use crate::wire::Write;

/// How far the revision is raised beyond the floor: the node that reported the token may have missed later ones.
const MARGIN: u64 = 1 << 20;

/// The highest floor. Above it, tokens would soon not fit a number of JavaScript.
pub(crate) const MAX_TOKEN_FLOOR: u64 = 1 << 52;

/// How far a restored cluster's first term lies above the source's. A former cluster that holds an
/// election a second reaches it after twelve days.
pub const TERM_RAISE: u64 = 1 << 20;

/// How far its index and its revision do. A thousand writes a second take fifty days.
pub const INDEX_RAISE: u64 = 1 << 32;

/// A node takes no term that is 2^32 ahead of its own, and a node that joins begins at zero.
pub(super) const MAX_TERM: u64 = 1 << 31;

/// Half of the largest index of a snapshot that a node takes.
pub(super) const MAX_INDEX: u64 = 1 << 61;

/// The token and the term that this cluster has to rise above. They are in memory until its leader has done so.
#[derive(Default)]
pub(crate) struct Floors {
    pub(crate) token: u64,
    pub(crate) term: Term,
}

impl Floors {
    /// Takes the highest token and term that a foreign node reports, unless nothing could rise above them.
    pub(crate) fn note(&mut self, token: u64, term: Term) {
        if token <= MAX_TOKEN_FLOOR && term.0 < MAX_TERM {
            self.token = self.token.max(token);
            self.term = self.term.max(term);
        }
    }

    /// Skips the tokens that an unreachable node may have given out after `highest`, and returns the new floor.
    pub(crate) fn skip_tokens(&mut self, highest: u64) -> u64 {
        self.token = (self.token.max(highest) + INDEX_RAISE).min(MAX_TOKEN_FLOOR);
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
    pub(crate) fn raise_tokens(floor: u64) -> Write {
        Write::Own(vec![Action::put(
            Bytes::from_static(TOKEN_FLOOR),
            floor.to_string(),
        )])
    }

    /// The lowest revision that the state has before this write, if it is one of [`Write::raise_tokens`].
    pub(crate) fn raises_revision_to(&self) -> Option<u64> {
        let Write::Own(actions) = self else {
            return None;
        };
        match actions.as_slice() {
            [Action::Put { key, value, .. }] if *key == TOKEN_FLOOR => {
                parse_floor(value).map(|floor| floor + MARGIN)
            }
            _ => None,
        }
    }
}
