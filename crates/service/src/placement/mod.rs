//! Chooses the machine on which a service runs.
//!
//! There is no central scheduler. Each candidate decides for itself whether to join the election
//! queue, let another candidate pass, start the program, or give up the claim.
//!
//! The standbys keep the queue sorted: one that sees a better candidate behind it moves to the
//! back. All of them rank by the same published records, so they agree on the order. The best
//! standby is therefore already next in line when the holder fails, and a failover needs no further
//! write.
//!
//! `conditions.rs` lists what counts against a machine, and `waits.rs` lists what can delay a
//! start.

use std::collections::BTreeMap;
use std::time::Duration;

use chronicle::Chronicle;
use conditions::{Conditions, Field, Source, Yielding};
pub use conditions::{DEMOTION, Obstacle};
use drill::Drilling;
use late_records::{FitSince, Unrecorded};
use maintenance::Upkeep;
use raft::Time;
use replica::LeaseId;
use run::Run;
use stalls::Stalls;
use status::files::LEFT_BEHIND;
use status::{
    CandidateRecord, DEFAULT_PRIORITY, Definition, Fitness, Health, LEAST_PROOF, MaintenanceRecord,
    MoveReason, Queued, ServiceOrder, ServiceView, StartRecord, one_line,
};
use status::{fitness, rank};
pub use waits::Awaited;
use waits::{SETTLE, Waits};

use super::back_off::BackOff;
use super::crash_loop::CrashLoops;
use super::files::{Custody, FilesReport};
use super::lifespan::{ENDS_EARLY, Lifespan};
use crate::files::{bar_without_directory, custody_without_directory};

mod changes;
mod chronicle;
mod conditions;
mod drill;
mod late_records;
mod maintenance;
mod news;
mod outage;
mod run;
mod stalls;
mod standbys;
#[cfg(test)]
mod tests;
mod waits;

/// How long the target of an earlier move must have been back to get the service again, if no failback is set.
const TARGET_STEADY: Duration = Duration::from_secs(10);

/// A candidate's fixed settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidacy {
    /// The name by which operators know this candidate.
    pub machine: String,
    /// Among equally fit standbys, the one with the highest priority gets the service.
    pub priority: u32,
    /// How long a machine of higher priority must be fit before the service moves to it. With `None`, the service
    /// stays.
    pub failback: Option<Duration>,
    /// Whether the program has a health check. It then counts as starting until that passes.
    pub has_check: bool,
    /// Whether the program keeps running when an outage ends its claim.
    pub keeps_running: bool,
    /// Whether the service stays listed, as down, after its last candidate has gone.
    pub is_permanent: bool,
    /// Whether the machine must prepare before it runs the service, for example by fetching files.
    /// The service counts as starting until the machine reports that it is done.
    pub prepares: bool,
    /// A start has steps, such as a promotion, and the program counts as starting until they have succeeded.
    #[doc(hidden)]
    pub promotes: bool,
    /// After a failback or a failure, the program gets only a few times as long to get ready as it took elsewhere.
    #[doc(hidden)]
    pub has_trial: bool,
    /// How long the program may be silent, if a check waits for its messages.
    #[doc(hidden)]
    pub silence: Option<Duration>,
    /// The settings that the machines compare.
    #[doc(hidden)]
    pub definition: Option<Definition>,
    /// The addresses, unit, container and directory that no other service may use, as messages name them.
    #[doc(hidden)]
    pub resources: Vec<String>,
    /// It restores no files, so it is unfit for a service whose other machines copy a directory.
    #[doc(hidden)]
    pub lacks_directory: bool,
}

impl Candidacy {
    /// Returns the default settings for this machine.
    pub fn new(machine: impl Into<String>) -> Candidacy {
        Candidacy {
            machine: machine.into(),
            priority: DEFAULT_PRIORITY,
            failback: None,
            has_check: false,
            keeps_running: false,
            is_permanent: false,
            prepares: false,
            promotes: false,
            has_trial: false,
            silence: None,
            definition: None,
            resources: Vec::new(),
            lacks_directory: false,
        }
    }
}

/// A candidate's position in the election's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seat {
    /// It has no entry.
    Outside,
    /// It has the entry with this token, and has not started.
    Waiting(u64),
    /// It has started under the entry with this token.
    Holding(u64),
}

/// What a candidate is to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Nothing.
    Stay,
    /// Join the queue.
    Join,
    /// Leave the queue, in which it only waits.
    Leave,
    /// Start: its entry is the first of the queue.
    Start,
    /// End the program, and then give the claim up.
    GiveWay(MoveReason),
}

/// The state of one candidate, across all its sessions.
#[derive(Clone, Debug)]
pub struct Placement {
    candidacy: Candidacy,
    conditions: Conditions,
    yielding: Yielding,
    stalls: Stalls,
    lifespan: Lifespan,
    /// How long the program last took to get ready here.
    ready_in: Option<Duration>,
    /// The service has come by a failback, or has failed here before, and has yet to get ready.
    is_on_trial: bool,
    trials_cut_short: u32,
    /// A failback or an operator's move would bring the service here.
    is_wanted_back: bool,
    /// The steps of the start have succeeded.
    is_promoted: bool,
    /// `None` without a directory.
    files: Option<FilesReport>,
    pub(crate) back_off: BackOff,
    crash_loops: CrashLoops,
    upkeep: Upkeep,
    chronicle: Chronicle,
    drilling: Drilling,
    /// The token of this session's latest entry in the queue.
    token: Option<u64>,
    /// `None` on a standby.
    run: Option<Run>,
    /// When the latest claim was won, by the monotonic clock and in milliseconds since 1970.
    won_at: (Time, u64),
    /// When the program was started, in milliseconds since 1970. `None` until that has happened under this claim.
    started_ms: Option<u64>,
    leaving: Option<MoveReason>,
    kept_token: Option<u64>,
    /// The claim that ran out here in an outage.
    lapsed_token: Option<u64>,
    /// The time in which this machine joins again, until that is published.
    returns_within: Option<Duration>,
    /// The program has passed its check. That is reported once, also if it is left running into the next claim.
    has_passed_check: bool,
    waits: Waits,
    order_revision: Option<u64>,
    /// The order as of the last step.
    order: ServiceOrder,
    /// When this machine last gave the claim up.
    left_at: Option<Time>,
    /// An order has come since this machine started.
    has_new_order: bool,
    /// Since when each candidate has been seen fit.
    fit_since: BTreeMap<LeaseId, FitSince>,
    /// The latest holder that was seen, this candidate included.
    holder: Option<Holder>,
    unrecorded: Option<Unrecorded>,
    deadline: Option<Time>,
}

#[derive(Clone, Debug)]
struct Holder {
    token: u64,
    record: CandidateRecord,
    works_since: Option<Time>,
}

impl Placement {
    /// A candidate that has no session yet.
    pub fn new(candidacy: Candidacy) -> Placement {
        Placement {
            crash_loops: CrashLoops::new(&candidacy.machine),
            upkeep: Upkeep::default(),
            chronicle: Chronicle::default(),
            drilling: Drilling::default(),
            token: None,
            candidacy,
            conditions: Conditions::new(),
            yielding: Yielding::default(),
            stalls: Stalls::default(),
            lifespan: Lifespan::default(),
            ready_in: None,
            is_on_trial: false,
            trials_cut_short: 0,
            is_wanted_back: false,
            is_promoted: false,
            files: None,
            back_off: BackOff::default(),
            run: None,
            won_at: (Time(0), 0),
            started_ms: None,
            leaving: None,
            kept_token: None,
            lapsed_token: None,
            returns_within: None,
            has_passed_check: false,
            waits: Waits::default(),
            order_revision: None,
            order: ServiceOrder::default(),
            left_at: None,
            has_new_order: false,
            fit_since: BTreeMap::new(),
            holder: None,
            unrecorded: None,
            deadline: None,
        }
    }

    /// The candidate's settings.
    pub fn candidacy(&self) -> &Candidacy {
        &self.candidacy
    }

    /// A new session begins: whatever the last one held is gone.
    pub fn begin_session(&mut self, now: Time) {
        let token = self.token.take();
        if let Some(token) = token {
            self.crash_loops.ended(token, false);
        }
        let record = self.record();
        if self.run.is_some() {
            self.back_off.left(token, now);
            self.left_at = Some(now);
            self.lapsed_token = token.filter(|_| self.leaving.is_none());
            if self.leaving.is_none() {
                self.count_lapse(now);
            }
            // Its last record may not have come back from the cluster.
            let holder = self.holder.as_mut();
            if let Some(holder) = holder.filter(|holder| holder.record.machine == record.machine) {
                holder.record = record;
            }
        }
        if self.leaving.take().is_none() {
            self.waits.settles_at = now + SETTLE;
        }
        self.run = None;
        self.fit_since.clear();
    }

    /// The machine has a directory that follows the service, and this is its state. On a standby, the end of an
    /// obstacle is a repair.
    pub fn set_files(&mut self, report: FilesReport) {
        self.set_condition(Source::CannotRestore, report.obstacle.as_deref());
        let unwritable = report.unwritable.as_deref();
        self.set_condition(
            Source::Unwritable,
            unwritable.filter(|_| report.obstacle.is_none()),
        );
        let missing_code = report.missing_code.as_deref();
        self.set_condition(
            Source::MissingCode,
            missing_code.filter(|_| report.obstacle.is_none()),
        );
        let awaits_choice = report.record.own_files.is_some_and(|it| it.awaits_choice);
        self.set_condition(
            Source::NewerFiles,
            report
                .is_left_behind
                .then_some(LEFT_BEHIND)
                .or(report.obstacle.as_deref().filter(|_| awaits_choice)),
        );
        self.files = Some(report);
    }

    /// The record of the newest files that this candidate is to write for a holder that writes none.
    pub fn custody_for_holder(&self, view: &ServiceView) -> Option<Custody> {
        if self.candidacy.lacks_directory {
            return custody_without_directory(view, self.run.and(self.token)?);
        }
        self.files.as_ref()?.custody_for_holder(view)
    }

    /// Gives the claim up, if it is held, and lets other machines come first for a while.
    pub fn step_down(&mut self, now: Time) {
        if self.run.is_some() {
            self.back_off.stepped_down(now);
            self.leaving.get_or_insert(MoveReason::SteppedDown);
        }
    }

    /// Tells the others that the claim, if it is held, is about to be given up for good.
    pub fn shut_down(&mut self) {
        if self.run.is_some() {
            self.leaving.get_or_insert(MoveReason::ShutDown);
        }
    }

    /// As [`Placement::shut_down`], and counts as a crash if the program has failed or has only just started: not every
    /// program can say that an error ends it.
    pub fn shut_down_at(&mut self, now: Time) {
        if let (Some(run), Some(token), None) = (self.run, self.token, self.leaving) {
            let has_crashed = run.health == Health::Failing || now < run.started + LEAST_PROOF;
            self.crash_loops.ended(token, has_crashed);
        }
        self.shut_down();
    }

    /// The program that had this token was left running when its claim ended. `None`: it has ended since.
    pub fn set_kept(&mut self, token: Option<u64>) {
        self.kept_token = token;
    }

    /// Whether a program that was left running has to end: another has a higher token, or it may not run here.
    pub fn is_superseded(&self, view: &ServiceView) -> bool {
        let Some(kept) = self.kept_token else {
            return false;
        };
        let holder = self.holding_entry(view);
        let others_kept = view
            .candidates
            .values()
            .filter_map(|other| other.kept_token);
        let mut tokens = others_kept
            .chain(holder.map(|holder| holder.token))
            .chain(view.start.as_ref().map(|start| start.token));
        self.bar(view).is_some() || tokens.any(|token| token > kept)
    }

    /// Whether the holder has decided to give the claim up. An outage that leaves the program running calls that off.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.is_some() && self.kept_token.is_none()
    }

    /// The record to publish.
    pub fn record(&self) -> CandidateRecord {
        let failback = self.candidacy.failback;
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let ignored = self.ignored_failure();
        let why = self
            .why_unfit()
            .or(ignored)
            .or(self.back_off.why.as_deref())
            .or(self.why_doubtful());
        CandidateRecord {
            machine: self.candidacy.machine.clone(),
            priority: self.candidacy.priority,
            failback_ms: failback.map(millis),
            fitness: self.fitness(),
            why: why.map(one_line),
            failed_token: self.back_off.failed_token,
            ready_ms: self.ready_in.map(millis),
            obstacle: self.published_in(Field::Obstacle).next(),
            troubles: self.published_in(Field::Troubles).collect(),
            is_job: self.lifespan.is_job(),
            definition: self.candidacy.definition.clone(),
            health: self.confirmed_health(),
            started_ms: self.run.and(self.started_ms),
            failures: self.back_off.total,
            leaving: self.leaving,
            kept_token: self.kept_token,
            lapsed_token: self.lapsed_token,
            files_fault: self.published_in(Field::FilesFault).next(),
            files: self.files.as_ref().map(|files| files.record.clone()),
            streaks: self.crash_loops.streaks.clone(),
            maintenance: Some(MaintenanceRecord {
                fails_check: ignored.is_some(),
                ..self.upkeep.record
            }),
        }
    }

    /// When to call [`Placement::step`] again if nothing changes before.
    pub fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Decides. After [`Decision::Start`] the caller calls [`Placement::start`].
    pub fn step(&mut self, view: &ServiceView, seat: Seat, now: Time) -> Decision {
        self.watch_first_entry(view, now);
        self.observe_maintenance(view, seat, now);
        self.observe(view, now);
        self.deadline = match self.run {
            Some(run) if run.health.works() => self.back_off.works_here(run.since, now),
            Some(_) => None,
            None => {
                let works_since = self.holder.as_ref().and_then(|holder| holder.works_since);
                self.back_off
                    .waits(works_since, self.is_its_turn(view), now)
            }
        };
        if let Some(at) = self.first_entry_holds_at() {
            self.wake_at(at);
        }
        self.follow_crashes(view, seat, now);
        self.follow_drill(view, now);
        self.follow_stalls(now);
        let bar = self.bar(view);
        self.forget_lapse(view, bar.is_some());
        self.waits.pending = None;
        let decision = match seat {
            Seat::Outside if bar.is_some() => Decision::Stay,
            Seat::Outside => {
                self.waits.first_since = None;
                Decision::Join
            }
            Seat::Waiting(_) if bar.is_some() => Decision::Leave,
            Seat::Waiting(token) => self.wait(view, token, now),
            Seat::Holding(token) => {
                if self.leaving.is_none() {
                    self.judge_trial(view, now);
                    self.leaving = bar.or_else(|| self.reason_to_move(view, token, now));
                }
                if self.leaving.is_some() {
                    self.crash_loops.gives_way(view, token);
                }
                self.leaving.map_or(Decision::Stay, Decision::GiveWay)
            }
        };
        self.follow_events(view, now);
        decision
    }

    /// Begins to hold the claim with this token. Returns the record of the start; `wall_ms` is the time since 1970.
    pub fn start(
        &mut self,
        view: &ServiceView,
        token: u64,
        now: Time,
        wall_ms: u64,
    ) -> StartRecord {
        let goes_on = self.kept_token.take().is_some();
        (self.lapsed_token, self.waits.holder_due) = (None, Time(0));
        (self.yielding.since, self.stalls.is_overdue) = (None, false);
        (self.won_at, self.started_ms) = ((now, wall_ms), self.started_ms.filter(|_| goes_on));
        self.has_passed_check &= goes_on;
        self.is_promoted &= goes_on;
        let run = self.run.insert(self.new_run(now));
        if self.candidacy.prepares {
            (run.health, run.is_preparing) = (Health::Starting, true);
        }
        self.set_files_fault(None);
        let is_ordered = std::mem::take(&mut self.has_new_order);
        let before = view.start.clone();
        if let Some(before) = before.clone().filter(|_| goes_on) {
            self.note_kept(token);
            return StartRecord {
                token,
                returns_ms: None,
                ..before
            };
        }
        // The holder that this candidate saw is the last one, unless it was away when another started.
        let is_last = |seen: &&Holder| {
            before
                .as_ref()
                .is_none_or(|start| start.token <= seen.token)
        };
        let holder = self.holder.as_ref().filter(is_last);
        let seen = holder.map(|seen| &seen.record);
        let reason = seen.map(|seen| seen.leaving.unwrap_or(MoveReason::Lost));
        // The machine that the service was to move to can crash before it has recorded its start.
        let lost_successor = holder
            .filter(|_| matches!(reason, Some(MoveReason::Failback | MoveReason::Moved)))
            .and_then(|seen| self.crash_loops.vanished_after(seen.token))
            .map(|machine| format!("then {}", MoveReason::Lost.in_words(machine)));
        let is_back = reason == Some(MoveReason::Failback)
            || reason == Some(MoveReason::Moved) && (!is_ordered || view.drilling().is_some());
        self.is_on_trial =
            self.candidacy.has_trial && (is_back || self.back_off.failed_token.is_some());
        let has_cause = matches!(reason, Some(MoveReason::Failed | MoveReason::Unfit))
            || reason == Some(MoveReason::ShutDown)
                && seen.is_some_and(|seen| seen.health == Some(Health::Failing));
        let from = seen.map(|seen| seen.machine.clone());
        let change = view
            .is_returning(&self.candidacy.machine)
            .then(|| "its configuration has changed".to_owned());
        let start = StartRecord {
            machine: self.candidacy.machine.clone(),
            token,
            since_ms: wall_ms,
            from: from.or(before.map(|before| before.machine)),
            reason,
            why: match reason == Some(MoveReason::Moved) && view.drilling().is_some() {
                true => Some("a drill".to_owned()),
                false => seen
                    .filter(|_| has_cause)
                    .and_then(|seen| seen.why.clone())
                    .or(lost_successor)
                    .or(change),
            },
            keeps_running: self.candidacy.keeps_running,
            returns_ms: None,
        };
        self.note_start(&start, now);
        self.drill_starts(&start, now);
        start
    }

    /// Why this machine may not have the service at all.
    fn bar(&self, view: &ServiceView) -> Option<MoveReason> {
        // A drain waits for the copy: no other machine could take the service, and only a holder can store the files.
        let is_pinned = self.files.is_some() && view.pinned() == Some(&self.candidacy.machine);
        if view.order.stopped {
            Some(MoveReason::Stopped)
        } else if view.drained.contains(&self.candidacy.machine) && !is_pinned {
            Some(MoveReason::Drained)
        } else {
            self.why_unfit().map(|_| MoveReason::Unfit)
        }
    }

    fn observe(&mut self, view: &ServiceView, now: Time) {
        let is_standby = self.run.is_none() && self.kept_token.is_none();
        let elsewhere = match &self.files {
            Some(files) => files.bar(&self.candidacy.machine, view),
            None if self.candidacy.lacks_directory && is_standby => {
                bar_without_directory(view, &self.candidacy.machine)
            }
            None => None,
        };
        self.set_condition(Source::FilesElsewhere, elsewhere.as_deref());
        let earlier = std::mem::replace(&mut self.order, view.order.clone());
        if earlier.stopped && !view.order.stopped {
            // All machines join the queue at once.
            self.waits.settles_at = now + SETTLE;
        }
        let before = self.order_revision.replace(view.order_revision);
        if before.is_some_and(|before| before != view.order_revision) {
            // Any order ends the waits. A start, or a move to this machine, also says that it is repaired.
            let is_start = !view.order.stopped && view.order.target == earlier.target;
            match is_start || view.is_target(&self.candidacy.machine) {
                true => self.back_off.repaired(),
                false => self.back_off.end_waits(),
            }
            if is_start {
                self.set_trouble(DEMOTION, None);
            }
            self.stalls = Stalls::default();
            self.has_new_order = true;
        }
        let queued = view
            .queue
            .iter()
            .map(|queued| (&queued.lease, &queued.record));
        let fit = queued
            .chain(&view.candidates)
            .filter(|(_, record)| fitness(view, record) == Fitness::Fit);
        let since = |lease: &LeaseId| {
            let has_record = view.candidates.contains_key(lease);
            FitSince::update(self.fit_since.get(lease).copied(), has_record, now)
        };
        self.fit_since = fit.map(|(lease, _)| (*lease, since(lease))).collect();
        self.follow_holder(view, now);
        let Candidacy {
            machine,
            priority,
            failback,
            ..
        } = &self.candidacy;
        let gives_back = |other: &CandidateRecord| {
            other.priority < *priority && (failback.is_some() || other.failback_ms.is_some())
        };
        // After a loss a sound standby comes first, even if a failback was about to begin.
        let is_lost = |seen: &Holder| !view.has_entry(seen.token) && seen.record.leaving.is_none();
        let holder = self.holder.as_ref();
        self.is_wanted_back = !holder.is_some_and(is_lost)
            && (view.is_target(machine) || holder.is_some_and(|seen| gives_back(&seen.record)));
    }

    /// Whether no other standby has waited longer since the program failed there.
    fn is_its_turn(&self, view: &ServiceView) -> bool {
        let standbys = view.queue.iter().filter(|queued| !queued.has_started());
        let mut failed = standbys.filter_map(|queued| queued.record.failed_token);
        failed.all(|theirs| Some(theirs) >= self.back_off.failed_token)
    }

    fn follow_holder(&mut self, view: &ServiceView, now: Time) {
        // A holder without a definition does not say whether its program is a job.
        let other = self.holder.as_ref().filter(|seen| {
            seen.record.machine != self.candidacy.machine && seen.record.definition.is_some()
        });
        match other.map(|seen| (seen.record.is_job, seen.works_since)) {
            Some((true, Some(_))) => {
                self.lifespan.is_job_elsewhere();
                if self.back_off.why.as_deref() == Some(ENDS_EARLY) {
                    self.back_off.repaired();
                }
            }
            Some((false, Some(since))) => self.lifespan.has_lasted(now.since(since)),
            _ => {}
        }
        // The holder's record has gone a moment before its entry.
        let is_ending = |(first, seen): (&Queued, &Holder)| {
            first.token == seen.token && !first.has_record && seen.record.health.is_some()
        };
        if view
            .queue
            .first()
            .zip(self.holder.as_ref())
            .is_some_and(is_ending)
        {
            return;
        }
        let first = self.holding_entry(view);
        let same = |seen: &&Holder| first.is_some_and(|first| first.token == seen.token);
        let seen = self.holder.as_ref().filter(same);
        match first {
            Some(Queued { token, record, .. }) => {
                let unbroken = seen.filter(|seen| seen.record.failures == record.failures);
                let since = unbroken.and_then(|seen| seen.works_since).unwrap_or(now);
                self.holder = Some(Holder {
                    token: *token,
                    record: record.clone(),
                    works_since: record.health.is_none_or(Health::works).then_some(since),
                });
            }
            None => self
                .holder
                .iter_mut()
                .for_each(|seen| seen.works_since = None),
        }
    }

    fn follow_crashes(&mut self, view: &ServiceView, seat: Seat, now: Time) {
        if let Seat::Waiting(token) | Seat::Holding(token) = seat {
            self.token = Some(token);
        }
        self.crash_loops.observe(view);
        let due = match self.run {
            // The run that ends in a crash does not forgive that crash.
            Some(_) if self.leaving.is_some() => None,
            Some(run) => self.crash_loops.runs(run.started, now),
            // A holder that only takes new settings is no standby: a pause for earlier crashes would move the service.
            None if view.is_returning(&self.candidacy.machine) => None,
            None => self.crash_loops.waits(now),
        };
        self.set_condition(Source::CrashLoop, self.crash_loops.doubt().as_deref());
        if let Some(at) = due {
            self.wake_at(at);
        }
    }

    fn wait(&mut self, view: &ServiceView, token: u64, now: Time) -> Decision {
        let Some(at) = view.queue.iter().position(|queued| queued.token == token) else {
            return Decision::Stay;
        };
        let own = rank(view, &view.queue[at].record);
        let mut behind = view.queue[at + 1..].iter();
        if behind.any(|other| rank(view, &other.record) > own) {
            return Decision::Leave;
        }
        if at > 0 || self.is_superseded(view) {
            return Decision::Stay;
        }
        // The others rank this machine by its record, which has yet to say that it stays behind.
        let is_overrated =
            self.back_off.failed_token.is_some() && view.queue[at].record.fitness > self.fitness();
        if is_overrated && view.queue[at].has_record && view.queue.len() > 1 {
            return Decision::Stay;
        }
        if let Some((awaited, until)) = self.pending_wait(view, &view.queue[at].record, now) {
            self.waits.pending = Some(awaited);
            self.wake_at(until);
            return Decision::Stay;
        }
        Decision::Start
    }

    fn reason_to_move(&mut self, view: &ServiceView, token: u64, now: Time) -> Option<MoveReason> {
        if self.is_paused() {
            return None;
        }
        let standbys = || view.queue.iter().filter(|queued| queued.token > token);
        if self.is_failing()
            && self.back_off.fitness == Fitness::Failed
            && standbys().any(|other| fitness(view, &other.record) >= Fitness::Doubtful)
        {
            return Some(MoveReason::Failed);
        }
        if self.yields_to_better(view, token, now) {
            return Some(MoveReason::Unfit);
        }
        if view.is_target(&self.candidacy.machine) {
            return None;
        }
        if view.drilling().is_some() {
            return self.drill_moves(view, token).then_some(MoveReason::Moved);
        }
        let due = standbys().filter_map(|other| self.move_due(view, other));
        let (at, reason) = due.min_by_key(|(at, _)| *at)?;
        if now < at {
            self.wake_at(at);
        }
        // Unasked, the service moves to no machine that would start with old files.
        let may_move = self.condition(&Source::CopyBehind).is_none()
            || reason == MoveReason::Moved && self.has_new_order;
        (now >= at && may_move).then_some(reason)
    }

    /// When and why the service is to move to this standby, if it stays fit.
    fn move_due(&self, view: &ServiceView, standby: &Queued) -> Option<(Time, MoveReason)> {
        let since = self.fit_since.get(&standby.lease)?;
        let theirs = standby.record.failback_ms.map(Duration::from_millis);
        let failback = theirs.or(self.candidacy.failback);
        if view.is_target(&standby.record.machine) {
            let steady = match self.has_new_order {
                true => Duration::ZERO,
                false => failback.unwrap_or(TARGET_STEADY),
            };
            return Some((since.after(steady), MoveReason::Moved));
        }
        let is_higher = standby.record.priority > self.candidacy.priority;
        Some((
            since.after(failback.filter(|_| is_higher)?),
            MoveReason::Failback,
        ))
    }

    fn wake_at(&mut self, at: Time) {
        self.deadline = Some(self.deadline.map_or(at, |earlier| earlier.min(at)));
    }
}
