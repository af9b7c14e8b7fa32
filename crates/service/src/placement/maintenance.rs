//! How a candidate obeys the orders to restart, pause and resume.

use std::time::Duration;

use raft::Time;
use status::{EventKind, Health, MaintenanceRecord, ServiceView};

use super::{Placement, Seat};

/// One candidate's progress with those orders.
#[derive(Clone, Debug, Default)]
pub(super) struct Upkeep {
    pub(super) record: MaintenanceRecord,
    /// The program has ended or is ending without a failure, so it counts as starting until its next start.
    pub(super) is_down: bool,
    /// The revision of the last order to restart that was meant for this machine.
    restart: Option<u64>,
    /// The supervisor has yet to hear of that order.
    is_restart_due: bool,
    /// A failed check was ignored, and does not report again by itself.
    has_ignored_check: bool,
    /// Why the check of the present program last failed during this pause.
    check_failure: Option<String>,
}

impl Placement {
    /// mqraft starts and ends the program.
    pub(crate) fn supervised(mut self, is_supervised: bool) -> Placement {
        self.upkeep.record.is_supervised = is_supervised;
        self
    }

    /// Whether the service was paused when this candidate last heard of it.
    pub fn is_paused(&self) -> bool {
        self.upkeep.record.is_paused
    }

    /// Whether the pause keeps a program that has ended from starting.
    pub(crate) fn is_idle(&self) -> bool {
        self.upkeep.record.is_idle
    }

    pub(super) fn observe_maintenance(&mut self, view: &ServiceView, seat: Seat, now: Time) {
        if self.run.is_some() && self.is_paused() != view.is_paused {
            let kind = if view.is_paused {
                EventKind::Paused
            } else {
                EventKind::Resumed
            };
            self.note_own(kind, None, now);
        }
        let holder = self.holding_entry(view);
        let has_moved = holder.is_some_and(|it| it.record.machine != self.candidacy.machine);
        let upkeep = &mut self.upkeep;
        upkeep.record.is_paused = view.is_paused;
        upkeep.record.is_idle &=
            view.is_paused && !view.order.stopped && (self.run.is_some() || !has_moved);
        if !view.is_paused || self.run.is_none() {
            upkeep.check_failure = None;
        }
        upkeep.is_down &= self.run.is_some() || upkeep.record.is_idle;
        if let Some((restart, revision)) = view.restart
            && seat == Seat::Holding(restart.token)
        {
            upkeep.is_restart_due |= upkeep.restart.replace(revision) != Some(revision);
        }
    }

    /// Returns once for each order to restart that the program has to be ended.
    pub(crate) fn take_restart(&mut self) -> bool {
        std::mem::take(&mut self.upkeep.is_restart_due)
    }

    /// Returns once after a pause that the checks have to begin anew.
    pub(crate) fn take_ignored_check(&mut self) -> bool {
        !self.is_paused() && std::mem::take(&mut self.upkeep.has_ignored_check)
    }

    /// The program is ended in order to be started again at once.
    pub(crate) fn restarts_in_place(&mut self, now: Time) {
        self.back_off.clear_restart_delay();
        self.upkeep.record.is_idle = false;
        self.note_interruption("an operator's order", now);
        self.go_down(now);
    }

    /// A run that maintenance ends still shows that the program keeps running, and is no job.
    pub(crate) fn has_lasted(&mut self, time: Duration) {
        self.lifespan.has_lasted(time);
    }

    /// The program has ended during a pause.
    pub(crate) fn rests(&mut self, now: Time) {
        if !std::mem::replace(&mut self.upkeep.record.is_idle, true) {
            self.note_own(
                EventKind::Stopped,
                Some("its program ended during the pause".to_owned()),
                now,
            );
            self.note_interruption("the pause has ended", now);
            self.go_down(now);
        }
    }

    /// A check has failed during a pause. The program no longer counts as working, and has not failed either.
    pub(crate) fn ignores_check(&mut self, why: &str, now: Time) {
        self.upkeep.check_failure = Some(why.to_owned());
        (self.has_passed_check, self.upkeep.has_ignored_check) = (false, true);
        if self.run.is_some_and(|run| run.health.works()) {
            self.run = Some(self.new_run(now));
        }
    }

    /// Why the program fails its check, while a pause lets it run on.
    pub(super) fn ignored_failure(&self) -> Option<&str> {
        let is_unproved = self.run.is_some_and(|run| run.health == Health::Starting);
        let why = self.upkeep.check_failure.as_deref();
        why.filter(|_| is_unproved && !self.upkeep.is_down)
    }

    /// The program is started. Returns whether it was down for maintenance.
    pub(super) fn ends_maintenance(&mut self) -> bool {
        let upkeep = &mut self.upkeep;
        upkeep.check_failure = None;
        if !upkeep.is_restart_due {
            upkeep.record.restarted = upkeep.restart;
        }
        std::mem::take(&mut upkeep.is_down)
    }

    fn go_down(&mut self, now: Time) {
        if self.run.is_some_and(|run| !run.is_preparing) {
            self.upkeep.is_down = true;
            self.run = Some(self.new_run(now));
        }
    }
}
