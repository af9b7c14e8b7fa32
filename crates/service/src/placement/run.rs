//! The health of the holder's program: what counts as evidence that it works, and what as a failure.
//!
//! A failback or a drill interrupts a program that works, so the new start is *on trial*: it must get ready within a
//! multiple of the time that it took before, or the service returns. On a machine where the program has never been
//! ready, that limit doubles with each trial that ran out. An explicit `check-start` or `promote-timeout` replaces it.

use std::time::Duration;

use raft::Time;
use status::{Fitness, Health, LEAST_PROOF, STABLE, ServiceView, millis};

use super::{Candidacy, Placement, Source};
use crate::back_off::{CRASHES, STARTED_WELL, doubled};
use crate::lifespan::ENDS_EARLY;

/// On trial, a program gets so many times as long to get ready as it took before.
const TRIAL_FACTOR: u32 = 5;

/// A program that has not got ready is given up after this time at the earliest, if its start period is cut short.
const SHORTEST_TRIAL: Duration = Duration::from_secs(10);

/// The time from a start of the program to its failure. An end with exit code 0 that is no failure does not end it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) health: Health,
    pub(super) started: Time,
    /// Since when it has had this health.
    pub(super) since: Time,
    /// The files or addresses are still being fetched.
    pub(super) is_preparing: bool,
    /// How often the program has ended with exit code 0.
    clean_exits: u32,
    /// The program may have ended in order to be restarted: a check that fails before this time gets a new start period.
    restarts_until: Option<Time>,
}

impl Candidacy {
    fn shortest_trial(&self) -> Duration {
        SHORTEST_TRIAL.max(self.silence.unwrap_or_default())
    }
}

impl Placement {
    /// The holder has done what [`Candidacy::prepares`] announces, and starts the program.
    pub fn prepared(&mut self, now: Time) {
        self.run = self.run.map(|_| self.new_run(now));
    }

    /// The program was started: for the first time under this claim, or again.
    pub fn restarted(&mut self, now: Time) {
        self.note_restart(now);
        self.count_restart(now);
        let is_new_run = self.ends_maintenance() || self.is_failing();
        // The runs of a job count as one, so that its record is not rewritten each time.
        if is_new_run || self.started_ms.is_none() {
            let (won_at, wall_ms) = self.won_at;
            self.started_ms = Some(wall_ms.saturating_add(millis(now.since(won_at))));
        }
        if is_new_run {
            (self.has_passed_check, self.is_promoted) = (false, false);
            self.run = Some(self.new_run(now));
        }
    }

    /// The program has passed its check.
    pub fn healthy(&mut self, now: Time) {
        self.has_passed_check = true;
        self.improve(now);
    }

    /// The steps that `Candidacy::promotes` announces have succeeded.
    pub(crate) fn promoted(&mut self, now: Time) {
        self.is_promoted = true;
        self.improve(now);
    }

    /// The program has ended by itself, with an error.
    pub fn crashed(&mut self, why: &str, now: Time) {
        if let Some((run, start)) = self.fail(now) {
            match self.drilling.is_tried {
                true => self.back_off.unhealthy(why, run, start),
                false => self.back_off.crashed(why, run, start),
            }
            self.note_failure(why, now);
        }
    }

    /// The program has failed its check.
    pub fn unhealthy(&mut self, why: &str, now: Time) {
        if let Some((run, start)) = self.fail(now) {
            self.back_off.unhealthy(why, run, start);
            self.note_failure(why, now);
        }
    }

    /// The program has ended with exit code 0 after so long. Returns whether its checks go on, as they do for a job.
    pub(crate) fn ended_cleanly(&mut self, lasted: Duration, now: Time) -> bool {
        self.started_ms.take_if(|_| lasted >= STABLE);
        let Some(run) = self.run.as_mut().filter(|_| self.candidacy.has_check) else {
            if self.lifespan.ends_early(lasted) {
                self.crashed(ENDS_EARLY, now);
            }
            return false;
        };
        let has_worked = run.health.works()
            && lasted.min(now.since(run.since)) >= LEAST_PROOF.max(run.since.since(run.started));
        run.restarts_until = has_worked.then(|| now + STARTED_WELL);
        if run.health.works() && lasted < STABLE {
            // On another machine, the check of a job may pass only after a whole run.
            self.ready_in = self
                .ready_in
                .max(Some(Duration::from_secs(lasted.as_secs())));
        }
        run.clean_exits = run.clean_exits.saturating_add(1);
        if run.health == Health::Starting
            && run.clean_exits >= CRASHES
            && self.candidacy.has_trial
            && now >= run.started + self.candidacy.shortest_trial()
        {
            self.unhealthy(
                "it keeps ending with exit code 0 before its check has passed",
                now,
            );
        }
        !self.is_failing()
    }

    /// A check has failed. Returns whether that is excused, and so begins a new run: the program is restarting, or
    /// the check itself is broken and no other machine is fit.
    pub(crate) fn excuses_check(&mut self, now: Time) -> bool {
        let is_broken = self.condition(&Source::BrokenCheck).is_some()
            && self.fit_since.is_empty()
            && self.run.is_some()
            && !self.is_failing();
        let until = self.run.and_then(|run| run.restarts_until);
        let is_excused = is_broken || until.is_some_and(|until| now < until);
        if is_excused {
            self.has_passed_check = false;
            self.run = Some(self.new_run(now));
            self.back_off.clear_restart_delay();
        }
        is_excused
    }

    /// The program was stopped without a failure, and has to prove itself again at its next start.
    pub(crate) fn interrupted(&mut self, now: Time) {
        (self.has_passed_check, self.is_promoted) = (false, false);
        self.started_ms.take_if(|_| self.leaving.is_none());
        if self.run.is_some_and(|run| run.health.works()) && self.leaving.is_none() {
            self.run = Some(self.new_run(now));
        }
    }

    /// The health to publish. A program that mqraft has yet to start is not running, although it has no check to fail.
    pub(super) fn confirmed_health(&self) -> Option<Health> {
        let is_due = self.upkeep.record.is_supervised && self.started_ms.is_none();
        Some(match self.run?.health {
            Health::Running if is_due => Health::Starting,
            health => health,
        })
    }

    pub(super) fn is_failing(&self) -> bool {
        self.run.is_some_and(|run| run.health == Health::Failing)
    }

    /// Fails a start on trial that takes too long, if a standby is there against which nothing is known.
    pub(super) fn judge_trial(&mut self, view: &ServiceView, now: Time) {
        if self.is_paused() || self.upkeep.is_down {
            return;
        }
        let mut standbys = view.queue.iter().skip(1).map(|queued| &queued.record);
        let has_standby =
            standbys.any(|it| it.fitness == Fitness::Fit && it.failed_token.is_none());
        let elsewhere = view.candidates.values().filter_map(|it| it.ready_ms).max();
        let usual = elsewhere.map(Duration::from_millis).max(self.ready_in);
        let run = self
            .run
            .filter(|run| run.health == Health::Starting && !run.is_preparing);
        let (Some(run), Some(usual), true) = (run, usual, self.is_on_trial && has_standby) else {
            return;
        };
        let allowed = usual
            .saturating_mul(TRIAL_FACTOR)
            .max(self.candidacy.shortest_trial());
        let limit = match self.ready_in {
            Some(_) => allowed,
            // This machine may just be much slower.
            None => doubled(allowed, self.trials_cut_short),
        };
        if now < run.started + limit {
            return self.wake_at(run.started + limit);
        }
        self.trials_cut_short = self.trials_cut_short.saturating_add(1);
        let why = format!(
            "it was not ready within {limit:.0?}, and has been ready in {usual:.1?} before; if it needs longer here, set check-start"
        );
        self.unhealthy(&why, now);
    }

    pub(super) fn new_run(&self, now: Time) -> Run {
        Run {
            health: self.health_by_evidence(),
            started: now,
            since: now,
            is_preparing: false,
            clean_exits: 0,
            restarts_until: None,
        }
    }

    fn health_by_evidence(&self) -> Health {
        match self.candidacy.has_check {
            _ if self.upkeep.is_down => Health::Starting,
            _ if self.candidacy.promotes && !self.is_promoted => Health::Starting,
            _ if self.has_passed_check => Health::Healthy,
            true => Health::Starting,
            false => Health::Running,
        }
    }

    pub(super) fn improve(&mut self, now: Time) {
        let health = self.health_by_evidence();
        let Some(run) = self
            .run
            .as_mut()
            .filter(|run| run.health != Health::Failing && health.works())
        else {
            return;
        };
        if std::mem::replace(&mut run.health, health) == Health::Starting {
            run.since = now;
            (self.ready_in, self.is_on_trial) = (Some(now.since(run.started)), false);
        }
    }

    /// Marks the run as failed. Returns its length, and how long it took to get ready; `None` if no program runs.
    fn fail(&mut self, now: Time) -> Option<(Duration, Duration)> {
        self.has_passed_check = false;
        let run = self.run.as_mut()?;
        let before = std::mem::replace(&mut run.health, Health::Failing);
        (before != Health::Failing).then(|| (now.since(run.started), run.since.since(run.started)))
    }
}
