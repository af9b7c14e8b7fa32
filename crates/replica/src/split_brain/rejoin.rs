//! A node of a pair whose history has lost to a take-over leaves that history, and joins its peer as a new node.
//!
//! Unlike a cluster that retires (`retire.rs`), it may hold writes of users. So its state is kept as a snapshot for the
//! operator first. An old image, a new disk and a take-over that refuses keys always do this. Any other node needs `--take-over-after` or `refound`.
//! Otherwise an operator has caused the take-over, and decides about the other node too.

use std::cmp::Ordering;

use protocol::name::Name;
use raft::Term;

use super::others::ForeignClusterState;
use super::situation::Situation;
use super::{Action, SplitBrain};

impl SplitBrain {
    pub(crate) fn consider_rejoining(&mut self, node: &Situation<'_>) {
        if (node.pair_skipped_tokens.is_none() && !node.rejoins) || self.is_retiring() {
            return;
        }
        let winner = self.others.all().find(|(_, key, state)| {
            let is_awaited = state.report.keys.is_some_and(|it| it.awaits_receiver)
                && node.gives_way_to(*key, state);
            let leads = (self.others.leader_of(state.cluster)).is_some_and(|(it, _)| it == *key);
            leads && has_won(state, node) && has_risen_above(state, node) && !is_awaited
        });
        self.rejoin(node, winner.map(|(name, ..)| name.clone()));
    }

    /// Leaves a cluster of ephemeral nodes whose other members have ended, for one that has stored keys since.
    pub(crate) fn join_other_keys(&mut self, node: &Situation<'_>) {
        let is_successor = |state: &ForeignClusterState| {
            state.has_keys && state.report.highest_token >= node.highest_token()
        };
        let successor = self.others.leaders().find(|(_, state)| is_successor(state));
        let successor = successor.filter(|_| !self.is_retiring());
        self.rejoin(node, successor.map(|(name, _)| name.clone()));
    }

    fn rejoin(&mut self, node: &Situation<'_>, winner: Option<Name>) {
        if let Some(winner) = winner.filter(|_| self.have_claims_ended(node)) {
            self.act(Action::KeepState(winner.clone()));
            self.retire_now(node, winner);
        }
    }
}

/// Whether the loser of two histories is going to rejoin, so that no operator has to be called.
pub(super) fn heals_by_itself(fork: &ForeignClusterState, node: &Situation<'_>) -> bool {
    let report = &fork.report;
    match fork.rank.by_operator() {
        // The first hello has no floor of tokens.
        None => node.rejoins && node.pair_skipped_tokens.is_some(),
        Some(Ordering::Equal) => false,
        Some(Ordering::Less) => has_won(fork, node),
        Some(Ordering::Greater) => {
            let is_older = |pairings| pairings < node.pairings();
            let has_no_peer = report.members == 1 && node.member_count() > 1;
            node.rejoins || has_no_peer || report.pairings.is_some_and(is_older)
        }
    }
}

fn has_won(state: &ForeignClusterState, node: &Situation<'_>) -> bool {
    let report = &state.report;
    let has_no_peer = node.member_count() == 1 && report.members > 1;
    if !state.is_fork {
        // This node has founded a cluster on a new disk. Without keys that one retires, and leaves no snapshot.
        return has_no_peer
            && report.knows_founder
            && state.outranks_us()
            && !node.is_free_of_keys();
    }
    let has_written_nothing = || node.log_summary().is_unconfirmed_take_over;
    let is_image = || has_no_peer || report.pairings > Some(node.pairings());
    state.rank.by_operator() == Some(Ordering::Less)
        && (node.rejoins || has_written_nothing() || is_image())
}

/// Whether the other history has stored its take-over, and tokens and a term above this node's. Until then a restart
/// there would forget them.
fn has_risen_above(state: &ForeignClusterState, node: &Situation<'_>) -> bool {
    let report = &state.report;
    let last_term = node.raft.map_or(Term(0), |raft| raft.last().term);
    let least_token = node.highest_token().max(report.token_floor.unwrap_or(0));
    report.highest_token >= least_token && report.highest_term > last_term
}
