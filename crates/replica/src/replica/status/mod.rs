//! Reports a node's status to operators and to other MQTT clients.
//!
//! This file assembles the status that a node returns on request, and `troubles.rs` lists its
//! current problems. `board.rs` and `hint.rs` maintain the retained status and `leader` messages on
//! the broker. `poll.rs` collects the statuses of the other nodes.

pub(super) mod board;
pub(super) mod consumers;
pub(super) mod hint;
pub(super) mod paths;
pub(super) mod poll;
pub(super) mod sizes;
mod troubles;

use protocol::channel::keys::{Incarnation, KeyRing};
use protocol::name::{Metric, Name};
use protocol::state::store::Store;
use protocol::wire::{NodeFacts, NodeStatus};
use raft::{Raft, Role, Term};

use crate::presence::ActiveNode;
use crate::replica::{Phase, Replica};

/// The roles of voters, as a status spells them.
pub(super) const SOURCES: [&str; 5] = ["follower", "pre-candidate", "candidate", "leader", WITNESS];

/// The role of a node that was started as a witness, whatever it is to consensus.
pub(super) const WITNESS: &str = "witness";

impl Replica {
    /// The node's name.
    pub fn name(&self) -> &Name {
        &self.endpoint.name
    }

    /// The node's role in consensus; `None` while its cluster is not formed.
    pub fn role(&self) -> Option<Role> {
        self.raft.as_ref().map(Raft::role)
    }

    /// Whether its role is [`Role::Leader`].
    pub(super) fn leads(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::leads)
    }

    /// Whether these are the cluster keys that the node has.
    pub fn has_keys(&self, ring: &KeyRing) -> bool {
        self.endpoint.ring.is_same(ring)
    }

    /// Whether the node was started as a witness: it holds the log for others and no state.
    pub fn is_witness(&self) -> bool {
        self.witness
    }

    /// The newest term that the node has taken part in.
    pub fn term(&self) -> Term {
        self.raft.as_ref().map(Raft::term).unwrap_or_default()
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<Name> {
        let raft = self.raft.as_ref()?;
        self.name_of(raft.leader()?)
    }

    /// Whether [`Replica::leader`] names a node.
    pub(super) fn is_led(&self) -> bool {
        let leader = self.raft.as_ref().and_then(Raft::leader);
        leader.is_some_and(|key| self.has_name(key))
    }

    /// The node's own metric, also while it has stepped down.
    pub fn metric(&self) -> Metric {
        self.preference.metric
    }

    /// The leader's metric, as it last said.
    pub fn leader_metric(&self) -> Option<Metric> {
        let leader = self.leader()?;
        if leader == self.endpoint.name {
            return Some(self.metric);
        }
        self.presence.get(&leader).map(|node| node.metric)
    }

    /// The replicated state as it stands here; may be behind the leader's.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// All nodes that are online, this one among them, by name.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        let mut nodes = self.others_there();
        if self.phase == Phase::Running && self.can_work() {
            let condition = self.condition();
            nodes.push(ActiveNode {
                name: self.endpoint.name.clone(),
                key: self.endpoint.key,
                role: condition.role.to_owned(),
                term: condition.term,
                metric: self.metric,
                tags: self.board.tags.clone(),
            });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// The voters that this node still waits for to form its cluster.
    pub fn missing_voters(&self) -> Vec<Name> {
        match self.lobby.formation() {
            Some(_) => Vec::new(),
            None => self.lobby.missing(),
        }
    }

    /// Whether the node knows the cluster that it belongs to, from its disk or since.
    pub fn is_formed(&self) -> bool {
        self.lobby.formation().is_some()
    }

    /// The id of that cluster.
    pub fn cluster_id(&self) -> Option<crate::ClusterId> {
        self.endpoint.cluster_id()
    }

    /// Consensus, for inspection by tests and the simulator.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_ref()
    }

    /// The process.
    pub fn incarnation(&self) -> Incarnation {
        self.endpoint.incarnation
    }

    #[cfg(test)]
    pub(crate) fn peers(&self) -> &protocol::channel::peers::Peers {
        &self.endpoint.peers
    }

    /// How the node is.
    pub fn status(&self) -> NodeStatus {
        let raft = self.raft.as_ref();
        let voters = raft.map(|raft| raft.configuration().voters.values().cloned().collect());
        NodeStatus {
            node: self.endpoint.name.to_string(),
            key: self.endpoint.key,
            role: self.role_for_operators().to_owned(),
            term: self.term().0,
            leader: self.leader().map(|name| name.to_string()),
            metric: self.metric.sent(),
            last_index: raft.map_or(0, |raft| raft.last_index().0),
            commit_index: raft.map_or(0, |raft| raft.commit_index().0),
            applied_index: self.store.applied().0,
            applied_digest: self.store.digest(),
            revision: self.store.revision(),
            voters: voters.unwrap_or_default(),
            is_leader: self.is_leader_at(self.now),
            version: self.board.version.clone(),
            incarnation: self.endpoint.incarnation.0,
            keys: Some(self.endpoint.ring.ids()).filter(|ids| !ids.is_empty()),
            trouble: self.trouble(),
        }
    }

    /// This node's answer to a status request.
    pub(crate) fn facts(&self) -> NodeFacts {
        NodeFacts {
            status: self.status(),
            pair: self.pair_status(),
            direct_peers: self.direct.peers.clone(),
            report: Some(self.report()),
        }
    }

    /// A status lists voters by name. So a witness that lost its disk is called a learner until it has its vote again,
    /// or it would be counted as the voter of its name. A node whose disk hangs cannot vote either.
    fn role_for_operators(&self) -> &'static str {
        if self.disk.trouble().is_some() && !self.leads() {
            return "stalled";
        }
        match self.witness && !self.is_voter(self.endpoint.key) && self.is_missed() {
            true => "learner",
            false => self.condition().role,
        }
    }

    /// All present troubles as one text, which is all that earlier releases read.
    fn trouble(&self) -> Option<String> {
        let texts = self.troubles().into_iter().map(|it| it.to_string());
        texts.reduce(|all, next| format!("{all}; also, {next}"))
    }
}
