//! All that a pair may know of its node.

use std::ops::Deref;
use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::keys::KeyRing;
use protocol::channel::peers::Peers;
use protocol::name::Name;
use protocol::wire::name;
use raft::{NodeKey, Raft};

use super::peer::rivals;
use crate::backing::Backing;
use crate::client::requests::Requests;
use crate::split_brain::{self, SplitBrain};

/// The node at this moment: what split-brain handling sees of it, and a little more.
pub(crate) struct Situation<'a> {
    pub(crate) node: split_brain::Situation<'a>,
    pub(crate) split_brain: &'a SplitBrain,
    pub(crate) backing: &'a Backing,
    pub(crate) peers: &'a Peers,
    /// The requests of callers in this process.
    pub(crate) requests: &'a Requests,
    pub(crate) ring: &'a KeyRing,
    /// The nodes that are online with another cluster key, and whether each says that it leads.
    pub(crate) other_key: &'a LiteMap<String, bool>,
    pub(crate) reaches_broker: bool,
    pub(crate) machine: Option<u64>,
    /// The first broker runs on this machine.
    pub(crate) hosts_broker: bool,
    /// The node has no session at all.
    pub(crate) is_cut_off: bool,
    /// The node is about to stop.
    pub(crate) is_leaving: bool,
    /// The node is handing over the lead.
    pub(crate) is_transferring: bool,
    pub(crate) has_hung_disk: bool,
    /// How long the disk has had work without finishing any.
    pub(crate) disk_wait: Duration,
}

impl<'a> Deref for Situation<'a> {
    type Target = split_brain::Situation<'a>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl Situation<'_> {
    pub(super) fn link_time(&self) -> Duration {
        self.raft.map_or(self.first_link_time, Raft::link_time)
    }

    /// Whether this node is in a state to work as the only voter.
    pub(super) fn could_go_alone(&self) -> bool {
        // Each of several broker processes would let one node go on.
        let may_be_apart = || {
            self.voters()
                .values()
                .any(|it| self.backing.roster().has_other(it))
        };
        !self.is_leaving
            && !self.has_hung_disk
            && !self.is_silent
            && !(self.backing.has_several_brokers() && may_be_apart())
    }

    /// Whether this node leads, has waited out the lease of any earlier leader, and hears no other.
    pub(super) fn is_exclusive(&self) -> bool {
        let lease = self.raft.and_then(Raft::lease);
        lease.is_some_and(|lease| lease.from <= self.now) && !self.split_brain.is_barred(self)
    }

    /// Whether the cluster has no other member. Nodes of `elect` come and go, so none of them can be sure of that.
    pub(super) fn is_only_member(&self) -> bool {
        let members = self.raft.map(|raft| raft.configuration().member_count());
        members == Some(1) && self.votes_alone() && !self.mode.is_elect()
    }

    pub(super) fn rivals(&self) -> impl Iterator<Item = (NodeKey, &str)> {
        let raft = self.raft.into_iter();
        raft.flat_map(|raft| rivals(raft.configuration(), raft.me()))
    }

    pub(super) fn is_rival(&self, other: &Name) -> bool {
        self.rivals().any(|(_, member)| member == other.as_str())
    }

    /// The other voter, or else a member without a vote.
    pub(super) fn rival(&self) -> Option<Name> {
        let rival = self.rivals().max_by_key(|(key, _)| self.is_voter(*key));
        name(rival?.1)
    }

    pub(super) fn name_of(&self, key: NodeKey) -> Option<Name> {
        name(self.raft?.configuration().name(key)?)
    }

    /// Whether a node of `elect` has given up its vote and shut down. In a rollout it does not come back.
    ///
    /// The broker may have lost the farewell, so without keys a node of which nothing is known counts as shut down too.
    pub(super) fn has_left(&self, key: NodeKey, name: &Name) -> bool {
        let is_unknown = !self.presence.knows(name) && self.peers.tiebreaker(key).is_none();
        let is_stopped =
            is_unknown && !self.cluster_has_keys() || self.presence.was_stopped(name.as_str(), key);
        self.mode.is_elect() && !self.is_voter(key) && is_stopped
    }

    /// Whether this member is online.
    pub(super) fn is_online(&self, key: NodeKey) -> bool {
        let member = self.raft.and_then(|raft| raft.configuration().name(key));
        member.is_some_and(|member| self.reaches(key, member))
    }
}
