//! Defines an operator's orders for a service, and tracks whether they were carried out.
//!
//! Orders are stored as keys, so they survive restarts and the leader needs no knowledge of
//! services. Candidates watch those keys and act on them in `placement`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::Time;
use status::{
    CandidateRecord, ServiceKeys, ServiceState, ServiceStatus, ServiceView, StandbyState,
};

use super::maintenance::Maintenance;

mod maintenance;
#[cfg(test)]
mod tests;

/// How long a passing state must last to count. A program without a check seems to run until it crashes, a machine
/// seems offline between two sessions, and a holder's record goes a moment before its claim.
const STEADY: Duration = Duration::from_secs(2);

/// An operator's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Moves a service.
    Move {
        /// The service.
        service: String,
        /// The destination, or `None` for the next standby.
        to: Option<String>,
    },
    /// Forgets the last move of this service.
    ClearMove(String),
    /// Stops this service.
    Stop(String),
    /// Starts this service.
    Start(String),
    /// Forgets this service.
    Remove(String),
    /// Moves all services off this machine.
    Drain(String),
    /// Lets this machine take services again.
    Undrain(String),
}

/// The result of an order for one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The order is still in progress.
    Pending,
    /// It was carried out. After a drain the service may run nowhere.
    Done,
    /// It was not carried out.
    Failed,
}

/// The state of a service after an order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OrderReport {
    /// The service as it is now.
    pub service: ServiceStatus,
    /// Whether the order was carried out.
    pub outcome: Outcome,
    /// What happened, as a clause that follows the service's name.
    pub text: String,
}

/// Follows an order until each service that it concerns has settled.
#[derive(Clone, Debug)]
pub struct FollowUp {
    subject: Subject,
    before: ServiceKeys,
    services: BTreeMap<String, Option<Seen>>,
    deadline: Option<Time>,
}

#[derive(Clone, Debug)]
enum Subject {
    Order(Order),
    /// With the revision at which it was stored.
    Maintenance(Maintenance, u64),
}

/// A verdict, the run that it is about, and since when both are the same.
#[derive(Clone, Debug)]
struct Seen {
    verdict: Verdict,
    run: Option<(u64, u64)>,
    since: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Verdict {
    outcome: Outcome,
    text: String,
    /// How long it must hold.
    after: Duration,
}

impl Verdict {
    fn new(outcome: Outcome, text: impl Into<String>) -> Verdict {
        let (text, after) = (text.into(), Duration::ZERO);
        Verdict {
            outcome,
            text,
            after,
        }
    }

    fn if_steady(self) -> Verdict {
        Verdict {
            after: STEADY,
            ..self
        }
    }
}

impl FollowUp {
    /// Follows an order that was given after `before` was read. A move names its machine.
    pub fn new(order: Order, before: ServiceKeys) -> FollowUp {
        let mut follow_up = FollowUp {
            subject: Subject::Order(order),
            before: ServiceKeys::default(),
            services: BTreeMap::new(),
            deadline: None,
        };
        follow_up.add_concerned(&before);
        FollowUp {
            before,
            ..follow_up
        }
    }

    /// Follows an order for this service that was stored at this revision, after `before` was read.
    pub fn of_maintenance(
        service: &str,
        order: Maintenance,
        revision: u64,
        before: ServiceKeys,
    ) -> FollowUp {
        FollowUp {
            subject: Subject::Maintenance(order, revision),
            before,
            services: BTreeMap::from([(service.to_owned(), None)]),
            deadline: None,
        }
    }

    /// When to call [`FollowUp::step`] again if nothing changes before.
    pub fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Judges keys that were read after the order was given.
    pub fn step(&mut self, keys: &ServiceKeys, now: Time) -> Vec<OrderReport> {
        self.add_concerned(keys);
        self.deadline = None;
        let mut reports = Vec::new();
        for (name, seen) in &mut self.services {
            let view = keys.view(name);
            let case = Case {
                status: view.status(name),
                before: self.before.view(name),
                view,
            };
            let verdict = match &self.subject {
                Subject::Order(order) => case.judge(order),
                Subject::Maintenance(order, revision) => case.judge_maintenance(*order, *revision),
            };
            let holder = case.view.queue.first();
            let run = holder.map(|holder| (holder.token, holder.record.failures));
            let same = seen
                .take()
                .filter(|seen| seen.verdict == verdict && seen.run == run);
            let since = same.map_or(now, |seen| seen.since);
            let due = since + verdict.after;
            if now < due {
                self.deadline = Some(self.deadline.map_or(due, |other| other.min(due)));
            }
            reports.push(OrderReport {
                service: case.status,
                outcome: if now < due {
                    Outcome::Pending
                } else {
                    verdict.outcome
                },
                text: verdict.text.clone(),
            });
            *seen = Some(Seen {
                verdict,
                run,
                since,
            });
        }
        reports
    }

    fn add_concerned(&mut self, keys: &ServiceKeys) {
        let Subject::Order(order) = &self.subject else {
            return;
        };
        let concerned = match order {
            Order::Move { service, .. } | Order::Stop(service) | Order::Start(service) => {
                vec![service.clone()]
            }
            Order::ClearMove(_) | Order::Remove(_) => Vec::new(),
            Order::Drain(machine) | Order::Undrain(machine) => {
                let depends = |status: &ServiceStatus| {
                    let stands_by = status.standbys.iter().any(|it| it.machine == *machine);
                    status.machine.as_ref() == Some(machine)
                        || stands_by && status.state == ServiceState::Down
                };
                let statuses = keys.statuses().into_iter().filter(depends);
                statuses.map(|status| status.name).collect()
            }
        };
        for name in concerned {
            self.services.entry(name).or_default();
        }
    }
}

/// One service, before the order and now.
struct Case {
    before: ServiceView,
    view: ServiceView,
    status: ServiceStatus,
}

impl Case {
    fn judge(&self, order: &Order) -> Verdict {
        use Outcome::{Done, Failed};
        if self.status.state == ServiceState::Blocked {
            return Verdict::new(Failed, self.status.fault().unwrap_or_default());
        }
        let holder = self.status.machine.as_ref();
        match (order, self.view.order.stopped) {
            (Order::Drain(machine), _) if holder == Some(machine) => {
                match self.view.drained.contains(machine) {
                    true if self
                        .status
                        .files_behind
                        .as_ref()
                        .is_some_and(|it| !it.accepted)
                        && self.status.state != ServiceState::Stopping =>
                    {
                        let text = format!(
                            "stays on {machine} until its files are copied; the order stands"
                        );
                        Verdict::new(Failed, text).if_steady()
                    }
                    true => self.leaving(),
                    false => {
                        Verdict::new(Failed, format!("stays: {machine} was undrained meanwhile"))
                    }
                }
            }
            (Order::Stop(_), true) if holder.is_some() => self.leaving(),
            (Order::Stop(_) | Order::Drain(_) | Order::Undrain(_), true) => self.stopped(),
            (Order::Stop(_), false) => Verdict::new(Failed, "was started again meanwhile"),
            (_, true) => Verdict::new(Failed, "was stopped meanwhile"),
            (Order::Move { to, .. }, _) => self.moving(to.as_deref().unwrap_or_default()),
            (Order::Start(_), _) => self.starting(Failed),
            _ => self.starting(Done),
        }
    }

    /// The holder has to give way.
    fn leaving(&self) -> Verdict {
        let machine = self.status.machine.as_deref().unwrap_or_default();
        if self
            .view
            .queue
            .first()
            .is_none_or(|holder| holder.has_record)
        {
            return Verdict::new(Outcome::Pending, format!("has not yet ended on {machine}"));
        }
        let text = format!(
            "is held by {machine}, which obeys no order: it takes part in the plain election. End the program there; the order stands"
        );
        Verdict::new(Outcome::Failed, text).if_steady()
    }

    fn stopped(&self) -> Verdict {
        let keeper = self.view.start.as_ref().filter(|start| start.keeps_running);
        match keeper.filter(|start| self.view.offline().contains(&&*start.machine)) {
            None => Verdict::new(Outcome::Done, "is stopped"),
            Some(start) => {
                let machine = &start.machine;
                let text =
                    format!("is stopped, but {machine} is offline, and may have kept it running");
                Verdict::new(Outcome::Done, text).if_steady()
            }
        }
    }

    fn moving(&self, to: &str) -> Verdict {
        if !self.view.is_target(to) {
            return Verdict::new(Outcome::Failed, "was given another order meanwhile");
        }
        if let Some(failure) = self.failure_on(to) {
            return failure;
        }
        if self.status.machine.as_deref() == Some(to) {
            return self.running();
        }
        let target = self.status.standbys.iter().find(|it| it.machine == to);
        let obstacle = match target {
            Some(target) if target.can_take_over() => None,
            Some(target) => Some(target.in_words()),
            None => Some(format!("{to} is offline")),
        };
        match (obstacle, &self.status.machine) {
            (Some(why), _) => {
                Verdict::new(Outcome::Failed, format!("cannot move: {why}")).if_steady()
            }
            (None, Some(_)) => self.leaving(),
            (None, None) => Verdict::new(Outcome::Pending, format!("has not yet started on {to}")),
        }
    }

    /// The service is to run on any machine. `nowhere` is the outcome if none can take it.
    fn starting(&self, nowhere: Outcome) -> Verdict {
        let mut standbys = self.status.standbys.iter();
        let Some(holder) = &self.status.machine else {
            let text = self.status.fault().unwrap_or_default();
            return match standbys.any(|standby| standby.can_take_over()) {
                true => Verdict::new(Outcome::Pending, text),
                false => Verdict::new(nowhere, text).if_steady(),
            };
        };
        let has_successor = standbys.any(|standby| standby.state == StandbyState::Ready);
        let failure = self.failure_on(holder).filter(|_| !has_successor);
        failure.unwrap_or_else(|| self.running())
    }

    /// The right machine has the claim.
    fn running(&self) -> Verdict {
        let ServiceStatus { state, token, .. } = self.status;
        let machine = self.status.machine.as_deref().unwrap_or_default();
        if state == ServiceState::Stopped {
            let text = format!("is paused, and its program has ended on {machine}: resume it");
            return Verdict::new(Outcome::Failed, text).if_steady();
        }
        if !state.works() {
            return Verdict::new(Outcome::Pending, format!("is {state} on {machine}"));
        }
        let before = self.before.status(&self.status.name);
        let goes_on = before.token == token && before.state.works();
        let runs = Verdict::new(Outcome::Done, format!("runs on {machine}"));
        match goes_on || state == ServiceState::Healthy {
            true => runs,
            false => runs.if_steady(),
        }
    }

    /// A failure of the program on this machine since the order.
    fn failure_on(&self, machine: &str) -> Option<Verdict> {
        let is_there = |record: &&CandidateRecord| record.machine == machine;
        let before = self.before.candidates.values().filter(is_there);
        let known: BTreeSet<u64> = before.map(|record| record.failures).chain([0]).collect();
        let now = self.view.candidates.values().filter(is_there);
        let mut failed = now.filter(|record| !known.contains(&record.failures));
        let why = failed.find_map(|record| record.why.as_ref())?;
        Some(Verdict::new(
            Outcome::Failed,
            format!("failed on {machine}: {why}"),
        ))
    }
}
