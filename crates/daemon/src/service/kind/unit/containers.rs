//! The containers of a unit. The engine runs them outside the unit's control group, so systemd neither sees nor ends them.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use host::procfs;
use rustix::process::{Pid, Signal};
use tokio::time::sleep;

use crate::service::kind::cgroup;
use crate::service::kind::record::RunRecord;
use crate::service::kind::selector::{self, Inspected, Selector};
use crate::service::kind::tool::{ask, call};

/// A container that runs, is paused, or is about to be restarted.
pub(super) struct Running {
    pub(super) engine: String,
    pub(super) container: Inspected,
}

impl Running {
    pub(super) fn restart_warning(&self) -> Option<String> {
        let (engine, name, policy) = (
            &self.engine,
            self.container.name(),
            self.container.restart_policy()?,
        );
        Some(format!(
            "container {name} has the restart policy {policy:?}, so after a power cut {engine} may start it while another machine runs it: give it the policy \"no\""
        ))
    }
}

/// Asks the engines for the containers of a run.
pub(super) async fn running(record: &RunRecord) -> Result<Vec<Running>, String> {
    let mut found = Vec::new();
    for engine in BTreeSet::from_iter(record.selectors.iter().map(|it| &it.engine)) {
        let is_ours = |container: &Inspected| {
            record.containers.contains(&container.id)
                || record.selectors.iter().any(|it| {
                    it.engine == *engine
                        && it.target.matches(container)
                        && (it.target.has_name() || !record.foreign.contains(&container.id))
                })
        };
        let ours = inspect_all(engine).await?.into_iter().filter(is_ours);
        found.extend(ours.map(|container| Running {
            engine: engine.clone(),
            container,
        }));
    }
    Ok(found)
}

/// The containers that these selectors match; none if the engine does not answer.
pub(super) async fn selected(selectors: impl IntoIterator<Item = Selector>) -> Vec<Running> {
    let record = RunRecord {
        selectors: selectors.into_iter().collect(),
        ..RunRecord::default()
    };
    running(&record).await.unwrap_or_default()
}

async fn inspect_all(engine: &str) -> Result<Vec<Inspected>, String> {
    let mut earlier = String::new();
    loop {
        let ids = ask(engine, &["ps", "--quiet"]).await?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let arguments = Vec::from_iter(["container", "inspect"].into_iter().chain(ids.lines()));
        match ask(engine, &arguments).await {
            Ok(text) => {
                return serde_json::from_str(&text)
                    .map_err(|error| format!("cannot read the answer of {engine}: {error}"));
            }
            Err(why) if ids == earlier => return Err(why),
            // One may have been removed in between.
            Err(_) => earlier = ids,
        }
    }
}

/// Stops containers, each in its own time unless `options` set one. An engine restarts none that it was told to stop.
pub(crate) async fn stop(containers: &[Running], options: &[&str]) {
    for group in containers.chunk_by(|a, b| a.engine == b.engine) {
        let ids = Vec::from_iter(group.iter().map(|it| it.container.id.as_str()));
        // One that has gone meanwhile is an error to the engine. The caller looks at what is left.
        let _ = call(&group[0].engine, &[&["stop"], options, &ids].concat()).await;
    }
}

/// Ends the work of the containers at once, and lasts until the engine has confirmed their end or `patience` is over.
///
/// They are frozen and not killed at first, since a restart policy would undo a kill of which the engine was not told.
pub(super) async fn kill(record: &mut RunRecord, patience: Duration) {
    cgroup::signal(&record.containers, Signal::STOP);
    let by_engine = async {
        let found = running(record).await.unwrap_or_default();
        record
            .containers
            .extend(found.iter().map(|it| it.container.id.clone()));
        stop(&found, &["-t", "0"]).await;
    };
    tokio::select! {
        () = by_engine => {}
        () = sleep(patience) => {}
    }
    cgroup::signal(&record.containers, Signal::KILL);
}

/// Succeeds if no container of the run is left. Where the engine does not answer, the kernel has to show that.
pub(super) async fn confirm_gone(record: &RunRecord) -> Result<(), String> {
    match running(record).await.as_deref() {
        Ok([left, ..]) => Err(format!("container {} still runs", left.container.name())),
        Err(why) if record.containers.is_empty() && cgroup::has_containers() => Err(why.clone()),
        _ => match cgroup::processes(&record.containers).first() {
            Some(left) => Err(format!("process {} of a container still runs", left.pid)),
            None => Ok(()),
        },
    }
}

/// Finds the clients of an engine among the processes of units, whatever script has started them.
#[derive(Default)]
pub(super) struct ClientScanner {
    /// Processes of other units, which need no second look.
    foreign: HashSet<Pid>,
}

impl ClientScanner {
    pub(super) fn scan(&mut self, units: &[String]) -> Vec<Selector> {
        let known = std::mem::take(&mut self.foreign);
        let mut selectors = Vec::new();
        for pid in procfs::pids().unwrap_or_default() {
            let groups = match known.contains(&pid) {
                true => String::new(),
                false => procfs::cgroups(pid),
            };
            if units.iter().any(|unit| cgroup::is_in_group(&groups, unit)) {
                selectors.extend(of_process(pid).unwrap_or_default());
            } else if !groups.contains("/init.scope") {
                // A child of systemd is there until it has been moved to its unit.
                self.foreign.insert(pid);
            }
        }
        selectors
    }
}

fn of_process(pid: Pid) -> Option<Vec<Selector>> {
    let words = procfs::command_line(pid)?;
    let words = Vec::from_iter(words.iter().map(|word| word.to_str().unwrap_or_default()));
    // A script may stop a container that is in its way, which does not make that its own.
    if words.iter().any(|word| ["stop", "down"].contains(word)) {
        return None;
    }
    let variables = procfs::environment(pid)
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.into_string().ok()?)))
        .collect();
    Some(selector::of_command(
        &words,
        &procfs::working_dir(pid)?,
        &variables,
    ))
}
