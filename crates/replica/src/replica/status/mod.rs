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

use protocol::wire::{NodeFacts, NodeStatus};

use crate::context::Phase;
use crate::presence::ActiveNode;
use crate::replica::Replica;

impl Replica {
    /// All nodes that are online, this one among them, by name.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        let mut nodes = self.roll_call.other_nodes(&self.cx);
        if self.cx.phase == Phase::Running && self.can_work() {
            let condition = self.condition();
            nodes.push(ActiveNode {
                name: self.cx.endpoint.name.clone(),
                key: self.cx.endpoint.key,
                role: condition.role.to_owned(),
                term: condition.term,
                metric: self.cx.metric,
                tags: self.cx.tags.clone(),
            });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// How the node is.
    pub fn status(&self) -> NodeStatus {
        let raft = self.cx.raft.as_ref();
        let voters = raft.map(|raft| raft.configuration().voters.values().cloned().collect());
        NodeStatus {
            node: self.cx.endpoint.name.to_string(),
            key: self.cx.endpoint.key,
            role: self.role_for_operators().to_owned(),
            term: self.cx.term().0,
            leader: self.cx.leader().map(|name| name.to_string()),
            metric: self.cx.metric.sent(),
            last_index: raft.map_or(0, |raft| raft.last_index().0),
            commit_index: raft.map_or(0, |raft| raft.commit_index().0),
            applied_index: self.cx.store.applied().0,
            applied_digest: self.cx.store.digest(),
            revision: self.cx.store.revision(),
            voters: voters.unwrap_or_default(),
            is_leader: self.is_leader_at(self.cx.now),
            version: self.board.version.clone(),
            incarnation: self.cx.endpoint.incarnation.0,
            keys: Some(self.cx.endpoint.ring.ids()).filter(|ids| !ids.is_empty()),
            trouble: self.trouble(),
        }
    }

    /// This node's answer to a status request.
    pub(crate) fn facts(&self) -> NodeFacts {
        NodeFacts {
            status: self.status(),
            pair: self.pair_status(),
            direct_peers: self.cx.direct.peers.clone(),
            report: Some(self.report()),
        }
    }

    /// A status lists voters by name. So a witness that lost its disk is called a learner until it has its vote again,
    /// or it would be counted as the voter of its name. A node whose disk hangs cannot vote either.
    fn role_for_operators(&self) -> &'static str {
        if self.disk.is_hung() && !self.cx.leads() {
            return "stalled";
        }
        match self.cx.witness
            && !self.cx.is_voter(self.cx.endpoint.key)
            && self.cx.has_voter_with_own_name()
        {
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
