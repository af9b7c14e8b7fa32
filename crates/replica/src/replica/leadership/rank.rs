//! The voters that are online, as consensus needs them: this node's rank among the candidates, and the nodes that an
//! observer can fetch from.

use raft::NodeKey;

use crate::presence::ActiveNode;
use crate::replica::Replica;

/// How many voters are known to an observer: as many as there can be while they change.
const MAX_SOURCES: usize = 2 * raft::Configuration::MAX_VOTERS;

impl Replica {
    /// Our place among the live voters, best metric first.
    pub(crate) fn update_rank(&mut self) {
        if !std::mem::take(&mut self.cx.outdated.rank) {
            return;
        }
        let Some(raft) = &self.cx.raft else { return };
        let own = (self.own_rank(), &self.cx.endpoint.name);
        let configuration = raft.configuration();
        let is_voter = |node: &&ActiveNode| {
            configuration.is_voter(node.key) && !configuration.is_witness(node.key)
        };
        let others = self.cx.presence.active().filter(is_voter);
        let better = others
            .filter(|node| (self.rank_of(node), &node.name) < own)
            .count();
        // Statuses in which many names share a voter's key do not make us wait for ever.
        let rank = better.min(raft.configuration().all_voters().count());
        self.consensus(raft::Input::Rank(rank as u32));
    }

    /// The voters that are online: by the configuration, and by what nodes say of themselves. An observer
    /// that has no log yet knows only the latter.
    pub(crate) fn update_sources(&mut self) {
        if !self.cx.outdated.sources {
            return;
        }
        if self.cx.raft.is_none() {
            return;
        }
        self.cx.outdated.sources = false;
        let votes = |node: &&ActiveNode| {
            let reads = self
                .cx
                .endpoint
                .peers
                .speaks(node.key)
                .is_none_or(|speaks| speaks > 1);
            reads && self.cx.is_or_claims_to_be_voter(node)
        };
        let mut sources: Vec<NodeKey> = self
            .cx
            .presence
            .active()
            .filter(votes)
            .map(|n| n.key)
            .collect();
        sources.truncate(MAX_SOURCES);
        self.consensus(raft::Input::Sources(sources));
    }
}
