//! The voters that are online, as consensus needs them: this node's rank among the candidates, and the nodes that an
//! observer can fetch from.

use raft::NodeKey;

use crate::presence::ActiveNode;
use crate::replica::Replica;
use crate::replica::status::SOURCES;

/// How many voters are known to an observer: as many as there can be while they change.
const MAX_SOURCES: usize = 2 * raft::Configuration::MAX_VOTERS;

impl Replica {
    /// Our place among the live voters, best metric first.
    pub(crate) fn update_rank(&mut self) {
        if !std::mem::take(&mut self.outdated.rank) {
            return;
        }
        let Some(raft) = &self.raft else { return };
        let own = (self.own_rank(), &self.endpoint.name);
        let configuration = raft.configuration();
        let is_voter = |node: &&ActiveNode| {
            configuration.is_voter(node.key) && !configuration.is_witness(node.key)
        };
        let others = self.presence.active().filter(is_voter);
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
        if !self.outdated.sources {
            return;
        }
        if self.raft.is_none() {
            return;
        }
        self.outdated.sources = false;
        let votes = |node: &&ActiveNode| {
            let reads = self
                .endpoint
                .peers
                .speaks(node.key)
                .is_none_or(|speaks| speaks > 1);
            reads && self.says_that_it_votes(node)
        };
        let mut sources: Vec<NodeKey> = self
            .presence
            .active()
            .filter(votes)
            .map(|n| n.key)
            .collect();
        sources.truncate(MAX_SOURCES);
        self.consensus(raft::Input::Sources(sources));
    }

    pub(crate) fn says_that_it_votes(&self, node: &ActiveNode) -> bool {
        self.is_voter(node.key) || SOURCES.contains(&node.role.as_str())
    }
}
