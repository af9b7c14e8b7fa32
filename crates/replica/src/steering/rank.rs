//! Computes this node's rank among the candidates, which staggers their campaigns.

use crate::context::Context;
use crate::presence::ActiveNode;
use crate::steering::Steering;

impl Steering {
    /// Returns the input that tells Raft how many online voters have a better metric, if that may have changed.
    pub(crate) fn rank_input(&self, cx: &mut Context) -> Option<raft::Input> {
        if !std::mem::take(&mut cx.outdated.rank) {
            return None;
        }
        let raft = cx.raft.as_ref()?;
        let own = (self.own_rank(cx), &cx.endpoint.name);
        let configuration = raft.configuration();
        let is_voter = |node: &&ActiveNode| {
            configuration.is_voter(node.key) && !configuration.is_witness(node.key)
        };
        let others = cx.presence.active().filter(is_voter);
        let better = others
            .filter(|node| (self.rank_of(cx, node), &node.name) < own)
            .count();
        // Many statuses could claim one voter's id, and must not delay a campaign without limit.
        let rank = better.min(raft.configuration().all_voters().count());
        Some(raft::Input::Rank(rank as u32))
    }
}
