//! Ending a unit, in order or at once, and the evidence that it has ended.
//!
//! The success of `systemctl stop` is none: it does not wait for parts, knows no containers, and ignores a stop command
//! that fails.

use std::time::{Duration, Instant};

use host::process::{conmon, descendants};
use rustix::process::{Pid, Signal};
use tokio::time::{sleep, timeout};

use super::properties::{Properties, names, on_units, show, show_with_parts};
use super::{Unit, containers};
use crate::service::kind::cgroup;
use crate::service::kind::record::RunRecord;
use crate::service::kind::stopping::{ENGINE_TIME, StopFault};
use crate::service::kind::tool::log_line;

/// The pauses between two looks at a stop, which grow with the time that it takes.
const POLL_STOP: Duration = Duration::from_millis(250);
const POLL_KILL: Duration = Duration::from_millis(20);

/// How long killed processes and containers may take to go.
const KILL_LIMIT: Duration = Duration::from_secs(10);

impl Unit {
    /// Stops the unit and its parts by their own rules, then the containers that they have left.
    ///
    /// `is_requested` is false after an end by itself: then a stop command often fails because nothing is left to stop.
    pub(crate) async fn stop(&self, is_requested: bool) -> Result<(), String> {
        let units = show_with_parts(&self.name).await?;
        let mut record = self.record(&units);
        let active = names(units.iter().filter(|unit| !unit.has_ended()));
        let stopped = stop_in_order(&active).await?;
        record.failed_stop = stopped
            .iter()
            .find_map(Properties::failed_stop)
            .filter(|_| is_requested);
        record.write(&self.name)?;
        let left = containers::running(&record).await;
        for it in left.iter().flatten() {
            log_line(&format!(
                "{} has left container {} running: stopping it",
                self.name,
                it.container.name()
            ));
        }
        containers::stop(left.as_deref().unwrap_or_default(), &[]).await;
        record.is_stopped = left.is_ok_and(|left| left.is_empty())
            && cgroup::processes(record.units.iter().chain(&record.containers)).is_empty();
        if let Some(claim) = self.claim.get().filter(|_| record.is_stopped) {
            // An empty file tells the guard that it has nothing to do.
            let _ = claim.set_len(0);
        }
        record.write(&self.name)
    }

    /// Ends at once whatever is left. Stop commands may go on for `patience`, and for `limit` where nothing else can
    /// end a unit's work.
    pub(crate) async fn kill(&self, patience: Duration, limit: Duration) -> Result<(), StopFault> {
        let mut record = RunRecord::read(&self.name);
        if !record.is_stopped {
            record = self.record(&show_with_parts(&self.name).await?);
            let limit = if record.opaque.is_empty() {
                limit.min(KILL_LIMIT)
            } else {
                limit
            };
            let mut left = format!("{} has not ended within {limit:?}", self.name);
            let killed = timeout(limit, kill_all(&mut record, patience, &mut left)).await;
            // An engine that hangs may have used up the time, and then the kernel's word counts.
            let is_gone = || {
                record.opaque.is_empty()
                    && !record.containers.is_empty()
                    && cgroup::processes(record.units.iter().chain(&record.containers)).is_empty()
            };
            killed.unwrap_or_else(|_| is_gone().ok_or(left))?;
        }
        if let Some(why) = show(&record.opaque)
            .await?
            .iter()
            .find_map(Properties::failed_stop)
        {
            return Err(StopFault::Unconfirmed(why));
        }
        // A guard that is still at work would end the next run.
        if cgroup::own_unit() != Some(self.guard()) {
            on_units(&["stop", "--job-mode=ignore-dependencies"], &[self.guard()]).await?;
        }
        record
            .failed_stop
            .map_or(Ok(()), |why| Err(StopFault::Command(why)))
    }
}

/// Returns the units once all have ended.
async fn stop_in_order(all: &[String]) -> Result<Vec<Properties>, String> {
    let begun = Instant::now();
    // The jobs outlast a client that is dropped.
    let _ = timeout(POLL_STOP, on_units(&["stop"], all)).await;
    let mut units = show(all).await?;
    let mut to_stop = names(units.iter().filter(|unit| !unit.has_ended()));
    while !units.iter().all(Properties::has_ended) {
        let _ = on_units(&["stop", "--no-block"], &to_stop).await;
        break_deadlock(&units).await?;
        sleep((begun.elapsed() / 10).clamp(POLL_KILL, 4 * POLL_STOP)).await;
        units = show(all).await?;
        // Not the others: a unit that has just ended would get a new job, which may be held back again.
        to_stop = names(
            units
                .iter()
                .filter(|unit| !unit.has_ended() && !unit.has_job()),
        );
    }
    Ok(units)
}

/// If mqraft's own unit is ordered after a unit, directly or not, systemd holds back the stop of that unit until mqraft
/// has ended, which waits for it. Then those whose turn it is are stopped regardless of the order.
async fn break_deadlock(units: &[Properties]) -> Result<(), String> {
    let Some(own) =
        cgroup::supervising_unit().filter(|_| !units.iter().any(Properties::is_stopping))
    else {
        return Ok(());
    };
    if !show(&[&own]).await?[0].is_stopping() {
        return Ok(());
    }
    let waiting = names(units.iter().filter(|unit| !unit.has_ended()));
    for unit in units.iter().filter(|unit| !unit.has_ended()) {
        let mut earlier = unit.units(&["Before"]);
        earlier.retain(|other| *other != own);
        if !earlier.iter().any(|other| waiting.contains(other))
            && !show(&earlier).await?.iter().any(Properties::is_stopping)
        {
            stop_out_of_order(&names([unit])).await;
        }
    }
    Ok(())
}

/// Callers go by the state of the units, and try again.
async fn stop_out_of_order(names: &[String]) {
    let _ = on_units(
        &["stop", "--no-block", "--job-mode=ignore-dependencies"],
        names,
    )
    .await;
}

/// Returns when nothing is left. Until then `left` names the container that is.
async fn kill_all(
    record: &mut RunRecord,
    patience: Duration,
    left: &mut String,
) -> Result<(), String> {
    let units = record.clone();
    let (killed, ()) = tokio::join!(
        kill_units(&units, patience),
        containers::kill(record, patience)
    );
    killed?;
    // Only now is no client left that could start another.
    while let Err(why) = containers::confirm_gone(record).await {
        *left = why;
        containers::kill(record, ENGINE_TIME).await;
        sleep(POLL_KILL).await;
    }
    Ok(())
}

async fn kill_units(record: &RunRecord, patience: Duration) -> Result<(), String> {
    let begun = Instant::now();
    let _ = on_units(&["stop", "--no-block"], &record.units).await;
    loop {
        // Listed first, so that a stop command that begins in between is not taken for the unit's work.
        let processes = cgroup::processes(&record.units);
        let mut units = show(&record.units).await?;
        units.retain(|unit| !unit.has_ended());
        if units.is_empty() && processes.is_empty() {
            return Ok(());
        }
        let is_early = begun.elapsed() < patience;
        let (spared, overdue): (Vec<_>, Vec<_>) = units
            .iter()
            .partition(|unit| is_early || record.opaque.iter().any(|name| name == unit.name()));
        let sessions = Vec::from_iter(spared.into_iter().filter_map(session_of_stop_command));
        for process in processes {
            let is_spared = process.session.is_some_and(|it| sessions.contains(&it))
                || is_early && conmon::is_monitor(process.pid);
            if !is_spared {
                descendants::signal(process, Signal::KILL);
            }
        }
        // Fails for a unit without processes.
        let _ = on_units(&["kill", "--signal", "KILL"], &names(overdue)).await;
        stop_out_of_order(&names(units.iter().filter(|unit| !unit.is_stopping()))).await;
        sleep((begun.elapsed() / 10).clamp(POLL_KILL, POLL_STOP)).await;
    }
}

/// systemd gives each command a session of its own.
fn session_of_stop_command(unit: &Properties) -> Option<Pid> {
    let pid = Pid::from_raw(unit.get("ControlPID").parse().ok()?);
    pid.filter(|_| matches!(unit.get("SubState"), "stop" | "stop-post"))
}
