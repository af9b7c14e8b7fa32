//! Stops a node: in order, after it has handed over, or at once for a reason.

use raft::Raft;

use crate::context::Phase;
use crate::interface::{Effect, Event, StopReason};
use crate::pair::Pair;
use crate::replica::Replica;
use crate::steering::Steering;

impl Replica {
    /// Whether [`Input::SystemStopping`](crate::Input::SystemStopping) would change anything.
    pub fn heeds_system_state(&self) -> bool {
        self.steering.heeds_system_state(&self.cx)
            || self.pair.as_ref().is_some_and(Pair::takes_over_by_time)
    }

    pub(super) fn on_system_stopping(&mut self) {
        self.steering.on_system_stopping();
        if self.cx.raft.as_ref().and_then(Raft::partner).is_some() {
            self.with_pair(|pair, _, _| pair.on_system_stopping());
        }
    }

    /// Begins an orderly stop.
    pub(super) fn leave(&mut self) {
        self.with_pair(|pair, node, _| pair.on_leave(node));
        if !self.pair.as_ref().is_some_and(Pair::delays_leave) {
            self.with_steering(Steering::leave);
        }
    }

    /// Continues an orderly stop.
    pub(super) fn check_leaving(&mut self) {
        if !self.has_stopped() && self.pair.as_ref().is_some_and(Pair::delays_leave) {
            self.leave();
        }
        if self.steering.awaits_successor(&self.cx) {
            self.with_steering(Steering::seek_successor);
        }
        if self.steering.is_leaving() {
            let was_overdue = self.steering.is_leave_overdue(self.cx.now);
            self.with_steering(Steering::check_leaving);
            if was_overdue && self.cx.phase == Phase::Running {
                self.steering.extend_leave(&self.cx);
            }
        }
    }

    /// Stops at once. Pending frames are sent first, since a runtime carries out nothing after the event.
    ///
    /// The node publishes its farewell, unless that would replace the status of another process with its name.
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

    /// Stops without an error, and fails all pending requests.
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
