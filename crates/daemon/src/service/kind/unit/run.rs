//! Starting a unit, recording what it stands for, and noticing its end.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use host::process::program::must_exist;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::time::sleep;

use super::Unit;
use super::containers::{self, ClientScanner};
use super::properties::{Properties, names, show, show_with_parts, started_together, systemctl};
use crate::service::args::kind::ENGINES;
use crate::service::kind::cgroup;
use crate::service::kind::record::{RUN_DIR, RunRecord};
use crate::service::kind::selector::Target;
use crate::service::kind::tool::log_line;

/// How often systemd is asked about a unit: whose main process tells of its end, that has none, that is changing.
const POLL_WITH_PROCESS: Duration = Duration::from_secs(10);
const POLL_WITHOUT_PROCESS: Duration = Duration::from_secs(1);
const POLL_IN_CHANGE: Duration = Duration::from_millis(100);

/// How often the unit's processes are searched for clients of an engine, during `EARLY` and later. A client lives
/// until its container has started.
const SCAN_EARLY: Duration = Duration::from_millis(20);
const SCAN_LATER: Duration = Duration::from_millis(200);
const EARLY: Duration = Duration::from_secs(30);

/// How often the engine is asked for the containers: after a change, and at least.
const LIST_IN_CHANGE: Duration = Duration::from_millis(250);
const LIST_AT_REST: Duration = Duration::from_secs(10);

/// Of a unit that keeps starting containers under new names, later ones are not recorded.
const MOST_SELECTORS: usize = 1024;

impl Unit {
    /// Starts the unit, and returns when it has ended. An error if it has failed.
    pub(crate) async fn run(&self, started: impl FnOnce()) -> Result<(), String> {
        RunRecord::remove(&self.name);
        let claim = self.lock_claim();
        let claim = claim.map_err(|error| format!("cannot write below {RUN_DIR}: {error}"))?;
        let _ = self.claim.set(claim);
        let units = show_with_parts(&self.name).await?;
        let mut record = self.record(&units);
        let unnamed = Vec::from_iter(
            units
                .iter()
                .flat_map(Properties::selectors)
                .filter(|it| !it.target.has_name()),
        );
        let lookalikes = containers::selected(unnamed.clone()).await;
        record.foreign = lookalikes.into_iter().map(|it| it.container.id).collect();
        record.selectors.extend(unnamed);
        record.write(&self.name)?;
        let run = Run {
            name: &self.name,
            record: RefCell::new(record),
        };
        tokio::select! {
            ended = run.start_and_watch(started) => ended,
            never = run.follow_clients() => match never {},
            never = run.follow_containers() => match never {},
        }
    }
}

struct Run<'a> {
    name: &'a str,
    record: RefCell<RunRecord>,
}

impl Run<'_> {
    async fn start_and_watch(&self, started: impl FnOnce()) -> Result<(), String> {
        let name = self.name;
        systemctl(&["start", name]).await?;
        let all = self.record.borrow().units.clone();
        let mut units = show(&all).await?;
        // systemd forgets a unit that is inactive, so a condition that fails shows in no other way.
        if units[0].has_ended() && units[0].get("Result") == "success" {
            return Err(format!(
                "{name} did not stay active: see `systemctl status {name}`; Type=oneshot needs RemainAfterExit=yes"
            ));
        }
        self.list_containers().await;
        self.forget_jobs(&units[0]).await?;
        self.record_opaque(&units);
        // A unit without a process of its own works only through its parts and containers.
        let is_umbrella = units[0].get("SubState") == "exited";
        let is_watched = |unit: &&Properties| {
            let was_skipped = unit.has_ended() && unit.get("Result") == "success";
            unit.name() == name || is_umbrella && unit.get("Type") != "oneshot" && !was_skipped
        };
        let watched = names(started_together(&units).into_iter().filter(is_watched));
        units.retain(|unit| watched.iter().any(|name| name == unit.name()));
        if !units.iter().any(Properties::has_ended) {
            started();
        }
        loop {
            // After a crash, what is left of the unit does not get its whole stop time.
            if units[0].is_stopping() && !units[0].has_job() {
                result_of(&units[0])?;
            }
            if let Some(ended) = units.iter().find(|unit| unit.has_ended()) {
                return result_of(ended);
            }
            if units.iter().all(|unit| unit.get("SubState") == "exited")
                && self.has_lost_containers().await
            {
                return Err(format!(
                    "no container of {name} runs any more: see their logs"
                ));
            }
            changed(&units[0]).await;
            units = show(&watched).await?;
        }
    }

    /// Forgets the containers that only did a job during the start. Fails if the unit was to leave one running.
    async fn forget_jobs(&self, unit: &Properties) -> Result<(), String> {
        let record = self.record.borrow().clone();
        if unit.get("SubState") != "exited"
            || self.stands_for_containers()
            || !containers::running(&record)
                .await
                .is_ok_and(|it| it.is_empty())
        {
            return Ok(());
        }
        if unit.detaches_container() {
            return Err(format!(
                "no container of {} runs: see their logs",
                self.name
            ));
        }
        self.update(|record| record.containers.clear());
        Ok(())
    }

    fn record_opaque(&self, units: &[Properties]) {
        let is_opaque = |unit: &&Properties| {
            unit.get("SubState") == "exited"
                && unit.has_stop_command()
                && cgroup::processes(&names([*unit])).is_empty()
        };
        if !self.stands_for_containers() {
            self.update(|record| record.opaque = names(units.iter().filter(is_opaque)));
        }
    }

    /// A container that only did a job during the start does not count.
    fn stands_for_containers(&self) -> bool {
        !cgroup::processes(&self.record.borrow().containers).is_empty()
    }

    async fn has_lost_containers(&self) -> bool {
        let record = self.record.borrow().clone();
        let has_project = record
            .selectors
            .iter()
            .any(|it| matches!(it.target, Target::Project { .. }));
        !record.containers.is_empty()
            && (has_project || record.opaque.is_empty())
            && cgroup::processes(record.containers.iter().chain(&record.units)).is_empty()
            && self.list_containers().await == 0
    }

    async fn follow_clients(&self) -> ! {
        if ENGINES
            .iter()
            .all(|engine| must_exist(&[engine.into()]).is_err())
        {
            std::future::pending().await
        }
        let (begun, mut scanner) = (Instant::now(), ClientScanner::default());
        loop {
            self.update(|record| {
                let room = MOST_SELECTORS.saturating_sub(record.selectors.len());
                for selector in scanner.scan(&record.units).into_iter().take(room) {
                    // Podman's monitor names the id, also of another user's container, which root's engine does not list.
                    if let Target::Named(id) = &selector.target
                        && cgroup::is_container_id(id)
                    {
                        record.containers.insert(id.clone());
                    }
                    record.selectors.insert(selector);
                }
            });
            sleep(if begun.elapsed() < EARLY {
                SCAN_EARLY
            } else {
                SCAN_LATER
            })
            .await;
        }
    }

    /// Keeps the ids current, by which containers are ended without their engine.
    async fn follow_containers(&self) -> ! {
        let mut pause = LIST_IN_CHANGE;
        loop {
            let before = self.record.borrow().clone();
            sleep(pause).await;
            self.list_containers().await;
            pause = match *self.record.borrow() == before {
                true => LIST_AT_REST.min(2 * pause),
                false => LIST_IN_CHANGE,
            };
        }
    }

    /// Returns how many containers the engine has confirmed.
    async fn list_containers(&self) -> usize {
        let record = self.record.borrow().clone();
        let found = containers::running(&record).await.unwrap_or_default();
        let ids = BTreeSet::from_iter(found.iter().map(|it| it.container.id.clone()));
        self.update(|record| {
            let new = found
                .iter()
                .filter(|it| !record.containers.contains(&it.container.id));
            new.filter_map(|it| it.restart_warning())
                .for_each(|warning| log_line(&warning));
            record.containers.retain(|id| {
                ids.is_empty() || ids.contains(id) || !cgroup::processes([id]).is_empty()
            });
            record.containers.extend(ids);
        });
        found.len()
    }

    fn update(&self, change: impl FnOnce(&mut RunRecord)) {
        let mut record = self.record.borrow_mut();
        let before = record.clone();
        change(&mut record);
        if *record != before
            && let Err(why) = record.write(self.name)
        {
            log_line(&why);
        }
    }
}

fn result_of(ended: &Properties) -> Result<(), String> {
    let (name, status) = (ended.name(), ended.get("ExecMainStatus"));
    match ended.get("Result") {
        "success" => Ok(()),
        result => Err(format!(
            "{name} has failed ({result}, status {status}): see `journalctl -u {name}`"
        )),
    }
}

/// Waits until the state of a unit may have changed.
async fn changed(shown: &Properties) {
    if shown.get("ActiveState") != "active" {
        return sleep(POLL_IN_CHANGE).await;
    }
    let Some(main) = shown.get("MainPID").parse().ok().and_then(Pid::from_raw) else {
        return sleep(POLL_WITHOUT_PROCESS).await;
    };
    let Ok(process) = pidfd_open(main, PidfdFlags::empty()) else {
        return sleep(POLL_WITHOUT_PROCESS).await;
    };
    let limit = Timespec::try_from(POLL_WITH_PROCESS).ok();
    let wait = move || poll(&mut [PollFd::new(&process, PollFlags::IN)], limit.as_ref());
    let _ = tokio::task::spawn_blocking(wait).await;
}
