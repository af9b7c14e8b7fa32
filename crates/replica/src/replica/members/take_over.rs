//! A pair in which no tiebreaker can decide, and the operator's word that one node is to go on.
//!
//! The other node may have gone on alone before. So terms and fencing tokens skip far ahead, and if the two histories
//! meet, the one with the higher floor of tokens is the one that the operator chose (`split_brain/rank.rs`).

use raft::Term;

use crate::pair::Tiebreaker;
use crate::replica::Replica;
use crate::state::tokens::TERM_RAISE;
use crate::trouble::{Trouble, Undecided};
use crate::wire::TakeOver;

impl Replica {
    /// The trouble of a node that misses the one other node that it needs, in place of [`Trouble::NoQuorum`].
    pub(super) fn undecided(&self, missing: &[String], since: Option<u64>) -> Option<Trouble> {
        let (pair, raft) = (self.pair.as_ref()?, self.raft.as_ref()?);
        let configuration = raft.configuration();
        let halves = [configuration.voters.len(), configuration.outgoing.len()];
        let is_pair = halves.iter().any(|voters| (1..=2).contains(voters));
        let ([peer], true) = (missing, is_pair && configuration.is_member(raft.me())) else {
            return None;
        };
        let why = match pair.tiebreak.kind() {
            _ if raft.partner().is_none() => Undecided::Behind,
            Tiebreaker::Fence if pair.tiebreak.fails() => Undecided::FenceFails,
            Tiebreaker::Fence => Undecided::Restarted,
            Tiebreaker::Broker => Undecided::Reconnected,
        };
        Some(Trouble::Undecided {
            node: self.endpoint.name.clone(),
            peer: peer.clone(),
            why,
            since,
        })
    }

    pub(super) fn may_take_over(&self) -> bool {
        self.split_brain.is_split() || matches!(self.no_quorum(), Some(Trouble::Undecided { .. }))
    }

    pub(crate) fn on_take_over(&mut self, order: TakeOver) {
        let is_meant =
            order.incarnation == self.endpoint.incarnation.0 && order.term == self.term();
        if !is_meant || !self.may_take_over() {
            return;
        }
        let peer = match (self.no_quorum(), self.split_brain.split_from()) {
            (Some(Trouble::Undecided { peer, .. }), _) => peer,
            (_, Some(peer)) => peer.to_string(),
            _ => return,
        };
        let floor = self.with_split_brain(|split, node, _| split.on_take_over(node));
        self.with_tiebreak(|pair, _, _| {
            pair.skipped_tokens = floor;
            pair.tiebreak.on_take_over();
        });
        let terms = Term(self.term().0 + TERM_RAISE);
        self.go_alone(raft::Input::TakeOver(terms), peer, None);
    }
}
