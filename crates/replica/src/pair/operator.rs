//! A pair in which no tiebreaker can decide, so that an operator may let one node go on.
//!
//! The other node may have gone on alone before. So terms and fencing tokens skip ahead, and if the two histories
//! meet, the one with the higher floor of tokens is the one that goes on (`split_brain/rank.rs`).

use super::peer::missing_peer;
use super::{Action, Pair, PairEvent, Situation, Tiebreaker};
use crate::trouble::{Trouble, Undecided};

impl Pair {
    /// The trouble of a node that has no session, unless it can go on like this for ever.
    pub(crate) fn cut_off_trouble(&self, node: &Situation<'_>) -> Option<Trouble> {
        let is_unlimited = self.may_work_offline && (self.timed.is_none() || self.is_vouched());
        let peer = node.rival().filter(|_| node.is_cut_off && !is_unlimited)?;
        let node = node.name.clone();
        Some(Trouble::CutOff { node, peer })
    }

    pub(super) fn vouched_trouble(&self, node: &Situation<'_>) -> Option<Trouble> {
        let is_ordered = self.is_vouched() && self.notebook.notes.waived_by.is_none();
        let peer = is_ordered.then(|| node.rival()).flatten()?;
        let node = node.name.clone();
        Some(Trouble::Vouched { node, peer })
    }

    /// The trouble of a node that misses the one other node that it needs, in place of [`Trouble::NoQuorum`].
    pub(crate) fn undecided(
        &self,
        node: &Situation<'_>,
        missing: &[String],
        since: Option<u64>,
    ) -> Option<Trouble> {
        let raft = node.raft?;
        let peer = missing_peer(raft.configuration(), node.key, missing)?;
        if let Some(trouble) = self.other_key_trouble(node) {
            return Some(trouble);
        }
        let why = match self.kind() {
            _ if raft.partner().is_none() => Undecided::Behind,
            Tiebreaker::Fence if self.tiebreak.fails() => Undecided::FenceFails,
            // The fence command will run once the peer has been silent for long enough.
            Tiebreaker::Fence if self.tiebreak.is_armed() => return None,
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
        // Such a node may be running the services, and would never learn of the take-over.
        if self.foreign_leader(node).is_some() {
            return None;
        }
        let is_cut_off = node.is_cut_off && node.is_running && !self.is_vouched();
        let peer = match outage {
            Some(Trouble::Undecided { peer, .. }) => return Some(peer.clone()),
            Some(Trouble::PeerHasOtherKey { peer, .. }) => Some(peer.clone()),
            _ if is_cut_off => node.rival(),
            _ if !node.votes_alone() => None,
            // Its permit will run out, so the order may come before the services stop.
            _ if self.is_on_other_broker(node) => node.rival(),
            _ => self.overdue_peer(node),
        };
        let peer = peer.or_else(|| node.split_brain.split_from().cloned());
        peer.map(|peer| peer.to_string())
    }

    pub(crate) fn on_order(&mut self, node: &Situation<'_>, outage: Option<&Trouble>) {
        let Some(peer) = self.left_behind(node, outage) else {
            return;
        };
        // A take-over would end the claims of a node that still works.
        let is_working = self.may_work_offline && node.is_exclusive();
        self.notebook.notes.is_vouched = true;
        self.permit_by_operator(node);
        if !is_working {
            self.act(Action::TakeOver(PairEvent::GoesAlone { peer, by: None }));
        }
    }

    /// This node takes over, with fencing tokens above `floor`.
    pub(crate) fn on_take_over(&mut self, node: &Situation<'_>, floor: u64) {
        self.with_tiebreak(node, |pair, _| {
            pair.skipped_tokens = floor;
            pair.notebook.notes.is_outdated = false;
            pair.notebook.notes.waived_by = None;
            pair.tiebreak.on_take_over();
        });
    }
}
