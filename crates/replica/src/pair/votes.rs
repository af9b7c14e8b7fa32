//! The changes of members that make a pair whole again, after a failover or after the peer has lost its disk.

use bytes::Bytes;
use protocol::state::Action;
use protocol::state::reserved::PAIRED;
use raft::{Configuration, MemberChange, NodeKey};

use super::{Pair, Situation};

impl Pair {
    /// Whether this leader and another member are to be the two voters. A learner gets its vote only in an epoch, so
    /// that it may fail at any moment of the change.
    pub(crate) fn may_pair_with(
        &self,
        node: &Situation<'_>,
        configuration: &Configuration,
        key: NodeKey,
    ) -> bool {
        let is_prepared = configuration.is_voter(key)
            || self.is_armed_against(key) && self.standby.keeps_up(node, key);
        is_prepared && self.shares_tiebreaker(node.peers, key) && !configuration.is_witness(key)
    }

    /// In a cluster that was told its voters: gives the vote back to a node that lost it to the tiebreaker.
    pub(crate) fn next_vote(
        &self,
        node: &Situation<'_>,
        is_spare: impl Fn(NodeKey) -> bool,
    ) -> Option<(Vec<MemberChange>, String)> {
        let configuration = node.raft?.configuration();
        let gets_vote = |key: NodeKey| match configuration.voters.len() {
            1 => self.may_pair_with(node, configuration, key),
            2 => self.shares_tiebreaker(node.peers, key),
            _ => false,
        };
        let mut learners = configuration.learners.iter();
        let (key, name) = learners.find(|(key, _)| gets_vote(**key) && is_spare(**key))?;
        let why = format!("{name} gets a vote");
        Some((vec![MemberChange::Promote(*key)], why))
    }

    /// The write that counts a second vote, in the entry before the one that gives it. An image from before has a lower
    /// count.
    pub(crate) fn count_pairing(
        &self,
        node: &Situation<'_>,
        changes: &[MemberChange],
    ) -> Option<Action> {
        let promotes = |change| matches!(change, &MemberChange::Promote(_));
        let pairs = self.has_peer() && node.voters().len() == 1 && changes.iter().any(promotes);
        pairs.then(|| Action::put(Bytes::from_static(PAIRED), Bytes::new()))
    }
}

impl Situation<'_> {
    /// Whether this node is no member, and has the name of the one that lost its vote to the tiebreaker.
    pub(crate) fn replaces_peer(&self) -> bool {
        self.raft.is_some_and(|raft| {
            let configuration = raft.configuration();
            let mut learners = configuration.learners.values();
            configuration.voters.len() == 1
                && !configuration.is_member(self.key)
                && learners.any(|learner| learner == self.name.as_str())
        })
    }

    /// Removes a learner that is gone, once a voter that answers has its name.
    pub(crate) fn forget_former_self(&self) -> Option<(Vec<MemberChange>, String)> {
        let raft = self.raft?;
        let configuration = raft.configuration();
        let is_heard =
            |key: NodeKey| key == raft.me() || raft.follower(key).is_some_and(|f| f.is_heard);
        let is_replaced = |(key, name): &(&NodeKey, &String)| {
            let mut voters = configuration.voters.iter();
            !is_heard(**key) && voters.any(|(voter, other)| other == *name && is_heard(*voter))
        };
        let (key, name) = configuration.learners.iter().find(is_replaced)?;
        let why = format!("{name} lost its data directory, its former node id is forgotten");
        Some((vec![MemberChange::Remove(*key)], why))
    }
}
