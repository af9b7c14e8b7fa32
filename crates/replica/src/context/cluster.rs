//! Questions about the cluster: its leader, its members and their names.

use std::collections::BTreeMap;

use protocol::name::Name;
use protocol::wire::{Ancestry, Answer, Member, Members, name};
use raft::{NodeKey, Raft, Role, Term};

use crate::context::Context;
use crate::interface::Part;
use crate::presence::ActiveNode;

/// The roles of voters, as a status spells them.
pub(crate) const VOTER_ROLES: [&str; 5] =
    ["follower", "pre-candidate", "candidate", "leader", WITNESS];

/// The role of a node that was started as a witness, whatever its role in Raft.
pub(crate) const WITNESS: &str = "witness";

/// The most voters that an observer knows, which is the most in a joint configuration.
const MAX_SOURCES: usize = 2 * raft::Configuration::MAX_VOTERS;

impl Context {
    /// The node's role in consensus; `None` while its cluster is not formed.
    pub(crate) fn role(&self) -> Option<Role> {
        self.raft.as_ref().map(Raft::role)
    }

    /// Whether this node's role is [`Role::Leader`].
    pub(crate) fn leads(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::leads)
    }

    /// The newest term that the node has taken part in.
    pub(crate) fn term(&self) -> Term {
        self.raft.as_ref().map(Raft::term).unwrap_or_default()
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<Name> {
        let raft = self.raft.as_ref()?;
        self.name_of(raft.leader()?)
    }

    /// Whether the node knows a leader and its name.
    pub(crate) fn is_led(&self) -> bool {
        let leader = self.raft.as_ref().and_then(Raft::leader);
        leader.is_some_and(|key| self.has_name(key))
    }

    /// Whether the node belongs to a cluster, either according to its disk or because it has formed or joined one
    /// since.
    pub(crate) fn is_formed(&self) -> bool {
        self.lobby.formation().is_some()
    }

    /// Whether the node has applied any entry.
    pub(crate) fn has_state(&self) -> bool {
        self.raft.is_some() && self.store.applied() > raft::Index(0)
    }

    /// Whether this node has applied an entry of the present term, and thus all that earlier leaders committed.
    pub(crate) fn is_current(&self) -> bool {
        self.consensus.applied_term == self.term()
    }

    /// Whether the cluster gives votes to new nodes by itself.
    ///
    /// It does if one node created it, or if it was restored and this node runs with `--auto`.
    pub(crate) fn grows(&self) -> bool {
        self.lobby
            .formation()
            .is_some_and(|formation| match formation.ancestry() {
                Ancestry::Planned => false,
                Ancestry::Auto => true,
                Ancestry::Restored(_) => self.lobby.is_auto(),
            })
    }

    pub(crate) fn is_member(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_member(key))
    }

    pub(crate) fn is_voter(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_voter(key))
    }

    /// Whether [`Context::name_of`] knows a name.
    fn has_name(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        key == self.endpoint.key
            || raft.is_some_and(|raft| raft.configuration().name(key).is_some())
            || self.endpoint.peers.name(key).is_some()
    }

    pub(crate) fn name_of(&self, key: NodeKey) -> Option<Name> {
        if key == self.endpoint.key {
            return Some(self.endpoint.name.clone());
        }
        let configured = self
            .raft
            .as_ref()
            .and_then(|raft| raft.configuration().name(key));
        configured
            .and_then(name)
            .or_else(|| self.endpoint.peers.name(key).cloned())
    }

    /// A node's name, or its id if the name is unknown.
    pub(crate) fn display_name(&self, key: NodeKey) -> String {
        self.name_of(key)
            .map_or_else(|| key.to_string(), |name| name.to_string())
    }

    /// The voters by id. Until the log has a configuration, they are those of the formation.
    pub(crate) fn voters(&self) -> BTreeMap<NodeKey, String> {
        crate::formation::voters(self.raft.as_ref(), self.lobby.formation())
    }

    /// Whether this member is online, or is this node.
    pub(crate) fn reaches(&self, key: NodeKey, name: &str) -> bool {
        let other = Name::new(name).ok();
        let other = other.and_then(|name| self.presence.get(&name));
        key == self.endpoint.key || other.is_some_and(|node| node.key == key)
    }

    pub(crate) fn other_members(&self) -> impl Iterator<Item = (raft::NodeKey, &str)> {
        self.raft.iter().flat_map(|raft| {
            let configuration = raft.configuration();
            let others = configuration.all_members().filter(|key| *key != raft.me());
            others.filter_map(|key| Some((key, configuration.name(key)?)))
        })
    }

    /// Whether a voter has this node's name. If this node has no vote, it is that voter's replacement.
    pub(crate) fn has_voter_with_own_name(&self) -> bool {
        let configuration = self.raft.as_ref().map(Raft::configuration);
        configuration.is_some_and(|configuration| {
            let mut voters = configuration.all_voters();
            voters.any(|key| configuration.name(key) == Some(self.endpoint.name.as_str()))
        })
    }

    /// Whether a node is a voter by the configuration or by its own status. A node without a log knows only the status.
    pub(crate) fn is_or_claims_to_be_voter(&self, node: &ActiveNode) -> bool {
        self.is_voter(node.key) || VOTER_ROLES.contains(&node.role.as_str())
    }

    /// This node's part in the cluster.
    pub(crate) fn part(&self) -> Part {
        let me = self.endpoint.key;
        let configuration = self.raft.as_ref().map(Raft::configuration);
        match configuration {
            _ if self.voters().contains_key(&me) && self.witness => Part::Witness,
            _ if self.voters().contains_key(&me) => Part::Voter,
            Some(configuration) if configuration.is_member(me) => Part::Learner,
            _ => Part::Observer,
        }
    }

    /// This node's role, as its status spells it.
    pub(crate) fn role_name(&self) -> &'static str {
        match self.role() {
            None => "starting",
            Some(_) if self.witness => WITNESS,
            Some(Role::Learner) => "learner",
            Some(Role::Follower) => "follower",
            Some(Role::PreCandidate) => "pre-candidate",
            Some(Role::Candidate) => "candidate",
            Some(Role::Leader) => "leader",
        }
    }

    /// Whether this node was started with a tiebreaker.
    pub(crate) fn has_tiebreaker(&self) -> bool {
        self.endpoint.tiebreaker.is_some()
    }

    /// Whether another node's process was started with the same tiebreaker as this one.
    pub(crate) fn shares_tiebreaker(&self, key: NodeKey) -> bool {
        self.has_tiebreaker()
            && self.endpoint.peers.tiebreaker(key) == Some(self.endpoint.tiebreaker)
    }

    pub(crate) fn members_answer(&self) -> Answer {
        let raft = self.raft.as_ref();
        let source = raft.and_then(|raft| raft.settings().recorded_source);
        Answer::Members(self.members(), source)
    }

    /// The members of the cluster, as this node knows them.
    pub(crate) fn members(&self) -> Members {
        let Some(raft) = &self.raft else {
            return Members::default();
        };
        let configuration = raft.configuration();
        let member = |key: NodeKey| {
            let follower = raft.follower(key);
            let incoming = configuration.voters.contains_key(&key);
            let outgoing = configuration.outgoing.contains_key(&key);
            let name = configuration.name(key).unwrap_or_default();
            // A new member, or any member under a new leader, has had no time to answer.
            let is_new = follower.is_some_and(|follower| follower.match_index.0 == 0);
            let is_there = |node: &ActiveNode| node.key == key;
            let may_answer = is_new && self.presence.get(name).is_some_and(is_there);
            Member {
                name: name.to_owned(),
                key,
                voter: incoming || outgoing,
                witness: configuration.is_witness(key),
                leaving: outgoing && !incoming,
                heard: may_answer || follower.is_some_and(|follower| follower.is_heard),
                caught_up: follower.is_some_and(|follower| follower.is_caught_up),
                match_index: follower.map_or(0, |follower| follower.match_index.0),
            }
        };
        let mut members: Vec<Member> = configuration.all_members().map(member).collect();
        members.sort_by(|a, b| (&a.name, a.key).cmp(&(&b.name, b.key)));
        Members {
            members,
            settings: configuration.settings,
            index: raft.configuration_index().0,
            leader: self.leader().map_or(String::new(), |name| name.to_string()),
        }
    }

    /// Returns the input that lists the online voters from which an observer can fetch the log, if they may have
    /// changed.
    pub(crate) fn sources_input(&mut self) -> Option<raft::Input> {
        if !self.outdated.sources || self.raft.is_none() {
            return None;
        }
        self.outdated.sources = false;
        let mut sources: Vec<NodeKey> = self
            .presence
            .active()
            .filter(|node| self.is_or_claims_to_be_voter(node))
            .map(|n| n.key)
            .collect();
        sources.truncate(MAX_SOURCES);
        Some(raft::Input::Sources(sources))
    }
}
