//! The leader's care for the fencing tokens that it gives out.
//!
//! No node can know that its disk is an old image, or that its backup was restored before. So a leader puts its revision
//! above all that the clock and the broker tell of before it logs a claim, and tells the broker afterwards.
//! `state/tokens.rs` has the numbers.

use std::time::Duration;

use protocol::state::reserved::TOKEN_FLOOR;
use protocol::state::tokens::MARGIN;
use protocol::wire::{Ancestry, Write};
use raft::{Index, Raft, Term, Time};

use crate::replica::Replica;

/// How often the broker is told of new tokens at most. The margin covers those in between.
const TELL_GAP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Tokens {
    /// The term in which the revision has been compared with the clock.
    clocked: Term,
    /// The term and the last entry of the newest skip.
    skipped: (Term, Index),
    /// The entries of the first and the last claim that the broker has not been told of.
    untold: Option<(Index, Index)>,
    tell_at: Time,
}

impl Tokens {
    pub(crate) fn on_clock_set(&mut self) {
        self.clocked = Term(0);
    }
}

impl Replica {
    /// This write is proposed next. If it makes a claim, a skip of revisions may have to go first, in the same append.
    pub(super) fn prepare_token(&mut self, write: &Write) {
        if !write.makes_claim() {
            return;
        }
        if self.may_skip_revisions() {
            self.skip_revisions();
        }
        let index = self.proposed_index() + 1;
        let first = self
            .tokens
            .untold
            .map_or(index, |(first, _)| first.min(index));
        self.tokens.untold = Some((first, index));
    }

    /// The floor in the state has to be the newest in the log, since a skip writes it again.
    fn may_skip_revisions(&self) -> bool {
        let (term, index) = self.tokens.skipped;
        let is_under_way = term == self.cx.term() && index > self.cx.store.applied();
        self.cx.consensus.applied_term == self.cx.term() && !is_under_way
    }

    fn skip_revisions(&mut self) {
        let (term, revision) = (self.cx.term(), self.cx.store.revision());
        let told = self.split_brain.told_revision();
        let is_due = self.tokens.clocked != term || told > revision;
        if !is_due || !self.cx.all_speak(Write::RAISE_VERSION) {
            return;
        }
        self.tokens.clocked = term;
        let clock = self.cx.wall_clock().filter(|_| self.may_follow_clock());
        let by_clock = clock.and_then(|clock| self.cx.store.token_at(clock));
        let target = match by_clock.map(|token| token.max(revision)) {
            Some(token) if token >= told => token,
            _ if told > revision => told + MARGIN,
            _ => return,
        };
        let clock = by_clock.and(clock);
        for write in Write::skip_revisions(target, self.cx.store.token_floor(), clock) {
            self.cx.propose_own(write);
        }
        self.tokens.skipped = (term, self.proposed_index());
    }

    /// A skip ends the way back to the first two releases, so a cluster that may be of theirs is not tied to the clock.
    fn may_follow_clock(&self) -> bool {
        let is_new = self.cx.lobby.formation().is_some_and(|formation| {
            let is_founder = formation.voters.contains_key(&self.cx.endpoint.key);
            let is_restored = matches!(formation.ancestry(), Ancestry::Restored(_));
            is_restored || (is_founder && self.cx.consensus.started_empty)
        });
        is_new || self.pair.is_some() || self.cx.store.pair(TOKEN_FLOOR).is_some()
    }

    /// The index that the newest proposal of this step is going to have.
    fn proposed_index(&self) -> Index {
        let last = self.cx.raft.as_ref().map_or(Index(0), Raft::last_index);
        last + self.cx.consensus.proposals.len() as u64
    }

    /// Brings the revision that the broker is told up to date.
    pub(crate) fn note_given_tokens(&mut self) {
        self.split_brain
            .on_told(self.cx.store.token_floor(), Term(0));
        let applied = self.cx.store.applied();
        if let Some((first, last)) = self.tokens.untold
            && applied >= first
            && self.cx.now >= self.tokens.tell_at
        {
            self.tokens.untold = (applied < last).then_some((last, last));
            self.tokens.tell_at = self.cx.now + TELL_GAP;
            self.split_brain.on_told(self.cx.store.revision(), Term(0));
        }
    }
}
