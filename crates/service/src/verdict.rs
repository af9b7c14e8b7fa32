//! The one verdict on a service, which every interface shows.
//!
//! It makes two promises. A service without problems works, unless an operator has stopped it. One that survives a loss
//! has a standby against which nothing is known, and which would run the same program on current files.

use std::collections::BTreeSet;

use crate::record::CandidateRecord;
use crate::status::{ServiceState, ServiceStatus, Standby, StandbyState};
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
        status
            .problems
            .extend(status.fault().or_else(|| self.unsettled(status)));
        status.problems.extend(self.pause_in_words());
        if let Some(why) = status
            .files_fault
            .as_ref()
            .filter(|_| !status.state.is_fault())
        {
            status
                .problems
                .push(format!("has files that are no longer copied: {why}"));
        }
        for CandidateRecord {
            machine, troubles, ..
        } in self.candidates.values()
        {
            status.problems.extend(
                troubles
                    .iter()
                    .map(|why| format!("has trouble on {machine}: {why}")),
            );
        }
        let Some(holder) = self.queue.first().filter(|_| status.state.works()) else {
            return;
        };
        let holder = &holder.record;
        status.problems.extend(self.differences(holder));
        if let Some(text) = holder.empty_directory() {
            match status.standbys.is_empty() {
                true => status.files_warnings.push(text),
                false => status
                    .problems
                    .push(format!("has no files to take along: {text}")),
            }
        }
        let ready = status
            .standbys
            .iter()
            .filter(|it| it.state == StandbyState::Ready);
        let mut ready: BTreeSet<&String> = ready.map(|it| &it.machine).collect();
        // A service that only ever had one machine is as its operator made it.
        if ready.is_empty() && !status.standbys.is_empty() {
            let causes: Vec<String> = status.standbys.iter().map(Standby::in_words).collect();
            status
                .problems
                .push(format!("has no ready standby: {}", causes.join(", ")));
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
            status.problems.push(format!(
                "might not start again on {}: {why}",
                holder.machine
            ));
        }
    }

    /// The problem of a service that is paused: nothing would mend a failure.
    fn pause_in_words(&self) -> Option<String> {
        let holder = self.queue.first().filter(|_| self.is_paused)?;
        let machine = &holder.record.machine;
        Some(match holder.record.maintenance {
            Some(record) if record.is_idle => {
                format!("is paused: its program has ended on {machine}")
            }
            Some(_) => "is paused: a failure neither restarts nor moves it".to_owned(),
            None => format!(
                "is paused: {machine} has an earlier mqraft, and supervises it all the same"
            ),
        })
    }

    /// The problem of a program that has no fault, and has yet to show that it works.
    fn unsettled(&self, status: &ServiceStatus) -> Option<String> {
        let CandidateRecord {
            machine,
            why,
            obstacle,
            ..
        } = &self.queue.first()?.record;
        if let (ServiceState::Starting, Some(why)) = (status.state, obstacle) {
            return Some(format!("is starting on {machine}: {why}"));
        }
        match (status.state, why) {
            (ServiceState::Stopped, _) => None,
            (state @ (ServiceState::Starting | ServiceState::Stopping), _) => {
                Some(format!("is {state} on {machine}"))
            }
            (_, Some(why)) => Some(format!(
                "has only just recovered from a failure on {machine}: {why}"
            )),
            (_, None) => None,
        }
    }

    fn differences(&self, holder: &CandidateRecord) -> impl Iterator<Item = String> {
        self.candidates.values().filter_map(|other| {
            let keys = holder.definition.as_ref()?.differences(other.definition.as_ref()?);
            (!keys.is_empty()).then(|| format!(
                "differs between {} and {} in `{}`: make them the same, or name the key in `may-differ`",
                holder.machine, other.machine, keys.join("`, `")
            ))
        })
    }

    /// The problem of a service that may have been renamed to `name`: a machine that no longer offers this one holds
    /// `other`, which has the same program.
    pub(super) fn twin(&self, name: &str, other: &ServiceView) -> Option<String> {
        let (ours, theirs) = (&self.queue.first()?.record, &other.queue.first()?.record);
        let machine = &theirs.machine;
        let is_twin = self.machines.contains_key(machine)
            && !other.machines.contains_key(&ours.machine)
            && self.offline().contains(&machine.as_str())
            && ours
                .definition
                .as_ref()?
                .has_same_program(theirs.definition.as_ref()?);
        is_twin.then(|| format!("may run twice, since {machine} has replaced it with {name:?}: give it one name on all machines"))
    }
}
