//! The conditions that count against a machine, and one table of their effects.
//!
//! Each part of mqraft reports a message under its own [`Source`]. Fitness, the published record and the decision to give
//! way are all derived from those messages, so a new kind of fault needs only a row in [`Source::rule`].

use std::time::Duration;

use litemap::LiteMap;
use raft::Time;
use status::{Fitness, MoveReason, Queued, STABLE, ServiceView, one_line};

use super::Placement;
use crate::back_off::doubled;

/// The subject under which a failed demotion is reported. An order to start clears it.
pub const DEMOTION: &str = "demotion";

/// For this long after a claim ends, a change of the program's file may come from the service's own hooks.
const OWN_CHANGES: Duration = Duration::from_secs(3);

/// How long a program that works stays on a machine where it could not start again. A file may just be being replaced.
/// The time doubles with each such move, until the program has had a stable run on this machine.
const PATIENCE: Duration = Duration::from_secs(5);
const LONGEST_PATIENCE: Duration = Duration::from_hours(24);

/// A reason why a start would fail on this machine. A program that works is ended only for a better standby.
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

    fn source(&self) -> Source {
        match self {
            Obstacle::Certain(_) => Source::CannotStart,
            Obstacle::Likely(_) => Source::MayNotStart,
            Obstacle::Check(_) => Source::BrokenCheck,
        }
    }
}

/// The origin of a condition. Where a record has room for only one message, the earliest variant wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// Another service owns one of this service's resources.
    Rival,
    /// [`Obstacle::Certain`].
    CannotStart,
    /// [`Obstacle::Likely`].
    MayNotStart,
    /// [`Obstacle::Check`].
    BrokenCheck,
    /// A `requires` check fails, or the program has declared its machine unfit.
    Requirement,
    /// Another machine has the files with which the service must start.
    FilesElsewhere,
    /// The directory could not be taken over.
    CannotRestore,
    /// The disk of the directory is full or cannot be written.
    Unwritable,
    /// The directory lacks installed code that is not copied.
    MissingCode,
    /// The holder's files are no longer copied.
    CopyBehind,
    /// The directory has files that the service has gone on without.
    NewerFiles,
    /// The program keeps being stopped because its claim is renewed too late.
    Interruptions,
    /// The machine keeps standing still.
    Stalls,
    /// The candidate keeps crashing.
    CrashLoop,
    /// A problem that is only reported, by subject.
    Trouble(String),
}

/// The effects of a condition.
struct Rule {
    effect: Effect,
    /// How long a holder keeps its working program once a better standby is there; `None` for as long as it may.
    moves_after: Option<Duration>,
    /// Whether a holder ignores the condition while the service is paused.
    yields_to_pause: bool,
    repair: Repair,
    field: Field,
}

/// How a condition affects placement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    /// Other standbys go first.
    LowersRank,
    /// The machine gets no claim, but keeps a program that works.
    BarsStart,
    /// The machine gets no claim, and gives up the one that it has.
    EndsProgram,
}

/// When the end of a condition forgives the machine's failures.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    Never,
    /// A holder's own hooks may end the condition at each start.
    OnStandby,
    Always,
}

/// The field of the [`CandidateRecord`](crate::CandidateRecord) that publishes a condition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// `why`, while the condition affects placement.
    Why,
    Obstacle,
    FilesFault,
    Troubles,
    /// `troubles` on the holder, where the condition harms the service, and `why` on a standby.
    HolderTroubles,
}

impl Source {
    #[rustfmt::skip]
    fn rule(&self) -> Rule {
        use {Effect as E, Field as F, Repair as R};
        let (never, soon, at_once) = (None, Some(PATIENCE), Some(Duration::ZERO));
        let (effect, moves_after, yields_to_pause, repair, field) = match self {
            Source::Rival          => (E::EndsProgram, never,   false, R::Never,     F::Why),
            Source::CannotStart    => (E::BarsStart,   soon,    true,  R::OnStandby, F::Obstacle),
            Source::MayNotStart    => (E::LowersRank,  soon,    true,  R::OnStandby, F::Obstacle),
            Source::BrokenCheck    => (E::LowersRank,  soon,    true,  R::OnStandby, F::Obstacle),
            Source::Requirement    => (E::EndsProgram, never,   true,  R::Always,    F::Why),
            Source::FilesElsewhere => (E::EndsProgram, never,   false, R::Never,     F::Why),
            Source::CannotRestore  => (E::EndsProgram, never,   false, R::OnStandby, F::Why),
            Source::Unwritable     => (E::LowersRank,  soon,    true,  R::Never,     F::Obstacle),
            Source::MissingCode    => (E::LowersRank,  soon,    true,  R::OnStandby, F::Obstacle),
            Source::CopyBehind     => (E::None,        never,   false, R::Never,     F::FilesFault),
            Source::NewerFiles     => (E::None,        never,   false, R::Never,     F::Troubles),
            Source::Interruptions  => (E::LowersRank,  at_once, true,  R::Never,     F::HolderTroubles),
            Source::Stalls         => (E::LowersRank,  never,   false, R::Never,     F::Why),
            Source::CrashLoop      => (E::LowersRank,  never,   false, R::Never,     F::Why),
            Source::Trouble(_)     => (E::None,        never,   false, R::Never,     F::Troubles),
        };
        Rule { effect, moves_after, yields_to_pause, repair, field }
    }
}

/// The message of each condition that holds now.
pub(super) type Conditions = LiteMap<Source, String>;

/// A holder's progress towards a move for one of its conditions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Yielding {
    /// Since when it has had both such a condition and a better standby.
    pub(super) since: Option<Time>,
    /// Each such move doubles the next delay, until a stable run: the service itself may cause the condition anywhere.
    moves: u32,
}

impl Placement {
    /// Declares the machine unfit for this reason, or with `None` fit again, which also forgives its failures.
    pub fn set_unfit(&mut self, why: Option<&str>) {
        self.set_condition(Source::Requirement, why);
    }

    /// Reports what would make a start fail here. On a standby, the end of an obstacle is a repair.
    pub fn set_obstacle(&mut self, obstacle: Option<Obstacle>) {
        for source in [
            Source::CannotStart,
            Source::MayNotStart,
            Source::BrokenCheck,
        ] {
            match &obstacle {
                // One obstacle in place of another is no repair.
                Some(it) if it.source() != source => _ = self.conditions.remove(&source),
                _ => self.set_condition(source, obstacle.as_ref().map(Obstacle::why)),
            }
        }
    }

    /// Reports why the holder's files are no longer copied, or with `None` that they are copied again.
    pub fn set_files_fault(&mut self, why: Option<&str>) {
        self.set_condition(Source::CopyBehind, why);
    }

    /// Reports why the machine waits for a resource of another service, or with `None` that it does not.
    pub fn set_rival(&mut self, why: Option<&str>) {
        self.set_condition(Source::Rival, why);
    }

    /// Reports a trouble that stops nothing, or with `None` its end. There is one for each subject.
    pub fn set_trouble(&mut self, subject: &str, why: Option<&str>) {
        self.set_condition(Source::Trouble(subject.to_owned()), why);
    }

    /// Why the machine waits for a resource of another service.
    pub fn rival(&self) -> Option<&str> {
        self.condition(&Source::Rival)
    }

    /// The program's file has been replaced, so a standby's failures no longer count.
    pub(crate) fn program_changed(&mut self, now: Time) {
        match self.run.is_none() && self.left_at.is_none_or(|at| now >= at + OWN_CHANGES) {
            true => self.back_off.repaired(),
            false => self.back_off.clear_restart_delay(),
        }
    }

    /// Begins or rewords a condition, or with `None` ends it.
    pub(super) fn set_condition(&mut self, source: Source, why: Option<&str>) {
        let is_repair = match source.rule().repair {
            Repair::Never => false,
            Repair::OnStandby => self.run.is_none(),
            Repair::Always => true,
        };
        if let Some(why) = why {
            self.conditions.insert(source, one_line(why));
        } else if self.conditions.remove(&source).is_some() && is_repair {
            self.back_off.repaired();
        }
    }

    pub(super) fn condition(&self, source: &Source) -> Option<&str> {
        self.conditions.get(source).map(String::as_str)
    }

    /// The messages for this field of the record.
    pub(super) fn published_in(&self, field: Field) -> impl Iterator<Item = String> {
        let is_holder = self.run.is_some();
        let belongs = move |rule: Rule| match rule.field {
            Field::HolderTroubles => is_holder && field == Field::Troubles,
            Field::FilesFault if !is_holder => false,
            other => other == field,
        };
        self.messages(belongs).map(str::to_owned)
    }

    /// Why the machine may not have the service.
    pub(super) fn why_unfit(&self) -> Option<&str> {
        let has_program = self.kept_token.is_some() || self.run.is_some() && !self.is_failing();
        let is_left_alone = self.is_paused() && self.run.is_some();
        let bars = move |rule: Rule| match rule.effect {
            _ if is_left_alone && rule.yields_to_pause => false,
            Effect::None | Effect::LowersRank => false,
            Effect::BarsStart => !has_program,
            Effect::EndsProgram => true,
        };
        self.messages(bars).next()
    }

    /// Why other machines go first. A holder has no rank, so it says so only when it gives way for that reason.
    pub(super) fn why_doubtful(&self) -> Option<&str> {
        let lowers_rank = |rule: Rule| match self.run {
            None => rule.effect == Effect::LowersRank,
            Some(_) => rule.moves_after.is_some() && self.leaving == Some(MoveReason::Unfit),
        };
        self.messages(lowers_rank).next()
    }

    /// Whether the holder with this token is to give way, because it has a condition and a standby has none.
    pub(super) fn yields_to_better(&mut self, view: &ServiceView, token: u64, now: Time) -> bool {
        let delays = self
            .conditions
            .keys()
            .filter_map(|it| it.rule().moves_after);
        let may_move = view.drilling().is_none()
            && self.condition(&Source::CopyBehind).is_none()
            && view
                .queue
                .iter()
                .any(|it| it.token > token && self.is_better(it));
        let Some(delay) = delays.min().filter(|_| may_move) else {
            self.yielding.since = None;
            return false;
        };
        let Yielding { since, moves } = &mut self.yielding;
        if since.is_none() && self.run.is_some_and(|run| now >= run.started + STABLE) {
            *moves = 0;
        }
        let at = *since.get_or_insert(now) + doubled(delay, *moves).min(LONGEST_PATIENCE);
        match now < at {
            true => self.wake_at(at),
            false => self.yielding.moves = self.yielding.moves.saturating_add(1),
        }
        now >= at
    }

    /// Whether nothing is known against a standby, and it would run the same program.
    fn is_better(&self, standby: &Queued) -> bool {
        let definitions =
            (self.candidacy.definition.as_ref()).zip(standby.record.definition.as_ref());
        standby.has_record
            && self.fit_since.contains_key(&standby.lease)
            && standby.record.failed_token.is_none()
            && definitions.is_none_or(|(own, theirs)| own.differences(theirs).is_empty())
    }

    pub(super) fn fitness(&self) -> Fitness {
        // A failback or a move needs the machine to come first again.
        let stays_behind = self.back_off.failed_token.is_some() && !self.is_wanted_back;
        let lowers_rank =
            |rule: Rule| matches!(rule.effect, Effect::LowersRank | Effect::BarsStart);
        let has_doubt = stays_behind || self.messages(lowers_rank).next().is_some();
        match self.why_unfit() {
            Some(_) => Fitness::Unfit,
            None if has_doubt => self.back_off.fitness.min(Fitness::Doubtful),
            None => self.back_off.fitness,
        }
    }

    fn messages(&self, applies: impl Fn(Rule) -> bool) -> impl Iterator<Item = &str> {
        let conditions = self.conditions.iter();
        conditions.filter_map(move |(source, why)| applies(source.rule()).then_some(why.as_str()))
    }
}
