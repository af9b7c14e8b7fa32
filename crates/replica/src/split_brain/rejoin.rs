//! A node of a pair whose history has lost to a take-over leaves that history, and joins its peer as a new node.
//!
//! Unlike a cluster that retires (`retire.rs`), it may hold writes of users. So its state is kept as a snapshot for the
//! operator first. Only a node with `--take-over-after` does this: without it, an operator has caused the take-over, and
//! decides about the other node too.

use std::cmp::Ordering;

use raft::Term;

use super::others::ForeignClusterState;
use super::situation::Situation;
use super::{Action, SplitBrain};

impl SplitBrain {
    pub(crate) fn consider_rejoining(&mut self, node: &Situation<'_>) {
        if !node.rejoins || self.is_retiring() {
            return;
        }
        let is_winner = |state| has_won(state) && has_risen_above(state, node);
        let winner = self.others.leaders().find(|(_, state)| is_winner(state));
        let winner = winner.map(|(name, _)| name.clone());
        if let Some(winner) = winner.filter(|_| self.have_claims_ended(node)) {
            self.act(Action::KeepState(winner.clone()));
            self.retire_now(node, winner);
        }
    }
}

fn has_won(state: &ForeignClusterState) -> bool {
    state.rank.by_operator() == Some(Ordering::Less)
}

/// Whether the other history has stored its take-over, and tokens and a term above this node's. Until then a restart
/// there would forget them.
fn has_risen_above(state: &ForeignClusterState, node: &Situation<'_>) -> bool {
    let report = &state.report;
    let last_term = node.raft.map_or(Term(0), |raft| raft.last().term);
    let least_token = node.highest_token().max(report.token_floor.unwrap_or(0));
    report.highest_token >= least_token && report.highest_term > last_term
}
