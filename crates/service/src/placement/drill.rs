//! The holder's part in a drill: it judges the machine whose turn it is, records that, and gives way to the next.

use std::time::Duration;

use raft::Time;
use status::{
    DrillRecord, DrillState, EventKind, LEAST_PROOF, MoveReason, ServiceView, StartRecord,
};

use super::chronicle::cause_of;
use super::{Placement, Source, Stalls};

/// How long the next machine may be unready. The one that has just given way needs a new session first.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long the program has to work at home, where it is known to.
const AT_HOME: Duration = Duration::from_secs(2);

/// One candidate's knowledge of the drill that is under way.
#[derive(Clone, Debug, Default)]
pub(super) struct Drilling {
    /// The revision of the drill's record, and since when this machine has known it under its present claim.
    turn: Option<(u64, Time)>,
    /// This machine is the standby that is being tried, so one crash fails it.
    pub(super) is_tried: bool,
    /// The revision for which this machine has given way, and the token that it had.
    gave_way: Option<(u64, u64)>,
    /// The start of the present claim, and the number of failures before it.
    start: Option<(StartRecord, u64)>,
    /// The next record.
    write: Option<DrillRecord>,
}

impl Placement {
    /// The record of the drill that this holder is to write, and the revision that it replaces.
    pub fn drill_write(&self) -> Option<(DrillRecord, u64)> {
        Some((self.drilling.write.clone()?, self.drilling.turn?.0))
    }

    pub(super) fn drill_starts(&mut self, start: &StartRecord, now: Time) {
        self.drilling.start = Some((start.clone(), self.back_off.total));
        self.drilling
            .turn
            .iter_mut()
            .for_each(|(_, since)| *since = now);
    }

    pub(super) fn follow_drill(&mut self, view: &ServiceView, now: Time) {
        self.drilling.write = None;
        let Some((drill, next)) = view.drilling() else {
            self.drilling.is_tried = false;
            if self.drilling.turn.take().is_some() && self.run.is_some() {
                self.note_drill(view, now);
            }
            return;
        };
        let is_own_turn = next == self.candidacy.machine;
        self.drilling.is_tried = is_own_turn && next != drill.home;
        let known = self
            .drilling
            .turn
            .filter(|(revision, _)| *revision == view.drill_revision);
        let (_, since) = *self
            .drilling
            .turn
            .insert(known.unwrap_or((view.drill_revision, now)));
        if known.is_none() && is_own_turn && self.run.is_none() {
            // A standby that is listed as ready is tried, whatever has happened there before.
            self.back_off.end_waits();
            self.crash_loops.end_pause();
            self.set_condition(Source::CrashLoop, None);
            self.stalls = Stalls::default();
        }
        self.drilling.write = match is_own_turn {
            _ if self.run.is_none() => None,
            true => self.judge_own_turn(drill, now),
            false => self
                .miss(view, drill, since, now)
                .map(|why| drill.after(None, Some(why))),
        };
    }

    /// Whether the holder with this token is to give way to the machine whose turn it is.
    pub(super) fn drill_moves(&mut self, view: &ServiceView, token: u64) -> bool {
        let moves = self.drilling.write.is_none() && self.can_hand_over(view);
        if moves {
            self.drilling.gave_way = Some((view.drill_revision, token));
        }
        moves
    }

    fn can_hand_over(&self, view: &ServiceView) -> bool {
        let mut standbys = view
            .queue
            .iter()
            .filter(|it| it.record.machine != self.candidacy.machine);
        self.condition(&Source::CopyBehind).is_none()
            && standbys.any(|it| {
                view.is_target(&it.record.machine) && self.fit_since.contains_key(&it.lease)
            })
    }

    fn judge_own_turn(&mut self, drill: &DrillRecord, now: Time) -> Option<DrillRecord> {
        let (run, (start, failures)) = (self.run?, self.drilling.start.as_ref()?);
        if start.token == drill.token {
            // The first standby could not take it, so it has never left.
            let mut ended = drill.clone();
            ended.ahead.clear();
            return Some(ended);
        }
        if self.back_off.total > *failures {
            let why = self.back_off.why.clone();
            return Some(drill.after(
                None,
                Some(why.unwrap_or_else(|| "the program failed".to_owned())),
            ));
        }
        if !run.health.works() || self.leaving.is_some() {
            return None;
        }
        // On the way home from a failure, missing files are no news.
        let has_failed = drill.legs.iter().any(|leg| leg.failure.is_some());
        if let Some(why) = self
            .files
            .as_ref()
            .and_then(|it| it.shortfall)
            .filter(|_| !has_failed)
        {
            return Some(drill.after(None, Some(why.to_owned())));
        }
        let proved_at = run.since
            + if self.drilling.is_tried {
                LEAST_PROOF
            } else {
                AT_HOME
            };
        if now < proved_at {
            self.wake_at(proved_at);
            return None;
        }
        Some(drill.after(self.first_down_ms(), None))
    }

    /// Why the machine whose turn it has been since then has missed it, if it has.
    fn miss(
        &mut self,
        view: &ServiceView,
        drill: &DrillRecord,
        since: Time,
        now: Time,
    ) -> Option<String> {
        let (next, (start, _)) = (drill.ahead.first()?, self.drilling.start.as_ref()?);
        let had_turn = start.token == drill.token
            || drill
                .legs
                .last()
                .is_some_and(|leg| leg.machine == start.machine);
        let is_astray =
            start.from.as_ref() == Some(next) || start.reason != Some(MoveReason::Moved);
        if !had_turn && is_astray && *next != drill.home {
            return cause_of(start)
                .or_else(|| Some(format!("it started on {} instead", start.machine)));
        }
        if self.drilling.gave_way.is_some_and(|(revision, token)| {
            revision == view.drill_revision && token != start.token
        }) {
            return Some(format!("it came back to {}", start.machine));
        }
        if self.leaving.is_some() || self.can_hand_over(view) {
            return None;
        }
        if now < since + PATIENCE {
            self.wake_at(since + PATIENCE);
            return None;
        }
        let standby = view.standbys().into_iter().find(|it| it.machine == *next);
        Some(match self.condition(&Source::CopyBehind) {
            Some(why) => format!("its files are no longer copied: {why}"),
            None => standby.map_or_else(|| format!("{next} is offline"), |it| it.in_words()),
        })
    }

    fn note_drill(&mut self, view: &ServiceView, now: Time) {
        let Some(drill) = view.drill_status() else {
            return;
        };
        let failure = drill.legs.iter().find(|leg| leg.failure.is_some());
        match (drill.state, failure) {
            (DrillState::Passed, _) => self.note_own(EventKind::DrillPassed, None, now),
            (_, Some(leg)) => self.note_own(
                EventKind::DrillFailed,
                Some(format!("it {}", leg.in_words())),
                now,
            ),
            _ => {}
        }
    }
}
