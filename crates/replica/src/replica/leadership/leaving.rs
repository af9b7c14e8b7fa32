//! A node that is about to stop: it hands over the lead, or its vote, first.

use raft::{NodeKey, Role, Time};

use crate::replica::{Effect, Event, Phase, Replica, StopReason, TransferReason};

impl Replica {
    /// Stops once another node leads, or if none takes over in time.
    pub(crate) fn leave(&mut self) {
        if self.role() != Some(Role::Leader) || self.older_build().is_some() {
            if self.is_taking_over() {
                // Only a leader can see to it that one of the two decides alone.
                self.leaving = Some(self.now + 2 * self.campaign_timeout());
            } else if !self.passes_vote_on() {
                self.shut_down();
            }
            return;
        }
        if self.leaving.is_none() {
            let patience = self.transfers.relinquish_timeout + 2 * self.campaign_timeout();
            self.leaving = Some(self.now + patience);
        }
        if self.transfers.is_idle() {
            match self.heir() {
                Some(to) => self.hand_over(to, TransferReason::ShutDown),
                None if self.passes_vote_on() => {}
                None => {
                    if self.voters().len() > 1 {
                        self.event(Event::NoSuccessor);
                    }
                    self.shut_down();
                }
            }
        }
    }

    /// Whether the leader of a cluster that grows has stopped in favour of this node, which does not lead yet.
    fn is_taking_over(&self) -> bool {
        let is_asked = self.role() == Some(Role::Candidate) && self.hand_over.giver().is_some();
        is_asked && self.grows() && self.older_build().is_none()
    }

    /// A node that is about to stop does so then at the latest.
    pub(crate) fn leaves_by(&mut self, until: Time) {
        self.leaving = Some(until);
    }

    /// Whether the node has nothing more to do.
    pub fn has_stopped(&self) -> bool {
        self.phase == Phase::Stopped
    }

    /// A leader that is about to stop does so once another node leads, or the time is up.
    pub(crate) fn check_leaving(&mut self) {
        let Some(until) = self.leaving else {
            return;
        };
        let leads = self.role() == Some(Role::Leader);
        let has_successor = !leads && self.is_led();
        let successor = self.transfers.successor();
        let is_gone = |to: NodeKey| leads && self.presence.was_stopped(&self.called(to), to);
        let gave_up = self.now >= until || successor.map_or(leads, is_gone);
        if self.phase == Phase::Running && (has_successor || gave_up) {
            if let Some(to) = successor.filter(|_| leads) {
                self.report_failed_transfer(to);
            }
            match self.passes_vote_on() {
                // Passing the vote on has its own deadline.
                true if self.now >= until => self.leaving = self.departure_deadline(),
                true => {}
                false => self.shut_down(),
            }
            return;
        }
        if !leads {
            // The next leader may need our vote.
            let patience = 2 * self.campaign_timeout();
            self.leaving = Some(until.min(self.now + patience));
        }
    }

    pub(crate) fn leaving_deadline(&self) -> Option<Time> {
        self.leaving.filter(|_| self.phase != Phase::Stopped)
    }

    /// Stops, with a farewell unless another process has our name: its status is to stay. What was
    /// said goes out first, since nothing is carried out after the stop.
    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.flush_publishes();
        if !matches!(reason, StopReason::NameTaken(_)) {
            self.say_farewell();
        }
        self.phase = Phase::Stopped;
        self.event(Event::Stop(reason));
    }

    fn say_farewell(&mut self) {
        if self.phase == Phase::Running {
            let plan = self.session_plan();
            for session in self.live.iter() {
                let farewell = Effect::PublishOver(session.link, plan.farewell(session));
                self.effects.push(farewell);
            }
        }
    }

    pub(crate) fn shut_down(&mut self) {
        for (token, error) in self.requests.abandon() {
            self.effects.push(Effect::Done {
                token,
                result: Err(error),
            });
        }
        self.say_farewell();
        self.phase = Phase::Stopped;
    }
}
