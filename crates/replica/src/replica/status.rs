//! Assembles the status that a node returns on request. `troubles.rs` lists its problems.

use std::collections::BTreeSet;

use protocol::wire::{ConsumerStatus, NodeFacts, NodeReport, NodeStatus, Problem, Prospects};
use raft::Term;

use crate::presence::{ActiveNode, Condition};
use crate::replica::Replica;
use crate::trouble::Trouble;

impl Replica {
    /// All nodes that are online, this one among them, by name.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        let term = Term(self.condition().term);
        self.roll_call.active_nodes(&self.cx, self.can_work(), term)
    }

    /// The state of this node.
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
            version: self.announcer.version().to_owned(),
            incarnation: self.cx.endpoint.incarnation.0,
            keys: Some(self.cx.endpoint.ring.ids()).filter(|ids| !ids.is_empty()),
            trouble: self.trouble(),
        }
    }

    /// This node's answer to a status request.
    pub(crate) fn facts(&self) -> NodeFacts {
        let troubles = self.troubles();
        let problems = troubles
            .iter()
            .map(Trouble::problem)
            .chain(self.steering.missing_vote(&self.cx, self.steering_facts()));
        NodeFacts {
            status: self.status(),
            pair: self.pair_status(),
            direct_peers: self.cx.direct.peers.clone(),
            report: Some(NodeReport {
                at_stake: self.at_stake(),
                ..self.announcer.report(&self.cx, problems.collect())
            }),
        }
    }

    /// Whether leading needs a majority of the online nodes, because they are known to use several broker processes.
    pub fn has_several_brokers(&self) -> bool {
        self.backing.has_several_brokers()
    }

    pub(crate) fn prospects(&self) -> Prospects {
        let replicas = self.backing.census().map_or(1, |it| it.replicas);
        let needs_no_voters = self.cx.mode.is_elect() && !self.situation().cluster_has_keys();
        let mut prospects = Prospects::default();
        prospects.min_nodes = needs_no_voters.then(|| crate::backing::majority(replicas) as u8);
        prospects.passed_over = self.steering.passed_over(&self.cx);
        prospects.can_work = self.steering.can_work(&self.cx);
        prospects
    }

    /// The prospects of this node, and of the others as of their last answers.
    pub fn polled_prospects(&self) -> impl Iterator<Item = (String, Prospects)> {
        let own = (self.cx.endpoint.name.to_string(), self.prospects());
        self.announcer.polled_prospects().chain([own])
    }

    /// Returns the role that the status shows.
    ///
    /// A status lists voters by name, so a witness that has lost its disk shows as a learner until it votes again.
    /// Otherwise it would be mistaken for the voter with its name. A node whose disk hangs cannot vote either, and
    /// shows as stalled.
    fn role_for_operators(&self) -> &'static str {
        if self.disk.is_hung() && !self.cx.leads() {
            return "stalled";
        }
        match self.cx.witness
            && !self.cx.is_voter(self.cx.endpoint.key)
            && self.cx.has_voter_with_own_name()
        {
            true => "learner",
            false => self.cx.role_name(),
        }
    }

    /// All present troubles as one text.
    fn trouble(&self) -> Option<String> {
        let texts = self.troubles().into_iter().map(|it| it.to_string());
        texts.reduce(|all, next| format!("{all}; also, {next}"))
    }

    /// The contents of this node's retained status.
    pub(super) fn condition(&self) -> Condition {
        // The founder of a new cluster has to start above the terms that any of its nodes has seen.
        let term = match self.cx.raft.is_none() && self.cx.mode.is_elect() {
            true => self.split_brain.told_term(),
            false => self.cx.term(),
        };
        Condition {
            role: self.cx.role_name(),
            term: term.0,
            metric: self.cx.metric,
            tags: self.cx.tags.clone(),
            interest: self.interest(),
            is_ephemeral: self.cx.storage.is_ephemeral(),
            work: self.steering.offers().to_owned(),
            program: self.other_program.own().to_owned(),
            has_several_brokers: self.backing.roster().has_self(),
        }
    }

    /// Returns the status of each consumer, or nothing unless this node leads.
    pub fn consumers(&self) -> Vec<ConsumerStatus> {
        self.announcer.consumers(&self.cx, self.work())
    }

    /// The members that look offline only because they use another cluster key.
    pub fn members_with_other_key(&self) -> BTreeSet<String> {
        self.announcer.members_with_other_key(&self.cx)
    }

    /// Whether [`Replica::polled_nodes`] is about to change. A poll takes about two seconds at most on a fast link.
    pub fn is_polling(&self) -> bool {
        self.announcer.is_polling()
    }

    /// This node's present facts, and those of the others that answered the last poll and are still online.
    pub fn polled_nodes(&self) -> Vec<NodeFacts> {
        self.announcer
            .polled_nodes(&self.cx, &self.roll_call, self.facts())
    }

    /// The consumers, as the leader has last reported them.
    pub fn polled_consumers(&self) -> Vec<ConsumerStatus> {
        self.announcer.polled_consumers(&self.cx, self.work())
    }

    /// Why this node can ask no other node, if that is so.
    pub fn cut_off(&self) -> Option<Problem> {
        let remedy = self
            .announcer
            .broker_refusal()
            .unwrap_or("check that it runs");
        (!self.can_work()).then(|| Problem::new("no broker is reachable from here", remedy))
    }
}
