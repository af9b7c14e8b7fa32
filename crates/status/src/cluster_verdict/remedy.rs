//! The problems of a service, each with its remedy.

use replica::Problem;

use super::{ClusterFacts, Finding};
use crate::fault::ServiceProblem;
use crate::files::FilesBehind;
use crate::service::{ServiceState, ServiceStatus, Standby, StandbyState};

impl ServiceStatus {
    /// Returns the service's problems with their remedies. `now_ms` is the Unix time in
    /// milliseconds.
    pub fn explained_problems(&self, now_ms: u64) -> Vec<Problem> {
        let findings = self.findings(&ClusterFacts::default(), now_ms).into_iter();
        findings.map(|finding| finding.problem).collect()
    }

    /// Returns advice for an operator on the service's current state.
    pub fn remedy(&self, now_ms: u64) -> String {
        state_remedy(self, now_ms)
    }

    pub(super) fn findings(&self, facts: &ClusterFacts, now_ms: u64) -> Vec<Finding> {
        // The service's records cannot tell these machines from one that is off.
        let standby = |it: &Standby| match it.state {
            StandbyState::Offline if facts.node(&it.machine).is_some() => {
                format!("{} does not offer it", it.machine)
            }
            StandbyState::Offline if facts.other_key.contains(&it.machine) => {
                format!("{} has another cluster key", it.machine)
            }
            _ => it.in_words(),
        };
        let finding = |problem: &ServiceProblem| {
            let remedy = match problem {
                ServiceProblem::Fault => Some(self.remedy(now_ms)),
                ServiceProblem::Paused { .. } => Some(format!(
                    "after the maintenance, run `mqraft service resume {}`",
                    for_shell(&self.name)
                )),
                ServiceProblem::FilesNotCopied { .. } => files_remedy(self, now_ms),
                ServiceProblem::NoReadyStandby => standby_remedy(self, facts),
                ServiceProblem::Other(_) => None,
            };
            // The remedy is a sentence of its own, since the cause has a colon already.
            let mut remedy = remedy.unwrap_or_default();
            if let Some(first) = remedy.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            let description = problem.describe(self, &standby);
            Finding {
                headline: format!("service {:?} {}", self.name, description.clause),
                problem: Problem::new(format!("service {:?} {description}", self.name), remedy),
            }
        };
        self.typed_problems.iter().map(finding).collect()
    }
}

impl FilesBehind {
    /// Describes the files with which another machine would start. `now_ms` is the Unix time in
    /// milliseconds.
    pub fn copy_in_words(&self, now_ms: u64) -> String {
        match self.copied_ms {
            Some(copied_ms) => format!("on the copy from {}", ago(copied_ms, now_ms)),
            None => "without a copy".to_owned(),
        }
    }
}

/// The remedy for a working service without a ready standby. An unfit standby names its own.
fn standby_remedy(service: &ServiceStatus, facts: &ClusterFacts) -> Option<String> {
    let has_ready = service
        .standbys
        .iter()
        .any(|it| it.state == StandbyState::Ready);
    let next = service
        .standbys
        .first()
        .filter(|_| service.state.works() && !has_ready)?;
    let (name, machine) = (for_shell(&service.name), for_shell(&next.machine));
    let is_online = facts.nodes.iter().any(|it| it.status.node == next.machine);
    match next.state {
        StandbyState::Failed => Some(format!(
            "once {machine} is repaired, run `mqraft service start {name}`"
        )),
        StandbyState::Drained => Some(format!("run `mqraft service undrain {machine}`")),
        StandbyState::Offline if facts.other_key.contains(&next.machine) => {
            Some(format!("give {machine} this cluster's key file"))
        }
        StandbyState::Offline if is_online => Some(format!(
            "add it on {machine} with `mqraft service add`, or run `mqraft service remove {name} --machine {machine}`"
        )),
        StandbyState::Offline => Some(format!(
            "start it on {machine}, or if that is gone for good run `mqraft service remove {name} --machine {machine}`"
        )),
        StandbyState::Ready | StandbyState::Unfit => None,
    }
}

/// The consequence of a copy that is behind, and the remedy.
fn files_remedy(service: &ServiceStatus, now_ms: u64) -> Option<String> {
    let behind = service.files_behind.as_ref()?;
    let (machine, old, name) = (
        &behind.machine,
        behind.copy_in_words(now_ms),
        for_shell(&service.name),
    );
    let verb = if service.machine.as_ref() == Some(machine) {
        "stays on"
    } else {
        "waits for"
    };
    Some(match behind.accepted {
        true => format!("an operator has accepted that another machine starts {old}"),
        false => format!(
            "it {verb} {machine}, which has the newest files; `mqraft service accept-copy {name}` lets it start {old}"
        ),
    })
}

fn state_remedy(service: &ServiceStatus, now_ms: u64) -> String {
    let name = for_shell(&service.name);
    let with_state = |state| {
        service
            .standbys
            .iter()
            .find(|standby| standby.state == state)
    };
    match service.state {
        ServiceState::Blocked => {
            format!("make sure that it has ended, then run `mqraft service start {name}`")
        }
        _ if service.files_behind.as_ref().is_some_and(|it| !it.accepted) => {
            files_remedy(service, now_ms).unwrap_or_default()
        }
        ServiceState::Down => match with_state(StandbyState::Drained) {
            Some(drained) => format!(
                "run `mqraft service undrain {}`",
                for_shell(&drained.machine)
            ),
            None if with_state(StandbyState::Ready).is_some() => {
                "wait for the ready machine to start it, or see that machine's log".to_owned()
            }
            None if with_state(StandbyState::Unfit).is_some() => {
                "give a machine what the service requires".to_owned()
            }
            None => format!(
                "start it on a machine, or if it is gone for good run `mqraft service remove {name}`"
            ),
        },
        _ => format!("see `mqraft service history {name}`, and the log of that machine"),
    }
}

/// An age in its two largest units. A time that is ahead of this machine's clock is now.
pub fn ago(then_ms: u64, now_ms: u64) -> String {
    let seconds = now_ms.saturating_sub(then_ms) / 1_000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3_600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s ago"),
        (0, 0, _) => format!("{minutes}m {}s ago", seconds % 60),
        (0, ..) => format!("{hours}h {}m ago", minutes % 60),
        _ => format!("{days}d {}h ago", hours % 24),
    }
}

/// Quotes a word for a shell, if it needs quotes.
pub fn for_shell(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_two_units_at_most() {
        let ages = [0, 59, 61, 3_725, 93_600].map(|seconds| ago(0, seconds * 1_000));
        assert_eq!(
            ages,
            ["0s ago", "59s ago", "1m 1s ago", "1h 2m ago", "1d 2h ago"]
        );
        assert_eq!(ago(5_000, 0), "0s ago");
    }
}
