//! A machine that offers the service, as `mqraft run` does: its session, its program, and what is wrong with it.

use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::LeaseId;
use service::{Candidacy, CandidateRecord, Decision, Placement, Seat, ServiceKey, ServiceKeys};

use super::NAME;
use super::cluster::Cluster;

/// How long the cluster keeps the lease of a machine that has vanished.
const TTL: Duration = Duration::from_secs(2);

/// How long a program takes to pass its check, to end, and to be started again.
const MOMENT: Duration = Duration::from_millis(300);

pub(super) struct Machine {
    pub(super) candidacy: Candidacy,
    /// An earlier version: it stands in the queue, and knows no other rule.
    pub(super) is_old: bool,
    pub(super) is_drained: bool,
    pub(super) is_unfit: bool,
    /// The program fails so long after each start.
    pub(super) fails_after: Option<Duration>,
    /// `None` while the machine is off.
    placement: Option<Placement>,
    session: Option<Session>,
    /// A lease that is no longer kept alive, of which the cluster has yet to be told.
    abandoned: Option<LeaseId>,
    /// When the link is back, or the last write is answered.
    busy_until: Time,
    must_look: bool,
    program: Option<Program>,
}

struct Session {
    lease: LeaseId,
    keys: ServiceKeys,
    seat: Seat,
    entry: Bytes,
    published: Option<CandidateRecord>,
}

#[derive(Clone, Copy)]
enum Program {
    Starting { until: Time },
    Running { since: Time },
    Crashed { until: Time },
    Stopping { until: Time },
}

impl Machine {
    pub(super) fn new(candidacy: Candidacy, is_old: bool) -> Machine {
        Machine {
            candidacy,
            is_old,
            is_drained: false,
            is_unfit: false,
            fails_after: None,
            placement: None,
            session: None,
            abandoned: None,
            busy_until: Time(0),
            must_look: false,
            program: None,
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.placement.is_some()
    }

    pub(super) fn has_program(&self) -> bool {
        self.program.is_some()
    }

    pub(super) fn runs_under_claim(&self) -> bool {
        self.has_program() && self.token().is_some()
    }

    pub(super) fn works(&self) -> bool {
        matches!(self.program, Some(Program::Running { .. })) && self.fails_after.is_none()
    }

    fn token(&self) -> Option<u64> {
        match self.session.as_ref()?.seat {
            Seat::Holding(token) => Some(token),
            _ => None,
        }
    }

    fn tell(&mut self, tell: impl FnOnce(&mut Placement)) {
        if let Some(placement) = &mut self.placement {
            tell(placement);
        }
        self.must_look = true;
    }

    pub(super) fn boot(&mut self, now: Time) -> &'static str {
        self.power_off();
        (self.placement, self.busy_until) = (Some(Placement::new(self.candidacy.clone())), now);
        self.set_unfit(self.is_unfit);
        "boots"
    }

    pub(super) fn power_off(&mut self) -> &'static str {
        self.abandon();
        (self.placement, self.program) = (None, None);
        "loses power"
    }

    pub(super) fn cut_off(&mut self, now: Time, span: Duration) -> &'static str {
        let is_stopping = matches!(self.program, Some(Program::Stopping { .. }));
        match self.token() {
            Some(token) if self.candidacy.keeps_running && !is_stopping => {
                self.tell(|placement| placement.set_kept(Some(token)))
            }
            Some(_) => self.program = None,
            None => {}
        }
        self.abandon();
        self.busy_until = now + span;
        "is cut off"
    }

    fn abandon(&mut self) {
        self.abandoned = self
            .abandoned
            .or(self.session.take().map(|session| session.lease));
    }

    pub(super) fn set_broken(&mut self, fails_after: Option<Duration>) -> &'static str {
        // An earlier version never gives way, so its program has to work.
        self.fails_after = fails_after.filter(|_| !self.is_old);
        if let (None, Some(Program::Running { since })) = (self.fails_after, self.program) {
            // It passes its next check.
            self.program = Some(Program::Starting { until: since });
        }
        "has its program broken or mended"
    }

    pub(super) fn set_unfit(&mut self, is_unfit: bool) -> &'static str {
        self.is_unfit = is_unfit;
        self.tell(|placement| placement.set_unfit(is_unfit.then_some("no adapter")));
        "becomes unfit or fit"
    }

    pub(super) fn step_down(&mut self, now: Time) -> &'static str {
        self.tell(|placement| placement.step_down(now));
        "steps down"
    }

    /// When something happens next on this machine.
    pub(super) fn next_turn(&self, cluster: &Cluster, now: Time) -> Option<Time> {
        let placement = self.placement.as_ref()?;
        let look = match &self.session {
            Some(session) if !self.must_look => cluster
                .next_news(session.lease)
                .into_iter()
                .chain(placement.deadline())
                .min(),
            _ => Some(now),
        };
        look.map(|at| at.max(self.busy_until))
            .into_iter()
            .chain(self.program_changes_at())
            .min()
    }

    fn program_changes_at(&self) -> Option<Time> {
        match self.program? {
            Program::Running { since } => Some(since + self.fails_after?),
            Program::Starting { until }
            | Program::Crashed { until }
            | Program::Stopping { until } => Some(until),
        }
    }

    /// Does what is due. Returns the token if the machine has won the claim.
    pub(super) fn turn(&mut self, cluster: &mut Cluster, now: Time) -> Option<u64> {
        if let Some(lease) = self.abandoned.take() {
            cluster.end_lease(lease, now + TTL);
        }
        if self.program_changes_at().is_some_and(|at| at <= now) {
            self.advance_program(cluster, now);
        }
        let placement = self.placement.as_mut().filter(|_| now >= self.busy_until)?;
        let session = self.session.get_or_insert_with(|| {
            let (lease, keys) = cluster.grant();
            placement.begin_session(now);
            self.must_look = true;
            Session {
                lease,
                keys,
                seat: Seat::Outside,
                entry: Bytes::new(),
                published: None,
            }
        });
        let has_news = cluster.deliver(session.lease, &mut session.keys, now);
        let is_due = placement.deadline().is_some_and(|at| at <= now);
        (std::mem::take(&mut self.must_look) || has_news || is_due)
            .then(|| self.look(cluster, now))?
    }

    fn advance_program(&mut self, cluster: &mut Cluster, now: Time) {
        let until = now + MOMENT;
        self.program = match self.program {
            Some(Program::Starting { .. }) => {
                if self.fails_after.is_none() {
                    self.tell(|placement| placement.healthy(now));
                }
                Some(Program::Running { since: now })
            }
            Some(Program::Running { .. }) => {
                match self.candidacy.has_check {
                    true => self.tell(|placement| placement.unhealthy("no answer", now)),
                    false => self.tell(|placement| placement.crashed("exit code 1", now)),
                }
                // The pauses between starts grow in `mqraft run`.
                Some(Program::Crashed {
                    until: now + 10 * MOMENT,
                })
            }
            Some(Program::Crashed { .. }) => {
                self.tell(|placement| placement.restarted(now));
                Some(Program::Starting { until })
            }
            Some(Program::Stopping { .. }) | None => {
                if let Some(session) = self.session.take() {
                    let released_at = now + cluster.delay();
                    cluster.end_lease(session.lease, released_at);
                }
                None
            }
        };
    }

    fn look(&mut self, cluster: &mut Cluster, now: Time) -> Option<u64> {
        let (session, placement) = (self.session.as_mut()?, self.placement.as_mut()?);
        let view = session.keys.view(NAME);
        if placement.is_superseded(&view) {
            placement.set_kept(None);
            self.program = None;
        }
        let decision = match session.seat {
            _ if !self.is_old => placement.step(&view, session.seat, now),
            Seat::Outside => Decision::Join,
            Seat::Waiting(token) if view.status(NAME).token == Some(token) => Decision::Start,
            _ => Decision::Stay,
        };
        let (mut won, revision) = (None, cluster.revision);
        if let (Decision::Start, Seat::Waiting(token)) = (decision, session.seat) {
            let start = placement.start(&view, token, now, 0);
            if !self.is_old {
                cluster.put_json(ServiceKey::Start, &start, LeaseId::NONE, now);
            }
            (session.seat, won) = (Seat::Holding(token), Some(token));
            self.program = Some(Program::Starting {
                until: now + MOMENT,
            });
        }
        let Candidacy {
            machine, priority, ..
        } = &self.candidacy;
        let record = Some(placement.record()).filter(|_| !self.is_old);
        if let Some(record) = record.filter(|record| session.published.as_ref() != Some(record)) {
            cluster.put_json(
                ServiceKey::Candidate(session.lease),
                &record,
                session.lease,
                now,
            );
            if session.published.replace(record).is_none() {
                cluster.put_json(ServiceKey::Machine(machine), priority, LeaseId::NONE, now);
            }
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
            Decision::GiveWay(_) if !matches!(self.program, Some(Program::Stopping { .. })) => {
                self.program = Some(Program::Stopping {
                    until: now + MOMENT,
                });
            }
            _ => {}
        }
        if cluster.revision > revision {
            (self.busy_until, self.must_look) = (now + cluster.delay(), true);
        }
        won
    }
}
