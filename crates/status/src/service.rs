//! A service as operators see it, in every interface.

use std::cmp::Reverse;
use std::fmt;

use serde::Serialize;

use super::drill::DrillStatus;
use super::fault::ServiceProblem;
use super::files::{FilesBehind, FilesSetAside};
use super::record::{CandidateRecord, DEFAULT_PRIORITY, Fitness, Health, MoveReason};
use super::view::{Queued, ServiceKeys, ServiceView};
use crate::rank::rank;

/// The location, health and standbys of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// The name of the service, which is that of its election.
    pub name: String,
    /// Its health.
    pub state: ServiceState,
    /// Descriptions of its problems, most serious first. Each is a clause that follows the service's name.
    pub problems: Vec<String>,
    /// The values from which `problems` was derived.
    #[serde(skip)]
    pub(crate) typed_problems: Vec<ServiceProblem>,
    /// How many machines, including the active one, can fail without stopping the service. This is
    /// judged from their reports, without trying a failover.
    pub survives: usize,
    /// Whether the program counts as a recurring job, because it has no check and keeps exiting with code 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// An operator has paused it. If its program has ended meanwhile, the state is [`ServiceState::Stopped`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// The cause of [`ServiceState::Failing`] or [`ServiceState::Blocked`].
    pub why: Option<String>,
    /// The active machine, which holds the service's claim.
    pub machine: Option<String>,
    /// The active machine's fencing token.
    pub token: Option<u64>,
    /// When the active machine last started the program, in milliseconds since 1970 by its clock.
    /// Before the first start, and for a holder in the plain election, this is when the machine became active.
    pub since_ms: Option<u64>,
    /// The other machines, the next in line first.
    pub standbys: Vec<Standby>,
    /// The machine to which an operator has moved the service.
    pub target: Option<String>,
    /// The latest change of the active machine.
    pub last_move: Option<Move>,
    /// The drill that is under way, or the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillStatus>,
    /// The revision at which its history last changed; 0 without one.
    #[serde(skip)]
    pub history_revision: u64,
    /// The reason why the copy of its directory is outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_fault: Option<String>,
    /// Which machine has the newest files, while the copy is missing or too old.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_behind: Option<FilesBehind>,
    /// Warnings about its directory that are not faults yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files_warnings: Vec<String>,
    /// The directories that have been set aside on machines that are online.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files_set_aside: Vec<FilesSetAside>,
}

/// The health of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// It runs, and passes its check.
    Healthy,
    /// It runs, and has no check.
    Running,
    /// A machine has the claim, and the program has yet to start or to pass its check.
    Starting,
    /// The program crashes or fails its check.
    Failing,
    /// The active machine is stopping the program.
    Stopping,
    /// An operator has stopped it.
    Stopped,
    /// A demotion command failed, and the service is waiting for an operator.
    Blocked,
    /// It runs nowhere, although it should.
    Down,
}

impl ServiceState {
    /// Returns whether the program is doing its work.
    pub fn works(self) -> bool {
        matches!(self, ServiceState::Healthy | ServiceState::Running)
    }

    /// Returns whether the state needs an operator's attention.
    pub fn is_fault(self) -> bool {
        use ServiceState::{Blocked, Down, Failing};
        matches!(self, Failing | Blocked | Down)
    }
}

impl fmt::Display for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A machine that could take over a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Standby {
    /// The machine's name.
    pub machine: String,
    /// Its priority.
    pub priority: u32,
    /// Whether it can take over.
    pub state: StandbyState,
    /// The reason why it is unfit, or the cause of its latest failure.
    pub why: Option<String>,
    /// When the program last worked there, in milliseconds since 1970. `None` if the history knows of no such run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_ran_ms: Option<u64>,
}

/// Whether a standby can take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyState {
    /// It can take over.
    Ready,
    /// The program kept failing there, and has not worked there since.
    Failed,
    /// It lacks something that the service needs.
    Unfit,
    /// An operator has drained it.
    Drained,
    /// It is not connected to the cluster.
    Offline,
}

impl fmt::Display for StandbyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A change of a service's active machine. `from` and `to` are equal if the same machine became
/// active again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Move {
    /// The previously active machine.
    pub from: String,
    /// The newly active machine.
    pub to: String,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The reason, or `None` if the newly active machine was not online to see it.
    pub reason: Option<MoveReason>,
    /// A human-readable description of the reason and its cause.
    pub text: String,
}

impl ServiceKeys {
    /// All services, in the order of their names.
    pub fn statuses(&self) -> Vec<ServiceStatus> {
        let views = self.names().into_iter().map(|name| (name, self.view(name)));
        let views: Vec<_> = views.filter(|(_, view)| view.exists()).collect();
        let status = |(name, view): &(&str, ServiceView)| {
            let mut status = view.status(name);
            if !view.offline().is_empty() {
                let twins = views
                    .iter()
                    .filter_map(|(name, other)| view.twin(name, other));
                status.add_problems(twins);
            }
            status
        };
        views.iter().map(status).collect()
    }
}

impl ServiceView {
    /// The service as operators see it.
    pub fn status(&self, name: &str) -> ServiceStatus {
        let holder = self.queue.first();
        let state = self.state();
        let start = self.start.as_ref();
        let own_start = start.filter(|start| holder.is_some_and(|it| it.token == start.token));
        let mut status = ServiceStatus {
            name: name.to_owned(),
            problems: Vec::new(),
            typed_problems: Vec::new(),
            survives: 0,
            is_job: holder.is_some_and(|holder| holder.record.is_job),
            is_paused: self.is_paused,
            state,
            why: match state {
                ServiceState::Failing => holder.and_then(|holder| holder.record.why.clone()),
                ServiceState::Blocked => self.order.blocked.clone(),
                _ => None,
            },
            machine: holder.map(|holder| holder.record.machine.clone()),
            token: holder.map(|holder| holder.token),
            since_ms: holder
                .and_then(|holder| holder.record.started_ms)
                .or(own_start.map(|start| start.since_ms)),
            standbys: self.standbys(),
            files_fault: holder
                .and_then(|holder| holder.record.files_fault.clone())
                .or_else(|| Some(self.files_behind()?.why)),
            files_behind: self.files_behind(),
            files_warnings: self.files_warnings(),
            files_set_aside: self.files_set_aside(),
            drill: self.drill_status(),
            history_revision: self.history_revision,
            target: self.order.target.clone(),
            // A holder in the plain election has left no record of how it came.
            last_move: self
                .last_move()
                .filter(|_| holder.is_none() || own_start.is_some()),
        };
        self.judge(&mut status);
        status
    }

    fn state(&self) -> ServiceState {
        if self.order.blocked.is_some() {
            return ServiceState::Blocked;
        }
        let Some(holder @ Queued { record, .. }) = self.queue.first() else {
            return match self.order.stopped {
                true => ServiceState::Stopped,
                false => ServiceState::Down,
            };
        };
        // Keys outlast a claim until the leader ends it, but the machine's next session says that the program is gone.
        let has_lapsed =
            |it: &CandidateRecord| it.lapsed_token == Some(holder.token) && it.kept_token.is_none();
        let start_token = self.start.as_ref().map(|start| start.token);
        match record.health {
            _ if self.candidates.values().any(has_lapsed) => ServiceState::Stopping,
            _ if record.leaving.is_some() => ServiceState::Stopping,
            _ if record.maintenance.is_some_and(|it| it.is_idle) => ServiceState::Stopped,
            _ if record.maintenance.is_some_and(|it| it.fails_check) => ServiceState::Failing,
            Some(Health::Healthy) => ServiceState::Healthy,
            // Between two crashes it runs for a moment.
            _ if record.fitness == Fitness::Failed => ServiceState::Failing,
            Some(Health::Failing) => ServiceState::Failing,
            Some(Health::Running) => ServiceState::Running,
            // A plain election has no records, so its claim is all the confirmation that it can give. A holder that has
            // recorded its start had a record too, and has lost it.
            None if holder.has_started() && start_token != Some(holder.token) => {
                ServiceState::Running
            }
            Some(Health::Starting) | None => ServiceState::Starting,
        }
    }

    /// Returns the standbys in the order in which they would take over, and then the offline machines.
    pub fn standbys(&self) -> Vec<Standby> {
        // The record of a process that was killed lasts for a moment beside that of its successor.
        let is_queued = |machine: &str| {
            self.queue
                .iter()
                .any(|queued| queued.record.machine == machine)
        };
        let outside = self
            .candidates
            .iter()
            .filter(|(_, record)| !is_queued(&record.machine));
        let waiting = self.queue.iter().skip(1).map(|queued| &queued.record);
        let mut records: Vec<_> = waiting.chain(outside.map(|(_, record)| record)).collect();
        records.sort_by_key(|record| Reverse(rank(self, record)));
        let offline = self.offline().into_iter().map(|machine| Standby {
            machine: machine.to_owned(),
            priority: self.known_priority(machine).unwrap_or(DEFAULT_PRIORITY),
            state: StandbyState::Offline,
            why: None,
            last_ran_ms: self.history.last_ran_ms(machine),
        });
        let online = records.into_iter().map(|record| self.standby(record));
        online.chain(offline).collect()
    }

    fn standby(&self, record: &CandidateRecord) -> Standby {
        let state = match record.fitness {
            _ if self.drained.contains(&record.machine) => StandbyState::Drained,
            Fitness::Unfit => StandbyState::Unfit,
            _ if record.obstacle.is_some() => StandbyState::Unfit,
            _ if record.failed_token.is_some() => StandbyState::Failed,
            Fitness::Failed => StandbyState::Failed,
            Fitness::Doubtful | Fitness::Fit => StandbyState::Ready,
        };
        Standby {
            machine: record.machine.clone(),
            priority: record.priority,
            state,
            why: record.obstacle.clone().or(record.why.clone()),
            last_ran_ms: self.history.last_ran_ms(&record.machine),
        }
    }

    fn last_move(&self) -> Option<Move> {
        let start = self.start.as_ref()?;
        let from = start.from.clone()?;
        let text = match (start.reason, &start.why) {
            (Some(reason), Some(why)) => format!("{}: {why}", reason.in_words(&from)),
            (Some(reason), None) => reason.in_words(&from),
            (None, Some(why)) => why.clone(),
            (None, None) => format!("it had ended on {from}"),
        };
        Some(Move {
            from,
            to: start.machine.clone(),
            at_ms: start.since_ms,
            reason: start.reason,
            text,
        })
    }
}

/// Whether an operator has ordered any service to run nowhere.
pub(crate) fn has_stopped_service(store: &replica::Store) -> bool {
    let keys = ServiceKeys::of(store);
    let is_stopped = |service: &str| keys.view(service).order().0.stopped;
    keys.names().into_iter().any(is_stopped)
}

/// The number of services that run on a machine, according to a node's copy of the state.
pub fn count_services(store: &replica::Store, machine: &replica::Name) -> usize {
    let services = ServiceKeys::of(store).statuses();
    let holders = services.iter().map(|service| service.machine.as_deref());
    holders.filter(|on| *on == Some(machine.as_str())).count()
}
