//! Hands over the lead before a node stops. `departure.rs` then passes on its vote.

use raft::{NodeKey, Role, Time};

use crate::context::{Context, Phase};
use crate::interface::{Event, TransferReason};
use crate::roll_call::RollCall;
use crate::steering::departure::{VotePassing, has_online_partner};
use crate::steering::{Action, Facts, Steering};

impl Steering {
    /// The program wants to stop. The node does so once it has passed on the lead and its vote, or has run out of time.
    pub(crate) fn leave(
        &mut self,
        cx: &mut Context,
        facts: Facts,
        roll_call: &RollCall,
    ) -> Option<Action> {
        if cx.role() != Some(Role::Leader) {
            let needs_leader = has_online_partner(cx) || self.is_scaling_down(cx, facts);
            if self.is_taking_over(cx) || (!cx.is_led() && needs_leader) {
                // Only a leader can take this node's vote.
                self.leaving = Some(cx.now + 2 * cx.campaign_timeout());
                return None;
            }
            return self.pass_vote_on(cx, facts, roll_call).or_shut_down();
        }
        if self.leaving.is_none() {
            let patience = self.transfers.relinquish_timeout + 2 * cx.campaign_timeout();
            self.leaving = Some(cx.now + patience);
            self.transfers.postponed_until = Some(cx.now + cx.campaign_timeout());
        }
        self.seek_successor(cx, facts, roll_call)
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Whether this leader has postponed its transfer, and [`Steering::seek_successor`] must try again.
    pub(crate) fn awaits_successor(&self, cx: &Context) -> bool {
        cx.phase == Phase::Running && self.transfers.postponed_until.is_some()
    }

    /// Begins the transfer, or postpones it while a voter is about to become able to take over.
    pub(crate) fn seek_successor(
        &mut self,
        cx: &mut Context,
        facts: Facts,
        roll_call: &RollCall,
    ) -> Option<Action> {
        let postponed_until = self.transfers.postponed_until.take();
        if !cx.leads() || !self.transfers.is_idle() {
            return None;
        }
        let is_pending = self.is_successor_pending(cx, facts);
        if is_pending && postponed_until.is_some_and(|until| cx.now < until) {
            self.transfers.postponed_until = postponed_until;
            return None;
        }
        if let Some(to) = self.successor_at_stop(cx).filter(|_| !is_pending) {
            return self.hand_over(to, TransferReason::ShutDown);
        }
        if let VotePassing::Waiting(action) = self.pass_vote_on(cx, facts, roll_call) {
            return action;
        }
        let stays = |key: &NodeKey| *key != cx.endpoint.key && !self.was_told_to_stop(cx, *key);
        if cx.voters().keys().any(stays) {
            cx.event(Event::NoSuccessor);
        }
        Some(Action::ShutDown)
    }

    /// Whether another node has shut down in an orderly way, or is doing so.
    pub(super) fn was_told_to_stop(&self, cx: &Context, key: NodeKey) -> bool {
        cx.presence.was_stopped(&cx.display_name(key), key) || self.is_stopping(cx, key)
    }

    /// Whether another voter answers, but has to catch up or to commit a change of the configuration first. The
    /// leader of a pair, or of a cluster that grows, waits for that as it passes its vote on.
    fn is_successor_pending(&self, cx: &Context, facts: Facts) -> bool {
        let raft = cx.raft.as_ref();
        let Some(raft) = raft.filter(|_| !cx.grows() && !facts.is_in_pair) else {
            return false;
        };
        let configuration = raft.configuration();
        let answers = |key: NodeKey| {
            key != cx.endpoint.key
                && !configuration.is_witness(key)
                && raft.follower(key).is_some_and(|f| f.is_heard)
                && !cx.presence.was_stopped(&cx.display_name(key), key)
        };
        let is_changing =
            configuration.is_joint() || raft.commit_index() < raft.configuration_index();
        configuration.voters.keys().copied().any(answers)
            && (is_changing || self.successor_at_stop(cx).is_none())
    }

    /// Whether the leader of a cluster that grows has stopped in favour of this node, which does not lead yet.
    fn is_taking_over(&self, cx: &Context) -> bool {
        let is_asked = cx.role() == Some(Role::Candidate) && self.hand_over.predecessor().is_some();
        is_asked && cx.grows()
    }

    /// Moves on to passing the vote once another node leads, or the time for a transfer is up.
    pub(crate) fn check_leaving(
        &mut self,
        cx: &mut Context,
        facts: Facts,
        roll_call: &RollCall,
    ) -> Option<Action> {
        let until = self
            .leaving
            .filter(|_| self.transfers.postponed_until.is_none())?;
        let leads = cx.role() == Some(Role::Leader);
        let has_successor = !leads && cx.is_led();
        let successor = self.transfers.successor();
        let is_gone = |to: NodeKey| leads && cx.presence.was_stopped(&cx.display_name(to), to);
        let gave_up = cx.now >= until || successor.map_or(leads, is_gone);
        if cx.phase == Phase::Running && (has_successor || gave_up) {
            if let Some(to) = successor.filter(|_| leads) {
                self.report_failed_transfer(cx, to);
            }
            return self.pass_vote_on(cx, facts, roll_call).or_shut_down();
        }
        if !leads {
            // The next leader may need our vote.
            let patience = 2 * cx.campaign_timeout();
            self.leaving = Some(until.min(cx.now + patience));
        }
        None
    }

    /// Whether the time for a transfer is up.
    pub(crate) fn is_leave_overdue(&self, now: Time) -> bool {
        self.transfers.postponed_until.is_none() && self.leaving.is_some_and(|until| now >= until)
    }

    /// An overdue node is still passing its vote on, which has a deadline of its own.
    pub(crate) fn extend_leave(&mut self, cx: &Context) {
        self.leaving = self.departure_deadline(cx);
    }

    pub(super) fn leaving_deadline(&self, cx: &Context) -> Option<Time> {
        let deadline = self.transfers.postponed_until.or(self.leaving);
        deadline.filter(|_| cx.phase != Phase::Stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, leader, listed, take_events, voter};

    #[test]
    fn a_node_waits_before_it_stops_only_if_others_need_its_vote() {
        let leave = |cx: &mut Context, steering: &mut Steering| {
            steering.leave(cx, Facts::default(), &RollCall::default())
        };
        let (mut cx, mut steering) = (leader(&config()), Steering::new(&config()));
        assert!(matches!(
            leave(&mut cx, &mut steering),
            Some(Action::ShutDown)
        ));
        assert_eq!(take_events(&mut cx), [], "a lone node misses no successor");

        let config = config().electing();
        let (mut cx, mut steering) = (voter(&config, &["a", "b", "c"]), Steering::new(&config));
        cx.presence.adopt(&listed("b", 2), cx.now);
        assert!(leave(&mut cx, &mut steering).is_none());
        assert_eq!(
            steering.deadline(&cx),
            Some(cx.now + 2 * cx.campaign_timeout())
        );
    }
}
