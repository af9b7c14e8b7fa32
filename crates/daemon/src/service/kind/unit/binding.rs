//! Binding a unit, so that it runs only while a process of ours lives.
//!
//! ```text
//!  mqraft __start ── holds a lock on a file ◀── waits for it ── guard unit ◀── BindsTo= ── the user's unit
//! ```
//!
//! The kernel frees the lock when its holder dies, however it dies. Then the guard ends, and systemd stops the unit
//! by itself. If that takes too long, the guard's last command kills the unit, its parts and its containers.
//! While nobody holds the lock the guard does not start, and so neither does the unit.
//! The guard and the unit's drop-in are files below `/run`, written once at the start of `mqraft run`, so that a
//! failover does not wait for a reload of systemd. The locked file has the unit's variables.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use host::process::reexec::STOP;
use service::Timing;
use tokio::time::timeout;

use super::properties::{Properties, names, show, show_with_parts, started_together, systemctl};
use super::{AS_ROOT, RUNTIME_UNITS, Unit, containers};
use crate::service::kind::cgroup;
use crate::service::kind::record::{RUN_DIR, RunRecord, open_private, try_own};
use crate::service::kind::stopping::{
    LONGEST_STOP, StopFault, failover_for, patience, warn_of_slow_engine,
};

/// The time, beyond the unit's own, to stop containers that it has left: the engines' default, and their answers.
const LEFT_CONTAINERS: Duration = Duration::from_secs(15);

/// Sorts last, and so overrides the user's own drop-ins.
const DROP_IN: &str = "zz-mqraft.conf";

/// The variables that the unit gets.
const VARIABLES: [&str; 4] = [
    "MQRAFT_NAME",
    "MQRAFT_NODE",
    "MQRAFT_TERM",
    "MQRAFT_FENCING_TOKEN",
];

impl Unit {
    /// Stops the unit, and binds it and its parts to the guard. A `grace` replaces their own stop times.
    pub(crate) async fn take_over(
        self,
        timing: Timing,
        grace: Option<Duration>,
    ) -> Result<Control, String> {
        let name = &self.name;
        let cannot_write = |error| self.cannot_write(&error);
        let owner = self.own()?;
        let units = show_with_parts(name).await?;
        let bound = started_together(&units);
        for warning in bound.iter().flat_map(|unit| unit.other_starters()) {
            tracing::warn!("{warning}");
        }
        for unit in units.iter().filter(|unit| !unit.has_ended()) {
            tracing::warn!("{} runs without a claim: stopping it", unit.name());
        }
        // Also if it is inactive: after a boot, an engine may have restarted its containers.
        timeout(stop_time(&units), self.stop(false))
            .await
            .unwrap_or(Ok(()))?;
        write_public(&self.guard_file(), &self.guard_text(timing, &names(&units)))
            .map_err(cannot_write)?;
        for unit in &bound {
            let text = self.drop_in_text(unit.name(), grace, unit.get("KillMode"));
            write_public(&drop_in_file(unit.name()), &text).map_err(cannot_write)?;
        }
        systemctl(&["daemon-reload"]).await?;
        // Something may have started it in between. A stop that failed in an earlier run was reported then.
        RunRecord {
            is_stopped: false,
            opaque: Vec::new(),
            ..RunRecord::read(name)
        }
        .write(name)?;
        if let Err(StopFault::Unconfirmed(why)) = self.kill(patience(timing), LONGEST_STOP).await {
            return Err(format!(
                "--unit {name}: it may run without a claim, end it by hand: {why}"
            ));
        }
        // Read anew: the drop-in of an mqraft that was killed may have had another stop time.
        let units = show_with_parts(name).await?;
        started_together(&units)
            .into_iter()
            .for_each(|unit| log_stop_time(unit, timing));
        Ok(Control {
            stop_time: stop_time(&units),
            bound: names(bound),
            unit: self,
            _owner: owner,
        })
    }

    /// Keeps any other mqraft from taking the unit while the file is open.
    pub(crate) fn own(&self) -> Result<File, String> {
        let owner = try_own(&self.stem()).map_err(|error| self.cannot_write(&error))?;
        owner.ok_or_else(|| {
            format!(
                "--unit {}: another mqraft on this machine runs this unit: end one of them",
                self.name
            )
        })
    }

    fn cannot_write(&self, error: &io::Error) -> String {
        format!(
            "--unit {}: cannot write below /run: {error}; {AS_ROOT}",
            self.name
        )
    }

    /// Warnings of what else starts the unit or its parts.
    pub(crate) async fn other_starters(&self) -> Vec<String> {
        let units = show_with_parts(&self.name).await.unwrap_or_default();
        let bound = started_together(&units).into_iter();
        bound.flat_map(Properties::other_starters).collect()
    }

    /// The shell lines for the commands that the unit runs as root.
    pub(crate) async fn lines_of_root(&self) -> Vec<String> {
        let units = show(&[&self.name]).await.unwrap_or_default();
        units.iter().flat_map(Properties::lines_of_root).collect()
    }

    /// Stops containers of the unit while it has no claim. After a boot the engine may come up later than mqraft, and
    /// restart them.
    pub(crate) async fn stop_unclaimed_containers(&self) {
        let keep_from_starting = || {
            open_private(&self.lock_file("env"))
                .ok()
                .filter(|file| file.try_lock_shared().is_ok())
        };
        if keep_from_starting().is_none() {
            return;
        }
        if RunRecord::read(&self.name).selectors.is_empty() {
            return;
        }
        // Not those that a script has started once: an operator may have started them since.
        let units = show_with_parts(&self.name).await.unwrap_or_default();
        let found = containers::selected(Vec::from_iter(super::named_containers(&units))).await;
        let Some(_lock) = keep_from_starting() else {
            return;
        };
        for it in &found {
            tracing::warn!(
                "container {} runs without a claim: stopping it",
                it.container.name()
            );
        }
        containers::stop(&found, &["-t", "1"]).await;
    }

    /// Takes the lock for which the guard waits, and writes the variables.
    pub(super) fn lock_claim(&self) -> io::Result<File> {
        let mut file = open_private(&self.lock_file("env"))?;
        file.lock()?;
        file.set_len(0)?;
        for name in VARIABLES {
            let value = std::env::var(name).unwrap_or_default();
            writeln!(file, "{name}={}", quoted(&value))?;
        }
        Ok(file)
    }

    /// The unit's name without the characters that mean something in a unit file or in the name of another unit.
    fn stem(&self) -> String {
        let stem = self.name.trim_suffix(".service");
        stem.replace('@', "_at_").replace('\\', "_")
    }

    pub(super) fn guard(&self) -> String {
        format!("mqraft-claim-{}.service", self.stem())
    }

    fn lock_file(&self, extension: &str) -> PathBuf {
        Path::new(RUN_DIR).join(format!("{}.{extension}", self.stem()))
    }

    fn guard_file(&self) -> PathBuf {
        Path::new(RUNTIME_UNITS).join(self.guard())
    }

    /// The guard kills the unit by itself, since TimeoutStopSec= counts anew for each step of a stop, and only after
    /// the units that depend on it have stopped. Without `EXIT_CODE` the guard has refused to start.
    /// Its arguments are mqraft's program and the units; `systemctl kill` is for a program that has been removed.
    fn guard_text(&self, timing: Timing, units: &[String]) -> String {
        // Zero would mean no limit.
        let seconds = timing.urgent_grace.as_secs_f64().max(0.001);
        let patience = patience(timing).as_millis();
        let limit = LONGEST_STOP.as_secs();
        let program = std::env::current_exe().unwrap_or_default();
        let program = argument(program.to_string_lossy().trim_end_matches(" (deleted)"));
        let units = Vec::from_iter(units.iter().map(|unit| argument(unit))).join(" ");
        let (name, lock) = (&self.name, self.lock_file("env"));
        let lock = lock.display();
        format!(
            "# Written by `mqraft run --unit`, which removes it when it ends.\n\
             [Unit]\n\
             Description=mqraft's claim for {name}, which runs only where mqraft starts it\n\
             DefaultDependencies=no\n\
             StartLimitIntervalSec=0\n\
             CollectMode=inactive-or-failed\n\
             [Service]\n\
             UMask=0077\n\
             ExecStartPre=/bin/sh -c 'flock -n -s {lock} true; test $$? = 1'\n\
             ExecStart=/bin/sh -c 'exec flock -s 9 9<{lock}'\n\
             ExecStopPost=-/bin/sh -c '[ -z \"$$EXIT_CODE\" ] || [ -e {lock} -a ! -s {lock} ] || {{ timeout {seconds:.3} systemctl stop \"$$@\"; \
             \"$$0\" {STOP} --unit \"$$1\" --grace-s {limit} --patience-ms {patience} || systemctl kill --signal KILL \"$$@\"; }}' {program} {units}\n\
             TimeoutStopSec=infinity\n"
        )
    }

    fn drop_in_text(&self, unit: &str, grace: Option<Duration>, kill_mode: &str) -> String {
        // mqraft restarts the unit as a whole, and a part keeps its own rule.
        let (start_limit, restart) = match unit == self.name {
            true => (
                "StartLimitIntervalSec=0\n",
                "Restart=no\nRestartForceExitStatus=\n",
            ),
            false => ("", ""),
        };
        // Zero would mean no limit.
        let timeout = grace
            .map(|grace| format!("TimeoutStopSec={}ms\n", grace.as_millis().max(1)))
            .unwrap_or_default();
        let (guard, variables) = (self.guard(), self.lock_file("env"));
        // No process may be left.
        let kill_mode = match kill_mode {
            "control-group" => kill_mode,
            _ => "mixed",
        };
        format!(
            "# Written by `mqraft run --unit`, which removes it when it ends.\n\
             [Unit]\n\
             BindsTo={guard}\n\
             After={guard}\n\
             {start_limit}\
             [Service]\n\
             EnvironmentFile=-{}\n\
             {restart}{timeout}\
             KillMode={kill_mode}\n\
             SendSIGKILL=yes\n",
            variables.display(),
        )
    }
}

/// A unit that is bound to its guard.
pub(crate) struct Control {
    /// The longest that an orderly stop takes by the rules of the unit and its parts.
    pub(crate) stop_time: Duration,
    /// The units that have a drop-in.
    bound: Vec<String>,
    unit: Unit,
    /// Locked, so that no second mqraft takes the unit.
    _owner: File,
}

impl Control {
    /// Makes the unit an ordinary one again, unless it still runs.
    pub(crate) async fn give_back(self) -> Result<(), String> {
        let unit = &self.unit;
        if !show(&self.bound).await?.iter().all(Properties::has_ended) {
            return Err(format!(
                "{} has not ended yet, and stays bound to {}",
                unit.name,
                unit.guard()
            ));
        }
        RunRecord::remove(&unit.name);
        for file in self
            .bound
            .iter()
            .map(|name| drop_in_file(name))
            .chain([unit.guard_file()])
        {
            let removed = fs::remove_file(&file);
            removed.map_err(|error| format!("cannot remove {}: {error}", file.display()))?;
        }
        reload_when_harmless().await
    }
}

/// In a reload systemd forgets that mqraft has asked for more time to stop, and would end the other services. So while a
/// packaged unit stops, the reload is left to its last command.
async fn reload_when_harmless() -> Result<(), String> {
    for own in show(cgroup::supervising_unit().as_slice()).await? {
        let marker = format!("{RUN_DIR}/{}.reload", own.name());
        if own.is_stopping()
            && own.all("ExecStopPost").any(|line| line.contains(&marker))
            && open_private(Path::new(&marker)).is_ok()
        {
            return Ok(());
        }
    }
    systemctl(&["daemon-reload"]).await.map(drop)
}

fn stop_time(units: &[Properties]) -> Duration {
    LONGEST_STOP.min(units.iter().map(Properties::stop_time).sum::<Duration>() + LEFT_CONTAINERS)
}

/// Says what a claim that is not renewed has no time for.
fn log_stop_time(unit: &Properties, timing: Timing) {
    let (name, own, urgent) = (unit.name(), unit.stop_timeout(), timing.urgent_grace);
    let has_containers = !unit.selectors().is_empty();
    if has_containers {
        warn_of_slow_engine(timing);
    }
    let may_lack_process = unit.get("RemainAfterExit") == "yes" && !has_containers;
    if own <= urgent || may_lack_process && !unit.has_stop_command() {
        return;
    }
    let remedy = format!(
        "--grace {own:?} with --failover {:?} has room for all of it; if it needs less, lower its TimeoutStopSec=",
        failover_for(own, timing)
    );
    match may_lack_process {
        true => tracing::warn!(
            "the stop command of {name} may take {own:?}, but has only {urgent:?} when this machine is cut off, so what only that command ends may still run when another machine starts: {remedy}"
        ),
        false => tracing::info!(
            "{name} has its own {own:?} to stop in a move, but is killed {urgent:?} after a failure: {remedy}"
        ),
    }
}

fn drop_in_file(unit: &str) -> PathBuf {
    Path::new(RUNTIME_UNITS).join(format!("{unit}.d/{DROP_IN}"))
}

/// One word of a command in a unit file.
fn argument(word: &str) -> String {
    let escaped = word.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$"))
}

/// systemd warns of unit files that not everybody can read.
fn write_public(path: &Path, text: &str) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir)?;
    fs::write(path, text)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

/// A value for `EnvironmentFile=`.
fn quoted(value: &str) -> String {
    let escape = |c: char| "\"\\`$".contains(c).then_some('\\').into_iter().chain([c]);
    format!("\"{}\"", value.chars().flat_map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_the_units_variables() {
        assert_eq!(quoted(r#"a "$b" \ `c`"#), r#""a \"\$b\" \\ \`c\`""#);
    }

    #[test]
    fn a_unit_is_always_killed_whole_and_in_a_limited_time() {
        let unit = Unit::named("door@a.service");
        let text = unit.drop_in_text(&unit.name, Some(Duration::ZERO), "process");
        for line in [
            "BindsTo=mqraft-claim-door_at_a.service",
            "TimeoutStopSec=1ms",
            "KillMode=mixed",
        ] {
            assert!(text.lines().any(|other| other == line), "{text}");
        }
    }
}
