//! A pair in which no tiebreaker can decide: one node goes on by an operator's word, or after its peer's long silence
//! (`timed_take_over.rs`).
//!
//! The other node may have gone on alone before. So terms and fencing tokens skip far ahead, and if the two histories
//! meet, the one with the higher floor of tokens is the one that goes on (`split_brain/rank.rs`).

use crate::pair::{PairEvent, Tiebreaker};
use crate::replica::Replica;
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
        self.left_behind().is_some()
    }

    /// The peer that an operator may let this node go on without.
    fn left_behind(&self) -> Option<String> {
        match (self.no_quorum(), self.timed_take_over_trouble()) {
            (Some(Trouble::Undecided { peer, .. }), _) => Some(peer),
            (_, Some(Trouble::NoPermit { peer, .. })) => Some(peer.to_string()),
            _ => self.split_brain.split_from().map(ToString::to_string),
        }
    }

    /// Tells the node of the newest file in which its state was kept after it lost to a take-over, for its status.
    pub fn note_set_aside(&mut self, file: Option<String>) {
        self.set_aside = file;
    }

    pub(crate) fn on_take_over(&mut self, order: TakeOver) {
        let is_meant =
            order.incarnation == self.endpoint.incarnation.0 && order.term == self.term();
        if let Some(peer) = self.left_behind().filter(|_| is_meant) {
            self.permit_by_operator();
            self.take_over(PairEvent::GoesAlone { peer, by: None });
        }
    }

    /// Goes on as the only voter, with terms and tokens far ahead, and reports that as `event`.
    pub(super) fn take_over(&mut self, event: PairEvent) {
        let floor = self.with_split_brain(|split, node, _| split.on_take_over(node));
        self.with_tiebreak(|pair, _, _| {
            pair.skipped_tokens = floor;
            pair.tiebreak.on_take_over();
        });
        let terms = self.split_brain.take_over_term(&self.situation());
        self.go_alone(raft::Input::TakeOver(terms), event);
    }
}
