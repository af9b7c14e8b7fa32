//! Gives `steering` the facts that it needs, and carries out its actions.

use raft::{MemberChange, NodeKey};

use crate::context::Context;
use crate::interface::{Event, TransferReason};
use crate::replica::Replica;
use crate::roll_call::RollCall;
use crate::steering::{Action, Facts, Steering, reconfigure};

impl Replica {
    pub(super) fn steering_facts(&self) -> Facts {
        let cx = &self.cx;
        let is_outside = !cx.is_member(cx.endpoint.key);
        let split_brain = &self.split_brain;
        Facts {
            can_work: self.can_work(),
            lacks_quorum: self
                .voter_monitor
                .no_quorum_since(cx, self.is_fencing())
                .is_some(),
            is_in_pair: self.is_in_pair(),
            replaces_peer: is_outside && self.ask_pair(|_, node| node.replaces_peer()),
            depends_on_lease: self.lease_policy.depends_on_lease(cx),
            awaits_contact: split_brain.awaits_contact(),
            owes_token_floor: split_brain.has_token_floor()
                && split_brain.owes_token_floor(&self.situation()),
        }
    }

    /// Asks steering for a decision, and carries it out.
    pub(super) fn with_steering<A: IntoIterator<Item = Action>>(
        &mut self,
        decide: impl FnOnce(&mut Steering, &mut Context, Facts, &RollCall) -> A,
    ) {
        let facts = self.steering_facts();
        for action in decide(&mut self.steering, &mut self.cx, facts, &self.roll_call) {
            self.carry_out_steering(action);
        }
    }

    fn carry_out_steering(&mut self, action: Action) {
        match action {
            Action::Consensus(input) => self.consensus(input),
            Action::Transfer(to, reason) => {
                let input = self
                    .steering
                    .transfer_input(to, self.split_brain.awaits_contact());
                self.consensus(input);
                self.steering.on_transfer_begun(&mut self.cx, to, reason);
            }
            Action::MoveVote(members, why) => {
                // Raft refuses if the learner has not answered recently, and asks it again. The answer triggers the
                // next attempt.
                if self.change_configuration(reconfigure(members)) {
                    self.steering.on_vote_moved(self.cx.now);
                    self.cx.event(Event::Autopilot(why));
                }
            }
            Action::Reply(requester, answer) => self.cx.reply(&requester, answer),
            Action::SendRequests => self.send_requests(),
            Action::ShutDown => self.shut_down(),
        }
    }

    pub(super) fn hand_over(&mut self, to: NodeKey, reason: TransferReason) {
        self.with_steering(|steering, _, _, _| steering.hand_over(to, reason));
    }

    pub(super) fn update_rank(&mut self) {
        if let Some(input) = self.steering.rank_input(&mut self.cx) {
            self.consensus(input);
        }
    }

    /// On the leader, makes the next change of the voters that is due.
    pub(super) fn move_votes(&mut self) {
        if !self.steering.check_nodes(&self.cx) {
            return;
        }
        if let Some((members, why)) = self.next_member_changes() {
            self.count_pairing(&members);
            self.cx.event(Event::Autopilot(why));
            self.consensus(reconfigure(members));
        }
    }

    fn next_member_changes(&self) -> Option<(Vec<MemberChange>, String)> {
        let (cx, steering) = (&self.cx, &self.steering);
        let may_change = steering.may_change_voters(cx);
        let next = if cx.grows() {
            steering.next_voters(cx, self.steering_facts(), |configuration, key| {
                self.ask_pair(|pair, node| pair.may_pair_with(node, configuration, key))
            })
        } else {
            let is_ready = |key| steering.is_ready_for_vote(cx, key);
            let for_peer = self.ask_pair(|pair, node| pair.next_vote(node, is_ready));
            for_peer
                .filter(|_| may_change)
                .or_else(|| steering.next_replacement(cx))
        };
        next.or_else(|| {
            self.ask_pair(|_, node| node.forget_former_self())
                .filter(|_| may_change)
        })
    }
}
