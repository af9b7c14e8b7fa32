//! Reading units from `systemctl show`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use host::escape::for_shell;

use crate::service::kind::cgroup;
use crate::service::kind::selector::{self, Selector, parse_variables};
use crate::service::kind::stopping::LONGEST_STOP;
use crate::service::kind::tool::call;

const PROPERTIES: &str = "Id,LoadState,ActiveState,SubState,Job,Result,MainPID,ControlPID,ExecMainStatus,CanStart,CanStop,\
    UnitFileState,WantedBy,TriggeredBy,KillMode,Type,RemainAfterExit,TimeoutStopUSec,ExecStartPre,ExecStart,ExecStop,ExecStopPost,\
    WorkingDirectory,Environment,EnvironmentFiles,RootDirectory,RootImage,BindPaths,BindReadOnlyPaths,User,DynamicUser,\
    StateDirectory,RuntimeDirectory,CacheDirectory,LogsDirectory,ConsistsOf,BoundBy,RequiredBy,PropagatesStopTo,Wants,\
    Requires,BindsTo,Upholds,Before";

/// The properties of one unit. A name may be repeated.
pub(super) struct Properties(String);

/// One line such as `ExecStop=`, with the result of its last run.
pub(super) struct Exec<'a>(&'a str);

pub(super) async fn systemctl(arguments: &[&str]) -> Result<String, String> {
    call("systemctl", arguments).await
}

/// Runs a command of `systemctl` on these units.
pub(super) async fn on_units(
    command: &[&str],
    units: &[impl AsRef<str>],
) -> Result<String, String> {
    if units.is_empty() {
        return Ok(String::new());
    }
    let units: Vec<&str> = units.iter().map(AsRef::as_ref).collect();
    systemctl(&[command, &["--"], &units].concat()).await
}

/// The properties of these units, in their order.
pub(super) async fn show(units: &[impl AsRef<str>]) -> Result<Vec<Properties>, String> {
    let text = on_units(&["show", "--property", PROPERTIES], units).await?;
    let blocks = text.split("\n\n").take(units.len());
    Ok(blocks.map(|block| Properties(block.to_owned())).collect())
}

/// The unit, and after it all its parts.
pub(super) async fn show_with_parts(name: &str) -> Result<Vec<Properties>, String> {
    let mut units = show(&[name]).await?;
    let mut known = BTreeSet::from_iter(
        cgroup::supervising_unit()
            .into_iter()
            .chain([name.to_owned()]),
    );
    loop {
        let parts = units.iter().flat_map(Properties::parts);
        let new: Vec<String> = parts.filter(|part| known.insert(part.clone())).collect();
        if new.is_empty() {
            return Ok(units);
        }
        units.extend(
            show(&new)
                .await?
                .into_iter()
                .filter(|part| part.get("LoadState") != "not-found"),
        );
    }
}

pub(super) fn names<'a>(units: impl IntoIterator<Item = &'a Properties>) -> Vec<String> {
    units
        .into_iter()
        .map(|unit| unit.name().to_owned())
        .collect()
}

/// Of a unit and its parts, the services that are started with it. The first is the unit itself.
pub(super) fn started_together(units: &[Properties]) -> Vec<&Properties> {
    let mut started = Vec::from_iter(units.first());
    for part in units.iter().skip(1) {
        if started.iter().any(|unit| unit.starts(part.name())) {
            started.push(part);
        }
    }
    started.retain(|unit| unit.name().ends_with(".service"));
    started
}

impl Properties {
    pub(super) fn name(&self) -> &str {
        self.get("Id")
    }

    pub(super) fn get(&self, name: &'static str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0
            .lines()
            .filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
    }

    /// The units that these properties list. A name with a backslash is shown in quotes.
    pub(super) fn units(&self, names: &[&'static str]) -> Vec<String> {
        let words = names
            .iter()
            .flat_map(|name| self.get(name).split_whitespace());
        words
            .map(|word| word.trim_matches('"').replace("\\\\", "\\"))
            .collect()
    }

    pub(super) fn commands(&self, name: &'static str) -> impl Iterator<Item = Exec<'_>> {
        self.all(name).filter(|line| !line.is_empty()).map(Exec)
    }

    fn stop_commands(&self) -> impl Iterator<Item = Exec<'_>> {
        self.commands("ExecStop")
            .chain(self.commands("ExecStopPost"))
    }

    pub(super) fn has_stop_command(&self) -> bool {
        self.stop_commands().next().is_some()
    }

    /// A unit that is being restarted is inactive for a moment, but has a job.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed") && !self.has_job()
    }

    pub(super) fn has_job(&self) -> bool {
        !matches!(self.get("Job"), "" | "0")
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.get("ActiveState") == "deactivating"
    }

    fn starts(&self, other: &str) -> bool {
        self.units(&["Wants", "Requires", "BindsTo", "Upholds"])
            .iter()
            .any(|unit| unit == other)
    }

    /// The units that stop with this one, apart from those that merely use it.
    fn parts(&self) -> Vec<String> {
        let mut parts = self.units(&["BoundBy", "RequiredBy"]);
        parts.retain(|part| self.starts(part));
        parts.extend(self.units(&["ConsistsOf", "PropagatesStopTo"]));
        parts
    }

    /// `systemctl stop` succeeds whatever becomes of the stop commands.
    pub(super) fn failed_stop(&self) -> Option<String> {
        let failed = self
            .stop_commands()
            .find(Exec::has_failed)
            .filter(|_| self.get("ActiveState") == "failed")?;
        let (name, status) = (self.name(), failed.field("status"));
        Some(format!(
            "the stop command of {name} has failed ({}, status {status}): see `journalctl -u {name}`",
            failed.program()
        ))
    }

    /// `TimeoutStopSec=`.
    pub(super) fn stop_timeout(&self) -> Duration {
        parse_time(self.get("TimeoutStopUSec")).map_or(LONGEST_STOP, |time| time.min(LONGEST_STOP))
    }

    /// The timeout counts anew for each stop command, and for the signal.
    pub(super) fn stop_time(&self) -> Duration {
        self.stop_commands()
            .fold(self.stop_timeout(), |sum, _| sum + self.stop_timeout())
    }

    /// The containers that the unit's own lines start or stop.
    pub(super) fn selectors(&self) -> Vec<Selector> {
        let mut variables = parse_variables(self.get("Environment").split(' '));
        for (file, _) in self
            .all("EnvironmentFiles")
            .filter_map(|line| line.rsplit_once(" ("))
        {
            variables.extend(parse_variables(
                fs::read_to_string(file).unwrap_or_default().lines(),
            ));
        }
        let dir = Path::new("/").join(self.get("WorkingDirectory").trim_start_matches('!'));
        let commands = self.commands("ExecStart").chain(self.commands("ExecStop"));
        commands
            .flat_map(|command| selector::of_line(command.line(), &dir, &variables))
            .collect()
    }

    /// Warnings of what starts the unit whichever machine has the claim, each with its remedy.
    pub(super) fn other_starters(&self) -> Vec<String> {
        let (name, mut warnings) = (self.name(), Vec::new());
        let mut targets = self.units(&["WantedBy", "RequiredBy"]);
        targets.retain(|unit| unit.ends_with(".target"));
        let at_boot = "so after a boot it runs here until mqraft has started, whichever machine has the claim";
        match (self.get("UnitFileState"), targets.first()) {
            ("enabled", _) => warnings.push(format!("{name} is enabled, {at_boot}: `systemctl disable {name}`")),
            ("generated", Some(target)) => warnings.push(format!(
                "{name} is wanted by {target}, {at_boot}: `systemctl disable` has no effect on a generated unit, so remove [Install] from its Quadlet or other source, and run `systemctl daemon-reload`"
            )),
            (_, Some(target)) => warnings.push(format!(
                "{name} is wanted by {target}, {at_boot} if that target is started: remove that dependency"
            )),
            (_, None) => {}
        }
        let triggers = self.get("TriggeredBy");
        if !triggers.is_empty() {
            warnings.push(format!(
                "{triggers} can start {name} while mqraft does not run: `systemctl disable --now {triggers}`"
            ));
        }
        warnings
    }

    /// The shell lines for the commands that the unit runs as root.
    pub(super) fn lines_of_root(&self) -> Vec<String> {
        let has_own_root =
            !self.get("RootDirectory").is_empty() || !self.get("RootImage").is_empty();
        if !matches!(self.get("User"), "" | "root" | "0")
            || self.get("DynamicUser") == "yes"
            || has_own_root
        {
            return Vec::new();
        }
        let dir = Path::new("/").join(self.get("WorkingDirectory").trim_start_matches('!'));
        let names = ["ExecStartPre", "ExecStart", "ExecStop", "ExecStopPost"];
        let commands = names.into_iter().flat_map(|name| self.commands(name));
        // systemd shows the argument of `sh -c` without its quotes.
        let line = |command: Exec<'_>| {
            format!(
                "cd {}; {}",
                for_shell(&dir.to_string_lossy()),
                command.line().replacen("sh -c ", "sh; ", 1)
            )
        };
        commands.map(line).collect()
    }

    /// Whether its own lines leave a container running in root's engine.
    pub(super) fn detaches_container(&self) -> bool {
        let detaches = |command: Exec<'_>| {
            command
                .line()
                .split(' ')
                .any(|word| matches!(word, "-d" | "--detach"))
        };
        self.get("User").is_empty()
            && !self.selectors().is_empty()
            && self.commands("ExecStart").any(detaches)
    }
}

impl Exec<'_> {
    pub(super) fn program(&self) -> &str {
        self.field("path")
    }

    pub(super) fn may_fail(&self) -> bool {
        self.field("ignore_errors") == "yes"
    }

    fn has_failed(&self) -> bool {
        match self.field("code") {
            "exited" => !self.may_fail() && !self.field("status").starts_with('0'),
            code => matches!(code, "killed" | "dumped"),
        }
    }

    fn line(&self) -> &str {
        let rest = self.0.split_once("argv[]=").map_or("", |(_, rest)| rest);
        rest.rsplit_once(" ; ignore_errors=")
            .map_or(rest, |(line, _)| line)
    }

    fn field(&self, name: &str) -> &str {
        let fields = self.0.trim_matches(['{', '}', ' ']).split(" ; ");
        fields
            .filter_map(|field| field.strip_prefix(name)?.strip_prefix('='))
            .last()
            .unwrap_or_default()
    }
}

/// Reads a time such as `1min 30s`. `None` for days or more, and for `infinity`.
fn parse_time(text: &str) -> Option<Duration> {
    let term = |word: &str| {
        let (number, unit) = word.split_at(word.find(char::is_alphabetic)?);
        let units = [
            ("us", 1e-6),
            ("ms", 1e-3),
            ("s", 1.0),
            ("min", 60.0),
            ("h", 3600.0),
        ];
        let (_, seconds) = units.into_iter().find(|(name, _)| *name == unit)?;
        Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()
    };
    text.split_whitespace().map(term).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_unit_that_a_target_wants_starts_at_boot() {
        let warnings =
            |lines: &str| Properties(format!("Id=app.service\n{lines}")).other_starters();
        let of_quadlet = warnings("UnitFileState=generated\nWantedBy=multi-user.target");
        assert!(of_quadlet[0].contains("remove [Install]"), "{of_quadlet:?}");
        assert!(warnings("UnitFileState=generated\nWantedBy=app-pod.service").is_empty());
    }

    fn stopped(may_fail: &str, result: &str) -> Properties {
        Properties(format!(
            "ActiveState=failed\nTimeoutStopUSec=1min 1.500000s\n\
             ExecStop={{ path=sh ; argv[]=sh -c a ; code=b ; ignore_errors={may_fail} ; pid=7 ; {result} }}"
        ))
    }

    #[test]
    fn a_stop_has_failed_only_by_a_command_that_counts() {
        for (may_fail, result, has_failed) in [
            ("no", "code=exited ; status=0", false),
            ("no", "code=(null) ; status=0/0", false),
            ("yes", "code=exited ; status=1", false),
            ("no", "code=exited ; status=1", true),
            ("yes", "code=killed ; status=15/TERM", true),
        ] {
            assert_eq!(
                stopped(may_fail, result).failed_stop().is_some(),
                has_failed,
                "{result}"
            );
        }
    }

    #[test]
    fn the_stop_time_covers_each_step_and_has_a_limit() {
        assert_eq!(stopped("no", "").stop_time(), Duration::from_secs(123));
        assert_eq!(
            Properties("TimeoutStopUSec=infinity".into()).stop_time(),
            LONGEST_STOP
        );
    }

    #[test]
    fn a_unit_that_only_uses_or_serves_another_is_no_part_of_it() {
        let text = "Wants=worker docker\nRequiredBy=worker user\nConsistsOf=\"a\\\\x2db\"";
        assert_eq!(Properties(text.into()).parts(), ["worker", "a\\x2db"]);
    }
}
