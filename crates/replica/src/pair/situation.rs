//! All that a pair may know of its node.

use std::ops::Deref;
use std::time::Duration;

use raft::{NodeKey, Raft};

use crate::channel::peers::Peers;
use crate::client::requests::Requests;
use crate::name::Name;
use crate::split_brain::{self, SplitBrain};
use crate::wire::name;

/// The node at this moment: what split-brain handling sees of it, and a little more.
pub(crate) struct Situation<'a> {
    pub(crate) node: split_brain::Situation<'a>,
    pub(crate) split_brain: &'a SplitBrain,
    pub(crate) peers: &'a Peers,
    /// The requests of callers in this process.
    pub(crate) requests: &'a Requests,
    pub(crate) reaches_broker: bool,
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
        !self.is_leaving && !self.has_hung_disk && !self.is_silent
    }

    pub(super) fn name_of(&self, key: NodeKey) -> Option<Name> {
        name(self.raft?.configuration().name(key)?)
    }

    /// Whether this member is online.
    pub(super) fn is_online(&self, key: NodeKey) -> bool {
        let member = self.raft.and_then(|raft| raft.configuration().name(key));
        member.is_some_and(|member| self.reaches(key, member))
    }
}
