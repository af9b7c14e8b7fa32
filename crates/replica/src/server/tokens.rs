//! Keeps the fencing tokens of claims rising.
//!
//! A node cannot know that its disk is an old image or a restored backup. Before a leader logs a claim, it therefore
//! raises its revision above what the clock and the broker report, and announces the new revision afterwards. The
//! numbers are in `state/tokens.rs` of the `protocol` crate.

use std::time::Duration;

use protocol::state::store::Store;
use protocol::state::tokens::MARGIN;
use protocol::wire::Write;
use raft::{Index, Raft, Term, Time};

use crate::context::Context;
use crate::server::Server;

/// The shortest time between two announcements. The margin covers the tokens in between.
const ANNOUNCE_GAP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Tokens {
    /// The term in which the revision has been compared with the clock.
    clock_checked_in: Term,
    /// The term and the last entry of the newest skip.
    skipped: (Term, Index),
    /// The entries of the first and the last claim that have not been announced.
    unannounced: Option<(Index, Index)>,
    announce_at: Time,
}

impl Server {
    /// If this write makes a claim, proposes any skip of revisions that must precede it in the same append.
    pub(super) fn prepare_token(&mut self, cx: &mut Context, told_revision: u64, write: &Write) {
        if !write.makes_claim() {
            return;
        }
        if !self.is_skip_under_way(cx) {
            self.skip_revisions(cx, told_revision);
        }
        let index = proposed_index(cx) + 1;
        let first = self
            .tokens
            .unannounced
            .map_or(index, |(first, _)| first.min(index));
        self.tokens.unannounced = Some((first, index));
    }

    fn is_skip_under_way(&self, cx: &Context) -> bool {
        let (term, index) = self.tokens.skipped;
        term == cx.term() && index > cx.store.applied()
    }

    fn skip_revisions(&mut self, cx: &mut Context, told_revision: u64) {
        let term = cx.term();
        let is_due = self.tokens.clock_checked_in != term || told_revision > cx.store.revision();
        if !is_due {
            return;
        }
        self.tokens.clock_checked_in = term;
        // A skip rewrites the token floor, and a new leader may not have applied the newest one in its log.
        let logged = (!cx.is_current()).then(|| logged_state(cx));
        let store = logged.as_ref().unwrap_or(&cx.store);
        let (revision, floor, clock) = (store.revision(), store.token_floor(), cx.wall_clock());
        let by_clock = clock.and_then(|clock| store.token_at(clock));
        let target = match by_clock.map(|token| token.max(revision)) {
            Some(token) if token >= told_revision => token,
            _ if told_revision > revision => told_revision + MARGIN,
            _ => return,
        };
        let clock = by_clock.and(clock);
        for write in Write::skip_revisions(target, floor, clock) {
            cx.propose_own(write);
        }
        self.tokens.skipped = (term, proposed_index(cx));
    }

    /// The wall clock was stepped, so the next claim compares the revision with it again.
    pub(crate) fn on_clock_set(&mut self) {
        self.tokens.clock_checked_in = Term(0);
    }

    /// Returns the revision for the leader's hint, if claims have been applied that the hint does not cover yet.
    pub(crate) fn revision_to_announce(&mut self, cx: &Context) -> Option<u64> {
        let (first, last) = self.tokens.unannounced?;
        let applied = cx.store.applied();
        if applied < first || cx.now < self.tokens.announce_at {
            return None;
        }
        self.tokens.unannounced = (applied < last).then_some((last, last));
        self.tokens.announce_at = cx.now + ANNOUNCE_GAP;
        Some(cx.store.revision())
    }
}

/// Returns a copy of the leader's state after all entries of its log.
fn logged_state(cx: &Context) -> Store {
    let mut store = cx.store.clone();
    for entry in cx
        .raft
        .iter()
        .flat_map(|it| it.entries(cx.store.applied() + 1))
    {
        store.apply(&entry);
    }
    store
}

/// The index that the newest proposal of this step is going to have.
fn proposed_index(cx: &Context) -> Index {
    let last = cx.raft.as_ref().map_or(Index(0), Raft::last_index);
    last + cx.consensus.proposals.len() as u64
}
