//! Services as `mqraft status` and `mqraft service list` print them.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use raft_over_mqtt::service::{ServiceStatus, Standby, StandbyState};
pub(crate) use service::ago;

use crate::output::{self, printable};

/// A row for each service, and below it why it last moved and what is wrong with its standbys. `other_key` names the
/// machines that are online with another cluster key.
pub(crate) fn table(
    services: &[ServiceStatus],
    drained: &BTreeSet<String>,
    other_key: &BTreeSet<String>,
) -> String {
    let now_ms = now_ms();
    let head = ["service", "state", "machine", "since", "standbys"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(
        services
            .iter()
            .map(|service| row(service, other_key, now_ms)),
    );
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

fn row(service: &ServiceStatus, other_key: &BTreeSet<String>, now_ms: u64) -> Vec<String> {
    let standby = |standby: &Standby| match standby.state {
        StandbyState::Ready => standby.machine.clone(),
        StandbyState::Offline if other_key.contains(&standby.machine) => {
            format!("{} (other key)", standby.machine)
        }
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
