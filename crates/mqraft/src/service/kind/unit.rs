//! A service of systemd that runs only while a process of ours lives.
//!
//! ```text
//!  mqraft __start ── holds a lock on a file ◀── waits for it ── guard unit ◀── BindsTo= ── the user's unit
//! ```
//!
//! The kernel frees the lock when its holder dies, however it dies. Then the guard ends, and systemd stops the unit
//! without any help from mqraft; the guard's last command kills it if it takes too long.
//! While nobody holds the lock the guard does not start, and so neither does the unit.
//! The guard and the unit's drop-in are files below `/run`, written once at the start of `mqraft run`, so that a
//! failover does not wait for a reload of systemd. The locked file has the unit's variables.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, geteuid, pidfd_open};
use service::Timing;
use tokio::time::sleep;

use super::tool::call;
use crate::process::program::must_exist;

/// Units that last until the next boot.
const RUNTIME_UNITS: &str = "/run/systemd/system";

/// The directory of the locked files.
const LOCKS: &str = "/run/mqraft";

/// Sorts last, and so overrides the user's own drop-ins.
const DROP_IN: &str = "zz-mqraft.conf";

/// The variables that the unit gets.
const VARIABLES: [&str; 4] = [
    "MQRAFT_NAME",
    "MQRAFT_NODE",
    "MQRAFT_TERM",
    "MQRAFT_FENCING_TOKEN",
];

/// How often systemd is asked about a unit: whose main process tells of its end, that has none, that is changing.
const LOOK_WITH_PROCESS: Duration = Duration::from_secs(10);
const LOOK_WITHOUT_PROCESS: Duration = Duration::from_secs(1);
const LOOK_IN_CHANGE: Duration = Duration::from_millis(100);

const AS_ROOT: &str =
    "run mqraft as root; for its packaged unit, /usr/share/mqraft/as-root.conf says how";

pub(super) struct Unit {
    pub(super) name: String,
    /// The locked file, held until this process ends: also while the unit stops in order.
    claim: OnceLock<File>,
}

/// Properties of a unit, as `systemctl show` prints them.
struct Properties(BTreeMap<String, String>);

impl Properties {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Needs `ActiveState` and `Job`: a unit that is being restarted is inactive for a moment.
    fn has_ended(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed")
            && matches!(self.get("Job"), "" | "0")
    }
}

impl Unit {
    pub(super) fn named(name: &str) -> Unit {
        Unit {
            name: name.to_owned(),
            claim: OnceLock::new(),
        }
    }

    /// The unit under its own name, if `name` is an alias. Fails with the remedy if it cannot be used.
    pub(super) async fn find(name: &str) -> Result<Unit, String> {
        let wrong = |why: &str| format!("--unit {name}: {why}");
        let shown = Unit::named(name)
            .show("Id,LoadState,CanStart,CanStop")
            .await;
        let needs_root = || {
            wrong(&format!(
                "only root may bind a unit to the claim: {AS_ROOT}"
            ))
        };
        let shown = shown.map_err(|why| match Path::new(RUNTIME_UNITS).exists() {
            // Without D-Bus, systemd answers root alone.
            true if !geteuid().is_root() => needs_root(),
            true => wrong(&why),
            false => wrong(&format!("{why}; it needs a machine that runs systemd")),
        })?;
        match shown.get("LoadState") {
            "loaded" => {}
            "not-found" => {
                return Err(wrong(
                    "no such unit: install it, then `systemctl daemon-reload`",
                ));
            }
            "masked" => return Err(wrong(&format!("it is masked: `systemctl unmask {name}`"))),
            _ => {
                return Err(wrong(&format!(
                    "systemd cannot load it: see `systemctl status {name}`"
                )));
            }
        }
        if shown.get("CanStart") == "no" || shown.get("CanStop") == "no" {
            return Err(wrong(
                "it refuses to be started or stopped: remove RefuseManualStart= and RefuseManualStop=",
            ));
        }
        if !geteuid().is_root() {
            return Err(needs_root());
        }
        if must_exist(&["flock".into()]).is_err() {
            return Err(wrong("the program flock is missing: install util-linux"));
        }
        Ok(Unit::named(shown.get("Id")))
    }

    /// Stops the unit, and binds it to the guard.
    pub(super) async fn take_over(self, timing: Timing) -> Result<Control, String> {
        let name = &self.name;
        let cannot_write =
            |error| format!("--unit {name}: cannot write below /run: {error}; {AS_ROOT}");
        let owner = open_private(&self.lock_file("lock")).map_err(cannot_write)?;
        match owner.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(cannot_write(error)),
            Err(TryLockError::WouldBlock) => {
                return Err(format!(
                    "--unit {name}: another mqraft on this machine runs this unit: end one of them"
                ));
            }
        }
        let wanted = "ActiveState,Job,KillMode,UnitFileState,TriggeredBy";
        let shown = self.show(wanted).await?;
        self.warn_of_others(&shown);
        if !shown.has_ended() {
            tracing::warn!("{name} runs without a claim: stopping it");
            self.stop().await?;
        }
        let drop_in = self.drop_in_text(timing.grace, shown.get("KillMode"));
        write_public(&self.guard_file(), &self.guard_text(timing.urgent_grace))
            .map_err(cannot_write)?;
        write_public(&self.drop_in_file(), &drop_in).map_err(cannot_write)?;
        systemctl(&["daemon-reload"]).await?;
        // Something may have started it in between.
        self.kill().await?;
        Ok(Control {
            unit: self,
            _owner: owner,
        })
    }

    fn warn_of_others(&self, shown: &Properties) {
        let name = &self.name;
        if shown.get("UnitFileState") == "enabled" {
            tracing::warn!(
                "{name} is enabled, so after a boot it runs here until mqraft has started, whichever machine has the claim: `systemctl disable {name}`"
            );
        }
        let triggers = shown.get("TriggeredBy");
        if !triggers.is_empty() {
            tracing::warn!(
                "{triggers} can start {name} while mqraft does not run: `systemctl disable --now {triggers}`"
            );
        }
    }

    /// Starts the unit, and returns when it has ended. An error if it has failed.
    pub(super) async fn run(&self) -> Result<(), String> {
        let name = &self.name;
        let claim = self.lock_claim();
        let claim = claim.map_err(|error| format!("cannot write below {LOCKS}: {error}"))?;
        let _ = self.claim.set(claim);
        systemctl(&["start", name]).await?;
        let mut is_first_look = true;
        loop {
            let wanted = "ActiveState,Job,MainPID,Result,ExecMainStatus";
            let shown = self.show(wanted).await?;
            if !shown.has_ended() {
                is_first_look = false;
                changed(&shown).await;
                continue;
            }
            return match shown.get("Result") {
                // systemd forgets a unit that is inactive, so a condition that fails shows in no other way.
                "success" if is_first_look => Err(format!(
                    "{name} did not stay active: see `systemctl status {name}`; Type=oneshot needs RemainAfterExit=yes"
                )),
                "success" => Ok(()),
                result => Err(format!(
                    "{name} has failed ({result}, status {}): see `journalctl -u {name}`",
                    shown.get("ExecMainStatus")
                )),
            };
        }
    }

    pub(super) async fn stop(&self) -> Result<(), String> {
        systemctl(&["stop", &self.name]).await.map(drop)
    }

    /// `whom` is `main` or `all`.
    pub(super) async fn signal(&self, whom: &str, signal: &str) -> Result<(), String> {
        // The short form of the flag that systemd 252 renamed to `--kill-whom`.
        let arguments = ["kill", "--kill-who", whom, "--signal", signal, &self.name];
        systemctl(&arguments).await.map(drop)
    }

    /// Succeeds once systemd says that the unit and its guard have ended.
    pub(super) async fn kill(&self) -> Result<(), String> {
        if !self.show("ActiveState,Job").await?.has_ended() {
            // Fails for a unit without processes, which the stop ends.
            let _ = self.signal("all", "KILL").await;
        }
        systemctl(&["stop", &self.name, &self.guard()])
            .await
            .map(drop)
    }

    async fn show(&self, properties: &str) -> Result<Properties, String> {
        let text = systemctl(&["show", "--property", properties, &self.name]).await?;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Properties(pairs.collect()))
    }

    /// Takes the lock for which the guard waits, and writes the variables.
    fn lock_claim(&self) -> io::Result<File> {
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
        let stem = self.name.strip_suffix(".service").unwrap_or(&self.name);
        stem.replace('@', "_at_").replace('\\', "_")
    }

    fn guard(&self) -> String {
        format!("mqraft-claim-{}.service", self.stem())
    }

    fn lock_file(&self, extension: &str) -> PathBuf {
        Path::new(LOCKS).join(format!("{}.{extension}", self.stem()))
    }

    fn guard_file(&self) -> PathBuf {
        Path::new(RUNTIME_UNITS).join(self.guard())
    }

    fn drop_in_file(&self) -> PathBuf {
        Path::new(RUNTIME_UNITS).join(format!("{}.d/{DROP_IN}", self.name))
    }

    /// The guard kills the unit by itself, since TimeoutStopSec= counts anew for each step of a stop, and only after
    /// the units that depend on it have stopped. Without `EXIT_CODE` the guard has refused to start.
    fn guard_text(&self, urgent_grace: Duration) -> String {
        // Zero would mean no limit.
        let seconds = urgent_grace.as_secs_f64().max(0.001);
        let argument = self.name.replace('\\', "\\\\");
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
             ExecStart=/bin/sh -c 'exec flock -s {lock} true'\n\
             ExecStopPost=-/bin/sh -c '[ -z \"$$EXIT_CODE\" ] || timeout {seconds:.3} systemctl stop \"$$0\" || systemctl kill --signal KILL \"$$0\"' {argument}\n\
             TimeoutStopSec=infinity\n"
        )
    }

    fn drop_in_text(&self, grace: Duration, kill_mode: &str) -> String {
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
             StartLimitIntervalSec=0\n\
             [Service]\n\
             EnvironmentFile=-{}\n\
             Restart=no\n\
             RestartForceExitStatus=\n\
             TimeoutStopSec={}ms\n\
             KillMode={kill_mode}\n\
             SendSIGKILL=yes\n",
            variables.display(),
            // Zero would mean no limit.
            grace.as_millis().max(1)
        )
    }
}

/// A unit that is bound to its guard.
pub(super) struct Control {
    unit: Unit,
    /// Locked, so that no second mqraft takes the unit.
    _owner: File,
}

impl Control {
    /// Makes the unit an ordinary one again, unless it still runs.
    pub(super) async fn give_back(self) -> Result<(), String> {
        let unit = &self.unit;
        if !unit.show("ActiveState,Job").await?.has_ended() {
            return Err(format!(
                "{} has not ended yet, and stays bound to {}",
                unit.name,
                unit.guard()
            ));
        }
        for file in [unit.drop_in_file(), unit.guard_file()] {
            let removed = fs::remove_file(&file);
            removed.map_err(|error| format!("cannot remove {}: {error}", file.display()))?;
        }
        systemctl(&["daemon-reload"]).await.map(drop)
    }
}

async fn systemctl(arguments: &[&str]) -> Result<String, String> {
    call("systemctl", arguments).await
}

/// Waits until the state of a unit may have changed.
async fn changed(shown: &Properties) {
    if shown.get("ActiveState") != "active" {
        return sleep(LOOK_IN_CHANGE).await;
    }
    let Some(main) = shown.get("MainPID").parse().ok().and_then(Pid::from_raw) else {
        return sleep(LOOK_WITHOUT_PROCESS).await;
    };
    let Ok(process) = pidfd_open(main, PidfdFlags::empty()) else {
        return sleep(LOOK_WITHOUT_PROCESS).await;
    };
    let limit = Timespec::try_from(LOOK_WITH_PROCESS).ok();
    let wait = move || poll(&mut [PollFd::new(&process, PollFlags::IN)], limit.as_ref());
    let _ = tokio::task::spawn_blocking(wait).await;
}

/// A file that only root can open, and so only root can lock.
fn open_private(path: &Path) -> io::Result<File> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(LOCKS)?;
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    options.open(path)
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
        let text = unit.drop_in_text(Duration::ZERO, "process");
        for line in [
            "BindsTo=mqraft-claim-door_at_a.service",
            "TimeoutStopSec=1ms",
            "KillMode=mixed",
        ] {
            assert!(text.lines().any(|other| other == line), "{text}");
        }
    }
}
