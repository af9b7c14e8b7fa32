//! Services as `mqraft status` and `mqraft service list` print them: the table, and each fault with its remedy.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use raft_over_mqtt::{FilesBehind, ServiceState, ServiceStatus, Standby, StandbyState};

use crate::commands::init::paths::for_shell;
use crate::output::{self, printable};

/// A row for each service, and below it why it last moved and what is wrong with its standbys.
pub(crate) fn table(services: &[ServiceStatus], drained: &BTreeSet<String>) -> String {
    let now_ms = now_ms();
    let head = ["service", "state", "machine", "since", "standbys"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(services.iter().map(|service| row(service, now_ms)));
    let table = output::table(&rows);
    let mut rows = table.lines().map(str::to_owned);
    let mut lines: Vec<String> = rows.next().into_iter().collect();
    for (row, service) in rows.zip(services) {
        lines.push(row);
        let notes = notes(service, now_ms).into_iter();
        lines.extend(notes.map(|note| format!("  {}", printable(&note))));
    }
    if !drained.is_empty() {
        let machines: Vec<String> = drained.iter().map(|machine| printable(machine)).collect();
        lines.push(format!("drained: {}", machines.join(", ")));
    }
    lines.join("\n")
}

fn row(service: &ServiceStatus, now_ms: u64) -> Vec<String> {
    let standby = |standby: &Standby| match standby.state {
        StandbyState::Ready => standby.machine.clone(),
        state => format!("{} ({state})", standby.machine),
    };
    let standbys: Vec<String> = service.standbys.iter().map(standby).collect();
    let since = match (service.since_ms, &service.machine) {
        (Some(since_ms), _) => ago(since_ms, now_ms),
        (None, Some(_)) => "unknown".to_owned(),
        (None, None) => "-".to_owned(),
    };
    let cells = [
        &service.name,
        &match service.is_paused {
            true => format!("{} (paused)", service.state),
            false => service.state.to_string(),
        },
        service.machine.as_deref().unwrap_or("-"),
        &since,
        &match standbys.is_empty() {
            true => "none".to_owned(),
            false => standbys.join(", "),
        },
    ];
    cells.map(printable).to_vec()
}

fn notes(service: &ServiceStatus, now_ms: u64) -> Vec<String> {
    let last_move = service.last_move.iter().map(|last| {
        let verb = if last.from == last.to {
            "started again on"
        } else {
            "moved to"
        };
        format!(
            "{verb} {} {}: {}",
            last.to,
            ago(last.at_ms, now_ms),
            last.text
        )
    });
    let target = service.target.iter();
    let target = target.map(|target| format!("prefers {target}, by an operator's move"));
    let standbys = service
        .standbys
        .iter()
        .filter(|standby| standby.why.is_some());
    let warnings = service
        .files_warnings
        .iter()
        .map(|text| format!("warning: {text}"));
    let set_aside = service.files_set_aside.iter().map(|it| format!("{} has set aside files that the copy lacked, in {} (folders: {}): take what you need, and delete them", it.machine, it.path, it.count));
    let drill = service.drill.iter().map(|it| {
        format!(
            "the drill that began {} {}",
            ago(it.since_ms, now_ms),
            it.text
        )
    });
    let job = service.is_job.then(|| {
        "ends with exit code 0 and is repeated: only a check can show that it does its work"
            .to_owned()
    });
    last_move
        .chain(last_runs(service, now_ms))
        .chain(drill)
        .chain(job)
        .chain(target)
        .chain(warnings)
        .chain(set_aside)
        .chain(standbys.map(Standby::in_words))
        .collect()
}

/// When each standby last ran the service. Only a holder that keeps the history can tell.
fn last_runs(service: &ServiceStatus, now_ms: u64) -> Option<String> {
    let last_run = |standby: &Standby| match standby.last_ran_ms {
        Some(ran_ms) => format!("{} last ran it {}", standby.machine, ago(ran_ms, now_ms)),
        None => format!("{} has not yet been seen running it", standby.machine),
    };
    let runs: Vec<String> = service.standbys.iter().map(last_run).collect();
    (service.history_revision > 0 && !runs.is_empty()).then(|| runs.join(", "))
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// An age in its two largest units. A time that is ahead of this machine's clock is now.
pub(crate) fn ago(then_ms: u64, now_ms: u64) -> String {
    let seconds = now_ms.saturating_sub(then_ms) / 1_000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3_600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s ago"),
        (0, 0, _) => format!("{minutes}m {}s ago", seconds % 60),
        (0, ..) => format!("{hours}h {}m ago", minutes % 60),
        _ => format!("{days}d {}h ago", hours % 24),
    }
}

/// The problems of a service with their remedy, as one line.
pub(crate) fn problem(service: &ServiceStatus) -> Option<String> {
    let remedy = match service.state.is_fault() {
        _ if service.is_paused && service.machine.is_some() => Some(format!(
            "after the maintenance, run `mqraft service resume {}`",
            for_shell(&service.name)
        )),
        true => Some(remedy(service)),
        false => files_remedy(service).or_else(|| standby_remedy(service)),
    };
    let remedy = remedy.map(|it| format!(" ({it})")).unwrap_or_default();
    let (name, problems) = (&service.name, service.problems.join("; it "));
    (!service.is_ok()).then(|| printable(&format!("service {name:?} {problems}{remedy}")))
}

/// The remedy for a working service without a ready standby. An unfit standby names its own.
fn standby_remedy(service: &ServiceStatus) -> Option<String> {
    let has_ready = service
        .standbys
        .iter()
        .any(|it| it.state == StandbyState::Ready);
    let next = service
        .standbys
        .first()
        .filter(|_| service.state.works() && !has_ready)?;
    let (name, machine) = (for_shell(&service.name), for_shell(&next.machine));
    match next.state {
        StandbyState::Failed => Some(format!(
            "once {machine} is repaired, run `mqraft service start {name}`"
        )),
        StandbyState::Drained => Some(format!("run `mqraft service undrain {machine}`")),
        StandbyState::Offline => Some(format!(
            "start it on {machine}, or if that is gone for good run `mqraft service remove {name} --machine {machine}`"
        )),
        StandbyState::Ready | StandbyState::Unfit => None,
    }
}

/// The files with which another machine would start, as a phrase.
pub(crate) fn old_files(behind: &FilesBehind) -> String {
    match behind.copied_ms {
        Some(copied_ms) => format!("on the copy from {}", ago(copied_ms, now_ms())),
        None => "without a copy".to_owned(),
    }
}

/// The consequence of a copy that is behind, and the remedy.
fn files_remedy(service: &ServiceStatus) -> Option<String> {
    let behind = service.files_behind.as_ref()?;
    let (machine, old, name) = (&behind.machine, old_files(behind), for_shell(&service.name));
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

/// What an operator can do about the state of a service.
pub(crate) fn remedy(service: &ServiceStatus) -> String {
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
            files_remedy(service).unwrap_or_default()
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
        _ => "see the log of that machine".to_owned(),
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
