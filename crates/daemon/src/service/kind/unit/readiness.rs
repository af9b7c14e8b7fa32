//! What would keep a unit from starting, as far as that shows without starting it.
//!
//! A machine that is not ready never gets the service. So a file does not count if the start itself may provide it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use host::process::program::must_exist;

use super::properties::{Properties, show, show_with_parts, started_together};
use super::{Unit, must_be_loaded};
use crate::service::kind::selector::Target;
use crate::service::kind::tool::ask;

/// Where systemd looks for a program without a path.
const PROGRAM_DIRS: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

impl Unit {
    /// Fails with the cause and the remedy. mqraft may provide files below `provided` before the start.
    pub(crate) async fn must_be_startable(&self, provided: Option<&Path>) -> Result<(), String> {
        let units = self.usable(show_with_parts(&self.name).await)?;
        // Parts count where they do all the work.
        let count = if units[0].get("RemainAfterExit") == "yes" {
            units.len()
        } else {
            1
        };
        let check = async {
            for unit in started_together(&units[..count]) {
                let mut required = unit.units(&["Requires", "BindsTo"]);
                required.retain(|name| {
                    ![".slice", "sysinit.target", "-.mount", &self.guard()]
                        .iter()
                        .any(|end| name.ends_with(end))
                });
                let required = show(&required).await?;
                for other in required.iter().chain([unit]).filter(|it| it.has_ended()) {
                    must_be_loaded(other.name(), other)
                        .map_err(|why| format!("it needs {}: {why}", other.name()))?;
                }
                must_have_files(unit, &required, provided)?;
                must_have_user(unit).await?;
                must_have_engine(unit, &required).await?;
            }
            Ok(())
        };
        check
            .await
            .map_err(|why: String| format!("--unit {}: {why}", self.name))
    }
}

fn must_have_files(
    unit: &Properties,
    required: &[Properties],
    provided: Option<&Path>,
) -> Result<(), String> {
    let has_any = |names: &[&'static str]| names.iter().any(|name| !unit.get(name).is_empty());
    if has_any(&[
        "RootDirectory",
        "RootImage",
        "BindPaths",
        "BindReadOnlyPaths",
    ]) {
        return Ok(());
    }
    let is_prepared = has_any(&["ExecStartPre"])
        || unit.commands("ExecStart").count() > 1
        || required.iter().any(Properties::has_ended);
    let makes_dirs = has_any(&[
        "StateDirectory",
        "RuntimeDirectory",
        "CacheDirectory",
        "LogsDirectory",
    ]);
    let counts = |path: &Path| {
        let may_appear = is_prepared
            || path.starts_with("/run")
            || makes_dirs && path.starts_with("/var")
            || provided.is_some_and(|dir| path.starts_with(dir));
        let is_literal = path.is_absolute()
            && !path.ends_with("-")
            && !path.to_string_lossy().contains(['$', '*', '~']);
        is_literal && (!may_appear || PROGRAM_DIRS.iter().any(|dir| path.starts_with(dir)))
    };
    let others = unit
        .commands("ExecStartPre")
        .chain(unit.commands("ExecStop"))
        .filter(|it| !it.may_fail());
    let main = unit
        .commands("ExecStart")
        .filter(|it| !it.may_fail() || unit.get("Type") != "oneshot");
    for command in main.chain(others) {
        let paths = PROGRAM_DIRS.map(|dir| Path::new(dir).join(command.program()));
        let path = paths.iter().find(|path| path.exists());
        if counts(&paths[0]) {
            must_exist(&[path.map_or(command.program().into(), Into::into)]).map_err(
                |failure| format!("{}: install it, or correct {}", failure, unit.name()),
            )?;
        }
    }
    match files_of(unit)
        .iter()
        .find(|path| counts(path) && !path.exists())
    {
        Some(path) => Err(format!(
            "{} is missing: create it, or correct {}",
            path.display(),
            unit.name()
        )),
        None => Ok(()),
    }
}

/// The working directory, the files of variables and the files of Compose.
fn files_of(unit: &Properties) -> Vec<PathBuf> {
    let of_variables = unit
        .all("EnvironmentFiles")
        .filter_map(|line| line.strip_suffix(" (ignore_errors=no)"));
    let of_compose = unit
        .selectors()
        .into_iter()
        .filter_map(|it| match it.target {
            // A shell may have found the file in another way than we do.
            Target::Project { file, .. }
                if unit
                    .commands("ExecStart")
                    .all(|it| !it.program().ends_with("sh")) =>
            {
                Some(file)
            }
            _ => None,
        });
    unit.all("WorkingDirectory")
        .chain(of_variables)
        .map(PathBuf::from)
        .chain(of_compose)
        .collect()
}

async fn must_have_user(unit: &Properties) -> Result<(), String> {
    let user = unit.get("User");
    if user.bytes().all(|byte| byte.is_ascii_digit()) || unit.get("DynamicUser") == "yes" {
        return Ok(());
    }
    ask("id", &["-u", user])
        .await
        .map(drop)
        .map_err(|why| format!("{why}: add the user, or correct {}", unit.name()))
}

async fn must_have_engine(unit: &Properties, required: &[Properties]) -> Result<(), String> {
    for engine in BTreeSet::from_iter(unit.selectors().into_iter().map(|it| it.engine)) {
        let starts_with_unit = |other: &Properties| {
            other.name() == format!("{engine}.service") && other.get("ActiveState") == "inactive"
        };
        if !required.iter().any(starts_with_unit) && must_exist(&[(&engine).into()]).is_ok() {
            ask(&engine, &["ps", "--quiet"])
                .await
                .map_err(|why| format!("{why}: start the engine"))?;
        }
    }
    Ok(())
}
