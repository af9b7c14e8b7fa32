//! A machine that offers the service: it drives [`service::Machine`] with a simulated session, claim and program.

use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::LeaseId;
use service::files::FilesReport;
use service::{
    Candidacy, CandidateRecord, CheckRules, Decision, Grant, Input, Output, Placement, Repeat,
    Rules, Seat, ServiceKey, ServiceKeys, Timing,
};

use super::NAME;
use super::cluster::Cluster;
use super::files::Directory;
use super::program::Program;

pub(super) const FAILOVER: Duration = Duration::from_secs(3);

/// How long a program has to pass its first check.
const START_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Machine {
    pub(super) candidacy: Candidacy,
    /// A contender in the plain election: it stands in the queue, and knows no rule of placement.
    pub(super) is_plain: bool,
    pub(super) is_drained: bool,
    pub(super) is_unfit: bool,
    pub(super) program: Program,
    pub(super) directory: Option<Directory>,
    rules: Rules,
    /// `None` while the machine is off.
    state: Option<service::Machine>,
    /// When the supervisor has to be stepped.
    tick_at: Option<Time>,
    session: Option<Session>,
    claim: Option<HeldClaim>,
    /// A lease that is no longer kept alive, of which the cluster has yet to be told, and its end if it bears a claim.
    abandoned: Option<(LeaseId, Option<Time>)>,
    /// When the link is back, or the last write is answered.
    busy_until: Time,
    /// The machine does nothing before this time.
    stalled_until: Option<Time>,
    must_place: bool,
}

struct Session {
    lease: LeaseId,
    keys: ServiceKeys,
    seat: Seat,
    entry: Bytes,
    published: Option<CandidateRecord>,
}

#[derive(Clone, Copy)]
struct HeldClaim {
    token: u64,
    renewed_at: Time,
    is_dismissed: bool,
}

impl Machine {
    pub(super) fn new(candidacy: Candidacy, is_plain: bool, on_demote: bool) -> Machine {
        let timing = Timing::for_failover(FAILOVER, None, None, on_demote, 0);
        let mut program = Program::default();
        program.check = candidacy.has_check.then(|| CheckRules {
            start: START_PERIOD,
            ..CheckRules::for_failover(FAILOVER)
        });
        Machine {
            candidacy,
            is_plain,
            is_drained: false,
            is_unfit: false,
            program,
            rules: Rules {
                timing: timing.expect("the default grace fits"),
                repeat: Repeat::Always,
                on_demote,
                demotes_each_run: false,
            },
            directory: None,
            state: None,
            tick_at: None,
            session: None,
            claim: None,
            abandoned: None,
            busy_until: Time(0),
            stalled_until: None,
            must_place: false,
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.state.is_some()
    }

    /// Whether the program runs here, or is about to be restarted.
    pub(super) fn has_program(&self) -> bool {
        self.program.exists()
            || self.claim.is_some()
            || self.state.as_ref().is_some_and(service::Machine::is_kept)
    }

    /// Whether no other machine may start now. Only a program that may be left running outlives its claim.
    pub(super) fn excludes_others(&self, now: Time) -> bool {
        self.claim_until().is_some_and(|until| now < until)
            || self.program.exists() && !self.candidacy.keeps_running
    }

    pub(super) fn works(&self) -> bool {
        self.program.works()
    }

    fn claim_until(&self) -> Option<Time> {
        Some(self.claim?.renewed_at + self.rules.timing.ttl)
    }

    /// When the claim is renewed, or expires for lack of a session.
    fn claim_changes_at(&self) -> Option<Time> {
        let Timing { ttl, renewals, .. } = self.rules.timing;
        match self.session {
            Some(_) => Some(self.claim?.renewed_at + ttl / renewals),
            None => self.claim_until(),
        }
    }

    pub(super) fn update(&mut self, change: impl FnOnce(&mut Placement)) {
        if let Some(state) = &mut self.state {
            change(state.placement_mut());
        }
        self.must_place = true;
    }

    pub(super) fn boot(&mut self, now: Time) -> &'static str {
        self.power_off();
        self.state = Some(service::Machine::new(
            self.candidacy.clone(),
            Some(self.rules),
        ));
        self.busy_until = now;
        self.set_unfit(self.is_unfit);
        "boots"
    }

    pub(super) fn power_off(&mut self) -> &'static str {
        self.abandon();
        self.program.lose_power();
        self.directory.iter_mut().for_each(Directory::lose_power);
        (self.state, self.claim, self.tick_at) = (None, None, None);
        self.stalled_until = None;
        "loses power"
    }

    /// The cut lasts at least until the claim has expired.
    pub(super) fn cut_off(&mut self, now: Time, span: Duration) -> &'static str {
        self.abandon();
        self.busy_until = (now + span).max(self.claim_until().unwrap_or(now));
        "is cut off"
    }

    /// The machine stands still until its program has to be stopped. After a long stall its session has ended too.
    pub(super) fn stall(&mut self, now: Time, is_long: bool) {
        let Timing { ttl, .. } = self.rules.timing;
        if is_long {
            self.cut_off(now, ttl);
            self.update(|placement| placement.stalled(now));
        } else if self.is_on() {
            let until = self.claim_until().unwrap_or(now + ttl);
            self.stalled_until = Some(self.rules.timing.limits(until).term_at.max(now));
        }
    }

    fn abandon(&mut self) {
        if let Some(session) = self.session.take() {
            self.abandoned = Some((session.lease, self.claim_until()));
        }
    }

    pub(super) fn set_broken(&mut self, fails_after: Option<Duration>) -> &'static str {
        // A plain contender never gives way, so its program has to work.
        self.program.fails_after = fails_after.filter(|_| !self.is_plain);
        "has its program broken or mended"
    }

    pub(super) fn set_unfit(&mut self, is_unfit: bool) -> &'static str {
        self.is_unfit = is_unfit;
        self.update(|placement| placement.set_unfit(is_unfit.then_some("no adapter")));
        "becomes unfit or fit"
    }

    pub(super) fn step_down(&mut self, now: Time) -> &'static str {
        if !self.is_plain {
            self.update(|placement| placement.step_down(now));
        }
        "steps down"
    }

    /// When something happens next on this machine.
    pub(super) fn next_turn(&self, cluster: &Cluster, now: Time) -> Option<Time> {
        let placement = self.state.as_ref()?.placement();
        if self.stalled_until.is_some() {
            return self.stalled_until;
        }
        let place_at = match &self.session {
            Some(session) if !self.must_place => cluster
                .next_news(session.lease)
                .into_iter()
                .chain(placement.deadline())
                .min(),
            _ => Some(now),
        };
        let place_at = place_at.map(|at| at.max(self.busy_until));
        [
            place_at,
            placement
                .notes_due()
                .filter(|_| self.session.is_some() && !self.is_plain),
            self.tick_at,
            self.claim_changes_at(),
            self.program.changes_at(),
            self.directory.as_ref().map(|it| it.next_turn),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Does what is due. Returns the token if the machine has won the claim.
    pub(super) fn turn(&mut self, cluster: &mut Cluster, now: Time) -> Option<u64> {
        if let Some((lease, until)) = self.abandoned.take() {
            cluster.end_lease(lease, until.unwrap_or(now + self.rules.timing.ttl));
        }
        if self.stalled_until.take_if(|until| *until <= now).is_some() {
            self.update(|placement| placement.stalled(now));
            // The deadline has passed before the next renewal arrives.
            self.step(Input::Tick, cluster, now);
        } else if self.stalled_until.is_some() {
            return None;
        }
        if let Some(input) = self.advance_claim(now) {
            self.step(input, cluster, now);
        }
        while let Some(input) = self.program.advance(now) {
            self.step(input, cluster, now);
        }
        if self.tick_at.is_some_and(|at| at <= now) {
            self.step(Input::Tick, cluster, now);
        }
        self.advance_files(cluster, now);
        self.store_notes(cluster, now);
        let state = self.state.as_mut().filter(|_| now >= self.busy_until)?;
        let session = self.session.get_or_insert_with(|| {
            let (lease, keys) = cluster.grant();
            state.placement_mut().begin_session(now);
            state.placement_mut().set_vanishing(FAILOVER);
            self.must_place = true;
            Session {
                lease,
                keys,
                seat: Seat::Outside,
                entry: Bytes::new(),
                published: None,
            }
        });
        let has_news = cluster.deliver(session.lease, &mut session.keys, now);
        let is_due = state.placement().deadline().is_some_and(|at| at <= now);
        (std::mem::take(&mut self.must_place) || has_news || is_due)
            .then(|| self.place(cluster, now))?
    }

    fn store_notes(&mut self, cluster: &mut Cluster, now: Time) {
        let state = self
            .state
            .as_mut()
            .filter(|_| self.session.is_some() && !self.is_plain);
        if let Some(placement) = state.map(service::Machine::placement_mut)
            && placement.notes_due().is_some_and(|at| at <= now)
        {
            let notes = placement.notes();
            cluster.append(&notes, now);
            placement.noted(&notes);
        }
    }

    fn advance_files(&mut self, cluster: &mut Cluster, now: Time) {
        let has_program = self.has_program();
        let Some(directory) = &mut self.directory else {
            return;
        };
        if !has_program {
            directory.seal(now);
        }
        if directory.next_turn <= now {
            directory.postpone(now);
            let claim = self.claim.filter(|_| self.session.is_some());
            directory.run(cluster, claim.map(|it| it.token), true, now);
            self.must_place |= !has_program;
        }
    }

    /// Returns whether the program may start under this new claim. If not, the claim is given up.
    fn take_files_over(&mut self, token: u64, cluster: &mut Cluster, now: Time) -> bool {
        let (Some(directory), Some(state)) = (&mut self.directory, &mut self.state) else {
            return true;
        };
        state.placement_mut().set_files(FilesReport {
            shortfall: directory.shortfall(cluster),
            ..FilesReport::default()
        });
        let may_start = state.is_kept() || directory.take_over(cluster, token, now);
        if !may_start {
            self.abandon();
        }
        may_start
    }

    fn advance_claim(&mut self, now: Time) -> Option<Input> {
        self.claim_changes_at().filter(|at| *at <= now)?;
        if self.session.is_some() {
            self.claim.as_mut()?.renewed_at = now;
            return Some(Input::Renewed {
                until: self.claim_until()?,
            });
        }
        match self
            .state
            .as_mut()?
            .outlasts_claim(self.claim.take()?.token)
        {
            true => Some(Input::Tick),
            false => {
                self.state
                    .as_mut()?
                    .placement_mut()
                    .lost_claim("no link", now);
                Some(Input::Lost)
            }
        }
    }

    fn step(&mut self, input: Input, cluster: &mut Cluster, now: Time) {
        let Some(state) = &mut self.state else { return };
        self.must_place |= !matches!(input, Input::Tick | Input::Renewed { .. });
        for output in state.step(input, now) {
            self.must_place |= !matches!(output, Output::Limits(_));
            self.program.obey(output, now);
            if self
                .claim
                .take_if(|claim| output == Output::Vacate(claim.token))
                .is_some()
                && let Some(session) = self.session.take()
            {
                if let (Some(directory), Output::Vacate(token)) = (&mut self.directory, output) {
                    directory.run(cluster, Some(token), false, now);
                }
                let released_at = now + cluster.delay();
                cluster.end_lease(session.lease, released_at);
            }
        }
        if !state.keeps_checking() {
            self.program.end_idle_check();
        }
        self.tick_at = state.deadline(now);
    }

    /// The supervisor's input after a decision about the place.
    fn input_for(&mut self, decision: Decision, won: Option<u64>, now: Time) -> Option<Input> {
        if let Some(token) = won {
            self.claim = Some(HeldClaim {
                token,
                renewed_at: now,
                is_dismissed: false,
            });
            let until = self.claim_until()?;
            return Some(match self.state.as_mut()?.resumes() {
                true => Input::Renewed { until },
                false => Input::Granted(Grant {
                    token,
                    term: 1,
                    until,
                }),
            });
        }
        let claim = self.claim.as_mut().filter(|claim| !claim.is_dismissed)?;
        claim.is_dismissed = matches!(decision, Decision::GiveWay(_));
        claim.is_dismissed.then_some(Input::GiveWay(claim.token))
    }

    fn place(&mut self, cluster: &mut Cluster, now: Time) -> Option<u64> {
        let standby = self.directory.as_ref().filter(|_| !self.has_program());
        let (session, state) = (self.session.as_mut()?, self.state.as_mut()?);
        if let Some(directory) = standby {
            state
                .placement_mut()
                .set_files(directory.examine(cluster, now));
        }
        let view = session.keys.view(NAME);
        let decision = match session.seat {
            _ if !self.is_plain => state.place(&view, session.seat, now),
            Seat::Outside => Decision::Join,
            Seat::Waiting(token) if view.status(NAME).token == Some(token) => Decision::Start,
            _ => Decision::Stay,
        };
        let placement = state.placement_mut();
        let (mut won, revision) = (None, cluster.revision);
        if let (Decision::Start, Seat::Waiting(token)) = (decision, session.seat) {
            let start = placement.start(&view, token, now, 0);
            if !self.is_plain {
                cluster.put_json(ServiceKey::Start, &start, LeaseId::NONE, now);
            }
            (session.seat, won) = (Seat::Holding(token), Some(token));
        }
        let Candidacy {
            machine, priority, ..
        } = &self.candidacy;
        let record = (!self.is_plain).then(|| placement.record());
        if let Some(record) = record.filter(|record| session.published.as_ref() != Some(record)) {
            cluster.put_json(
                ServiceKey::Candidate(session.lease),
                &record,
                session.lease,
                now,
            );
            if session.published.replace(record).is_none() {
                // The library copies its first record without waiting for the watch.
                session
                    .keys
                    .apply(cluster.latest(&ServiceKey::Candidate(session.lease).of(NAME)));
                cluster.put_json(ServiceKey::Machine(machine), priority, LeaseId::NONE, now);
            }
        }
        if let Some((record, revision)) = placement.drill_write() {
            cluster.replace(ServiceKey::Drill, revision, &record, now);
        }
        match decision {
            Decision::Join => {
                session.entry = format!("_/election/{NAME}/{}", cluster.revision).into();
                let token = cluster.put(
                    session.entry.clone(),
                    machine.clone().into(),
                    session.lease,
                    now,
                );
                session.seat = Seat::Waiting(token);
            }
            Decision::Leave => {
                cluster.delete(&session.entry, now);
                session.seat = Seat::Outside;
            }
            _ => {}
        }
        if cluster.revision > revision {
            (self.busy_until, self.must_place) = (now + cluster.delay(), true);
        }
        let won = won.filter(|token| self.take_files_over(*token, cluster, now));
        let input = self.input_for(decision, won, now);
        self.step(input.unwrap_or(Input::Tick), cluster, now);
        won
    }
}
