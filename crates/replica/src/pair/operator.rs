//! A pair in which no tiebreaker can decide, so that an operator may let one node go on.
//!
//! The other node may have gone on alone before. So terms and fencing tokens skip far ahead, and if the two histories
//! meet, the one with the higher floor of tokens is the one that goes on (`split_brain/rank.rs`).

use super::peer::missing_peer;
use super::{Action, Pair, PairEvent, Situation, Tiebreaker};
use crate::trouble::{Trouble, Undecided};
use crate::wire::TakeOver;

impl Pair {
    /// The trouble of a node that misses the one other node that it needs, in place of [`Trouble::NoQuorum`].
    pub(crate) fn undecided(
        &self,
        node: &Situation<'_>,
        missing: &[String],
        since: Option<u64>,
    ) -> Option<Trouble> {
        let raft = node.raft?;
        let peer = missing_peer(raft.configuration(), node.key, missing)?;
        let why = match self.kind() {
            _ if raft.partner().is_none() => Undecided::Behind,
            Tiebreaker::Fence if self.tiebreak.fails() => Undecided::FenceFails,
            Tiebreaker::Fence => Undecided::Restarted,
            Tiebreaker::Broker => Undecided::Reconnected,
        };
        Some(Trouble::Undecided {
            node: node.name.clone(),
            peer: peer.clone(),
            why,
            since,
        })
    }

    /// The peer that an operator may let this node go on without. `outage` is the trouble of a missing majority.
    pub(super) fn left_behind(
        &self,
        node: &Situation<'_>,
        outage: Option<&Trouble>,
    ) -> Option<String> {
        match (outage, self.take_over_trouble(node, outage)) {
            (Some(Trouble::Undecided { peer, .. }), _) => Some(peer.clone()),
            (_, Some(Trouble::NoPermit { peer, .. })) => Some(peer.to_string()),
            _ => node.split_brain.split_from().map(ToString::to_string),
        }
    }

    pub(crate) fn on_order(
        &mut self,
        node: &Situation<'_>,
        order: TakeOver,
        outage: Option<&Trouble>,
    ) {
        let is_meant = order.incarnation == node.incarnation.0 && order.term == node.term();
        if let Some(peer) = self.left_behind(node, outage).filter(|_| is_meant) {
            self.permit_by_operator(node);
            self.act(Action::TakeOver(PairEvent::GoesAlone { peer, by: None }));
        }
    }

    /// This node takes over, with fencing tokens above `floor`.
    pub(crate) fn on_take_over(&mut self, node: &Situation<'_>, floor: u64) {
        self.with_tiebreak(node, |pair, _| {
            pair.skipped_tokens = floor;
            pair.tiebreak.on_take_over();
        });
    }
}
