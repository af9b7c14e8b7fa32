//! A node that is about to stop: it hands over the lead, or its vote, first.

use raft::{NodeKey, Role, Time};

use crate::context::Phase;
use crate::interface::{Effect, Event, StopReason, TransferReason};
use crate::pair::Pair;
use crate::replica::Replica;

impl Replica {
    /// Stops once another node leads, or if none takes over in time.
    pub(crate) fn leave(&mut self) {
        self.with_pair(|pair, node, _| pair.on_leave(node));
        if self.pair.as_ref().is_some_and(Pair::delays_leave) {
            return;
        }
        if self.cx.role() != Some(Role::Leader) || self.cx.older_build().is_some() {
            let needs_leader = self.has_online_partner() || self.is_scaling_down();
            if self.is_taking_over() || (!self.cx.is_led() && needs_leader) {
                // Only a leader can see to it that one of the two decides alone.
                self.leaving = Some(self.cx.now + 2 * self.cx.campaign_timeout());
            } else if !self.passes_vote_on() {
                self.shut_down();
            }
            return;
        }
        if self.leaving.is_none() {
            let patience = self.transfers.relinquish_timeout + 2 * self.cx.campaign_timeout();
            self.leaving = Some(self.cx.now + patience);
            self.transfers.postponed_until = Some(self.cx.now + self.cx.campaign_timeout());
        }
        self.seek_successor();
    }

    /// Begins the transfer, or postpones it while a voter is about to become able to take over.
    fn seek_successor(&mut self) {
        let postponed_until = self.transfers.postponed_until.take();
        if !self.cx.leads() || !self.transfers.is_idle() {
            return;
        }
        let is_pending = self.is_successor_pending();
        if is_pending && postponed_until.is_some_and(|until| self.cx.now < until) {
            self.transfers.postponed_until = postponed_until;
            return;
        }
        match self.heir().filter(|_| !is_pending) {
            Some(to) => self.hand_over(to, TransferReason::ShutDown),
            None if self.passes_vote_on() => {}
            None => {
                let stays =
                    |key: &NodeKey| *key != self.cx.endpoint.key && !self.was_told_to_stop(*key);
                if self.cx.voters().keys().any(stays) {
                    self.cx.event(Event::NoSuccessor);
                }
                self.shut_down();
            }
        }
    }

    /// Whether another node has shut down in an orderly way, or is doing so.
    pub(super) fn was_told_to_stop(&self, key: NodeKey) -> bool {
        self.cx
            .presence
            .was_stopped(&self.cx.display_name(key), key)
            || self.is_stopping(key)
    }

    /// Whether another voter answers, but has to catch up or to commit a change of the configuration first. The
    /// leader of a pair, or of a cluster that grows, waits for that as it passes its vote on.
    fn is_successor_pending(&self) -> bool {
        let raft = self.cx.raft.as_ref();
        let Some(raft) = raft.filter(|_| !self.cx.grows() && !self.is_in_pair()) else {
            return false;
        };
        let configuration = raft.configuration();
        let answers = |key: NodeKey| {
            key != self.cx.endpoint.key
                && !configuration.is_witness(key)
                && raft.follower(key).is_some_and(|f| f.is_heard)
                && !self
                    .cx
                    .presence
                    .was_stopped(&self.cx.display_name(key), key)
        };
        let is_changing =
            configuration.is_joint() || raft.commit_index() < raft.configuration_index();
        configuration.voters.keys().copied().any(answers) && (is_changing || self.heir().is_none())
    }

    /// Whether the leader of a cluster that grows has stopped in favour of this node, which does not lead yet.
    fn is_taking_over(&self) -> bool {
        let is_asked = self.cx.role() == Some(Role::Candidate) && self.hand_over.giver().is_some();
        is_asked && self.cx.grows() && self.cx.older_build().is_none()
    }

    /// A node that is about to stop does so then at the latest.
    pub(crate) fn leaves_by(&mut self, until: Time) {
        self.leaving = Some(until);
    }

    /// A leader that is about to stop does so once another node leads, or the time is up.
    pub(crate) fn check_leaving(&mut self) {
        if !self.has_stopped() && self.pair.as_ref().is_some_and(Pair::delays_leave) {
            self.leave();
        }
        if self.cx.phase == Phase::Running && self.transfers.postponed_until.is_some() {
            self.seek_successor();
        }
        let is_postponed = self.transfers.postponed_until.is_some();
        let Some(until) = self.leaving.filter(|_| !is_postponed) else {
            return;
        };
        let leads = self.cx.role() == Some(Role::Leader);
        let has_successor = !leads && self.cx.is_led();
        let successor = self.transfers.successor();
        let is_gone =
            |to: NodeKey| leads && self.cx.presence.was_stopped(&self.cx.display_name(to), to);
        let gave_up = self.cx.now >= until || successor.map_or(leads, is_gone);
        if self.cx.phase == Phase::Running && (has_successor || gave_up) {
            if let Some(to) = successor.filter(|_| leads) {
                self.report_failed_transfer(to);
            }
            match self.passes_vote_on() {
                // Passing the vote on has its own deadline.
                true if self.cx.now >= until => self.leaving = self.departure_deadline(),
                true => {}
                false => self.shut_down(),
            }
            return;
        }
        if !leads {
            // The next leader may need our vote.
            let patience = 2 * self.cx.campaign_timeout();
            self.leaving = Some(until.min(self.cx.now + patience));
        }
    }

    pub(crate) fn leaving_deadline(&self) -> Option<Time> {
        let deadline = self.transfers.postponed_until.or(self.leaving);
        deadline.filter(|_| self.cx.phase != Phase::Stopped)
    }

    /// Stops, with a farewell unless another process has our name: its status is to stay. What was
    /// said goes out first, since nothing is carried out after the stop.
    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.cx.flush_publishes();
        if !matches!(reason, StopReason::NameTaken(_)) {
            self.say_farewell();
        }
        self.cx.phase = Phase::Stopped;
        self.cx.event(Event::Stop(reason));
    }

    fn say_farewell(&mut self) {
        if self.cx.phase == Phase::Running {
            let plan = self.session_plan();
            for session in self.cx.live.iter() {
                let farewell = Effect::PublishOver(session.link, plan.farewell(session));
                self.cx.effects.push(farewell);
            }
        }
    }

    pub(crate) fn shut_down(&mut self) {
        for (token, error) in self.cx.requests.abandon() {
            self.cx.effects.push(Effect::Done {
                token,
                result: Err(error),
            });
        }
        self.say_farewell();
        self.cx.phase = Phase::Stopped;
    }
}
