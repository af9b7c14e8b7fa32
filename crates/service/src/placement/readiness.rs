//! Whether a machine is ready to run the service, and the reason that it publishes if it is not.

use std::time::Duration;

use raft::Time;

use super::Placement;
use crate::record::{Fitness, one_line};

/// The subject of the trouble that a failed demotion is. An order to start clears it.
pub const DEMOTION: &str = "demotion";

/// For so long after a claim, a change of the program's file may be the work of the service's own hooks.
const OWN_CHANGES: Duration = Duration::from_secs(3);

/// A reason why a start would fail on this machine. It never ends a program that works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The start cannot succeed, so the machine gets no claim.
    Certain(String),
    /// A shell line names something that is missing. The line may cope with that, so the machine only comes last.
    Likely(String),
    /// As `Likely`, for the line of a check, whose failure then says nothing about the program.
    Check(String),
}

impl Obstacle {
    /// The cause, in words.
    pub fn why(&self) -> &str {
        let (Obstacle::Certain(why) | Obstacle::Likely(why) | Obstacle::Check(why)) = self;
        why
    }
}

impl Placement {
    /// Declares the machine unfit for this reason, or with `None` fit again, which also forgives its failures.
    pub fn set_unfit(&mut self, why: Option<&str>) {
        if self.unfit.is_some() && why.is_none() {
            self.back_off.repaired();
        }
        self.unfit = why.map(one_line);
    }

    /// Reports what would make a start fail here. On a standby, the end of an obstacle is a repair.
    pub fn set_obstacle(&mut self, obstacle: Option<Obstacle>) {
        if self.obstacle.is_some() && obstacle.is_none() && self.run.is_none() {
            self.back_off.repaired();
        }
        self.obstacle = obstacle;
    }

    /// The program's file has been replaced, so a standby's failures no longer count.
    pub(crate) fn program_changed(&mut self, now: Time) {
        match self.run.is_none() && self.left_at.is_none_or(|at| now >= at + OWN_CHANGES) {
            true => self.back_off.repaired(),
            false => self.back_off.clear_restart_delay(),
        }
    }

    /// Why the machine waits for a resource of another service.
    pub fn rival(&self) -> Option<&str> {
        self.rival.as_deref()
    }

    /// Reports why the machine waits for a resource of another service, or with `None` that it does not.
    pub fn set_rival(&mut self, why: Option<&str>) {
        self.rival = why.map(one_line);
    }

    /// Reports a trouble that stops nothing, or with `None` its end. There is one for each subject.
    pub fn set_trouble(&mut self, subject: &str, why: Option<&str>) {
        match why {
            Some(why) => self.troubles.insert(subject.to_owned(), one_line(why)),
            None => self.troubles.remove(subject),
        };
    }

    /// Why the machine may not have the service.
    pub(super) fn why_unfit(&self) -> Option<&str> {
        let has_program = self.kept_token.is_some() || self.run.is_some() && !self.is_failing();
        let obstacle = match &self.obstacle {
            Some(Obstacle::Certain(why)) if !has_program => Some(why),
            _ => None,
        };
        let is_left_alone = self.is_paused() && self.run.is_some();
        let reasons = [
            self.rival.as_ref(),
            obstacle.filter(|_| !is_left_alone),
            self.unfit.as_ref().filter(|_| !is_left_alone),
            self.files_bar.as_ref(),
        ];
        reasons.into_iter().flatten().next().map(String::as_str)
    }

    pub(super) fn fitness(&self) -> Fitness {
        // A failback or a move needs the machine to come first again.
        let stays_behind = self.back_off.failed_token.is_some() && !self.is_wanted_back;
        let has_doubt =
            stays_behind || self.obstacle.is_some() || self.crash_loops.doubt().is_some();
        match self.why_unfit() {
            Some(_) => Fitness::Unfit,
            None if has_doubt => self.back_off.fitness.min(Fitness::Doubtful),
            None => self.back_off.fitness,
        }
    }
}
