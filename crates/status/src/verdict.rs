//! The one verdict on a service, which every interface shows.
//!
//! It makes two promises. A service without problems works, unless an operator has stopped it. One that survives a loss
//! has a standby against which nothing is known, and which would run the same program on current files.

use std::collections::BTreeSet;

use crate::fault::ServiceProblem;
use crate::record::CandidateRecord;
use crate::service::{ServiceState, ServiceStatus, Standby, StandbyState};
use crate::view::ServiceView;

impl ServiceStatus {
    /// Whether the service needs no attention.
    pub fn is_ok(&self) -> bool {
        self.problems.is_empty()
    }
}

impl ServiceView {
    /// Fills in the verdict, from the other fields of the status.
    pub(super) fn judge(&self, status: &mut ServiceStatus) {
        status.add_problems(
            status
                .state
                .is_fault()
                .then_some(ServiceProblem::Fault)
                .or_else(|| self.unsettled(status)),
        );
        status.add_problems(self.pause());
        if let Some(why) = status
            .files_fault
            .as_ref()
            .filter(|_| !status.state.is_fault())
        {
            status.add_problems([ServiceProblem::FilesNotCopied { cause: why.clone() }]);
        }
        // Without a ready standby, another problem lists the cause of each.
        let lists_standbys = (status.state.works() || status.state == ServiceState::Down)
            && !status.standbys.iter().any(Standby::is_ready);
        let causes = status.standbys.iter().filter_map(|it| it.why.clone());
        let listed: Vec<String> = causes.filter(|_| lists_standbys).collect();
        for CandidateRecord {
            machine, troubles, ..
        } in self.candidates.values()
        {
            status.add_problems(
                troubles
                    .iter()
                    .filter(|why| !listed.contains(why))
                    .map(|why| {
                        ServiceProblem::other(format!("has trouble on {machine}"), Some(why))
                    }),
            );
        }
        let Some(holder) = self.queue.first().filter(|_| status.state.works()) else {
            return;
        };
        let holder = &holder.record;
        status.add_problems(self.differences(holder));
        if let Some(text) = holder.empty_directory() {
            match status.standbys.is_empty() {
                true => status.files_warnings.push(text),
                false => status.add_problems([ServiceProblem::other(
                    "has no files to take along",
                    Some(&text),
                )]),
            }
        }
        let ready = status
            .standbys
            .iter()
            .filter(|it| it.state == StandbyState::Ready);
        let mut ready: BTreeSet<String> = ready.map(|it| it.machine.clone()).collect();
        // A service that only ever had one machine is as its operator made it.
        if ready.is_empty() && !status.standbys.is_empty() {
            status.add_problems([ServiceProblem::NoReadyStandby]);
        }
        ready.remove(&holder.machine);
        // A machine that waits for its failback stands first, and the service is about to be tried there.
        let is_next_ready = status
            .standbys
            .first()
            .is_some_and(|next| next.state == StandbyState::Ready);
        status.survives = if status.is_ok() && is_next_ready {
            ready.len()
        } else {
            0
        };
        if let Some(why) = &holder.obstacle {
            status.add_problems([ServiceProblem::other(
                format!("might not start again on {}", holder.machine),
                Some(why),
            )]);
        }
    }

    /// The problem of a service that is paused: nothing would mend a failure.
    fn pause(&self) -> Option<ServiceProblem> {
        let holder = self.queue.first().filter(|_| self.is_paused)?;
        let machine = &holder.record.machine;
        let consequence = match holder.record.maintenance {
            Some(record) if record.is_idle => {
                format!("its program has ended on {machine}")
            }
            Some(_) => "a failure neither restarts nor moves it".to_owned(),
            None => format!("{machine} has an earlier mqraft, and supervises it all the same"),
        };
        Some(ServiceProblem::Paused { consequence })
    }

    /// The problem of a program that has no fault, and has yet to show that it works.
    fn unsettled(&self, status: &ServiceStatus) -> Option<ServiceProblem> {
        let CandidateRecord {
            machine,
            why,
            obstacle,
            ..
        } = &self.queue.first()?.record;
        if let (ServiceState::Starting, Some(why)) = (status.state, obstacle) {
            return Some(ServiceProblem::other(
                format!("is starting on {machine}"),
                Some(why),
            ));
        }
        match (status.state, why) {
            (ServiceState::Stopped, _) => None,
            (state @ (ServiceState::Starting | ServiceState::Stopping), _) => Some(
                ServiceProblem::other(format!("is {state} on {machine}"), None),
            ),
            (_, Some(why)) => Some(ServiceProblem::other(
                format!("has only just recovered from a failure on {machine}"),
                Some(why),
            )),
            (_, None) => None,
        }
    }

    fn differences(&self, holder: &CandidateRecord) -> impl Iterator<Item = ServiceProblem> {
        self.candidates.values().filter_map(|other| {
            let keys = holder
                .definition
                .as_ref()?
                .differences(other.definition.as_ref()?);
            (!keys.is_empty()).then(|| {
                let clause = format!(
                    "differs between {} and {} in `{}`",
                    holder.machine,
                    other.machine,
                    keys.join("`, `")
                );
                ServiceProblem::other(
                    clause,
                    Some("make them the same, or name the key in `may-differ`"),
                )
            })
        })
    }

    /// The problem of a service that may have been renamed to `name`: a machine that no longer offers this one holds
    /// `other`, which has the same program.
    pub(super) fn twin(&self, name: &str, other: &ServiceView) -> Option<ServiceProblem> {
        let (ours, theirs) = (&self.queue.first()?.record, &other.queue.first()?.record);
        let machine = &theirs.machine;
        let is_twin = self.machines.contains_key(machine)
            && !other.machines.contains_key(&ours.machine)
            && self.offline().contains(&machine.as_str())
            && ours
                .definition
                .as_ref()?
                .has_same_program(theirs.definition.as_ref()?);
        is_twin.then(|| {
            ServiceProblem::other(
                format!("may run twice, since {machine} has replaced it with {name:?}"),
                Some("give it one name on all machines"),
            )
        })
    }
}
