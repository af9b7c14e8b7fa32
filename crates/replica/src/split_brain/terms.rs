//! Keeps a leader's term, and so its fencing token, above those of leaders that it may never have heard of.
//!
//! A node that has just started may run on a restored disk, or in the place of a cluster that has left no trace. Where
//! nodes may create a cluster at any time, one may also have come and gone while this node was cut off. Only the clock
//! tells how far such a leader can have come, so the node takes its next term from there.
//!
//! A node that has heard its leader lately needs no clock, so a failover raises the term by one.

use std::time::Duration;

use protocol::state::token_clock::WallClock;
use protocol::state::tokens::term_after_take_over;
use raft::{Raft, Term, Time};

use super::SplitBrain;
use super::situation::Situation;

/// A leader skips terms only if it is further behind than this, since its wait may shift a little after the election.
const TOLERANCE: u64 = 2;

#[derive(Default)]
pub(super) struct Terms {
    /// When this node last knew that no leader had a higher term than its own.
    current_at: Option<Time>,
}

impl SplitBrain {
    /// Returns the lowest term for this node's next campaign. A leader that is below it is made to skip terms.
    pub(crate) fn follow_clock(&mut self, node: &Situation<'_>) -> Term {
        let heard_at = match node.leads() {
            true => self.contact.is_none().then_some(node.now),
            false => node.raft.and_then(Raft::contact_at),
        };
        let terms = &mut self.terms;
        let confirmed_at = self.contact.as_ref().and_then(|it| it.confirmed_at());
        terms.current_at = terms.current_at.max(heard_at).max(confirmed_at);
        let is_current = terms.current_at.is_some_and(|at| {
            // Another cluster would have had to listen for this long.
            self.contact.is_none() || node.now < at + self.founding_wait()
        });
        let Some(clock) = self.clock_at_lead(node).filter(|_| !is_current) else {
            return Term(0);
        };
        let is_listening = self
            .contact
            .as_ref()
            .is_some_and(|it| it.is_listening(node));
        if node.leads() && is_listening && node.term().0 + TOLERANCE < clock.term().0 {
            self.on_told(0, Term(clock.term().0 - TOLERANCE));
        }
        clock.term()
    }

    /// The term above which this node takes over.
    pub(crate) fn take_over_term(&self, node: &Situation<'_>) -> Term {
        let known = self.highest_known(node).term.max(node.term());
        let by_clock = self
            .clock_at_lead(node)
            .and_then(|it| it.highest_term(known));
        by_clock.unwrap_or_else(|| {
            let since_tie = node.logged_state().term_since_tie(node.term(), node.clock);
            term_after_take_over(since_tie.max(known))
        })
    }

    /// The time of day at which this node could first act as the leader. The wait before it is a margin for an earlier
    /// cluster that has held more than one election a second.
    fn clock_at_lead(&self, node: &Situation<'_>) -> Option<WallClock> {
        let ends_at = self.contact.as_ref().and_then(|it| it.listens_until(node));
        let wait = ends_at.map_or(Duration::ZERO, |at| at.since(node.now));
        Some(node.clock?.after(wait))
    }
}
