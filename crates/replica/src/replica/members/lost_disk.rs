//! A pair one of whose machines has lost its disk, or got an old image of it: the other one goes on, and the pair
//! becomes whole again. `split_brain/intact.rs` decides when.

use bytes::Bytes;
use raft::{MemberChange, NodeKey};

use crate::name::Name;
use crate::pair::{Loss, PairEvent};
use crate::replica::Replica;
use crate::state::Action;
use crate::state::reserved::PAIRED;
use crate::wire::Write;

impl Replica {
    /// Takes over from a peer that is back without its data, unless this node could not go on anyway.
    pub(crate) fn outlast(&mut self, peer: &Name, loss: Loss) {
        if self.leaving.is_some() || self.disk.trouble().is_some() || self.is_fencing() {
            return;
        }
        let peer = peer.to_string();
        self.take_over(PairEvent::Outlasts { peer, loss });
    }

    /// Counts a second vote in the entry before the one that gives it. An image from before has a lower count.
    pub(super) fn count_pairing(&mut self, changes: &[MemberChange]) {
        let promotes = |change| matches!(change, &MemberChange::Promote(_));
        if self.is_in_pair() && self.voters().len() == 1 && changes.iter().any(promotes) {
            let count = Action::put(Bytes::from_static(PAIRED), Bytes::new());
            self.propose_own(Write::Own(vec![count]));
            let proposals = std::mem::take(&mut self.consensus.proposals);
            self.consensus(raft::Input::Propose(proposals));
        }
    }

    /// Removes a learner that is gone, once a voter that answers bears its name.
    pub(super) fn forget_former_self(&self) -> Option<(Vec<MemberChange>, String)> {
        let raft = self
            .raft
            .as_ref()
            .filter(|_| self.pair.is_some() && self.may_change_voters())?;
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
