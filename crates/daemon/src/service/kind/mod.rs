//! Supports services that use `--unit`, `--container` or `--on-promote`.
//!
//! Each is wrapped in two hidden commands. The supervisor and the watchdog then see an ordinary
//! program, with a demotion command that follows every run:
//!
//! ```text
//!  the command    mqraft __start   runs --on-promote; then becomes the program, or starts the unit or container and
//!                                  lasts as long as it does, or just waits
//!  the demotion   mqraft __stop    kills the unit or container if it is still there; then runs --on-demote
//! ```
//!
//! `stages.rs` implements both commands. `unit` and `container.rs` call systemd and the container
//! engine through `tool.rs`. `selector.rs` and `cgroup.rs` find the containers and processes of a
//! run, and `record.rs` saves them so that they can be stopped later.

mod cgroup;
mod container;
mod members;
mod outside;
mod record;
mod selector;
mod stages;
mod stopping;
mod tool;
mod unit;

use std::ffi::OsString;
use std::fs::File;
use std::time::Duration;

use host::process::reexec::{OWN_PROGRAM, START, STOP};
use service::GRACE;

use super::args::kind::KindArgs;
use super::settings::{LONGEST_STOP, Settings, USUAL_DRIFT_PPM};
use crate::exit::Failure;
use container::Container;
use unit::{Control, Sequence};

pub(super) use cgroup::unit_of_process;
pub(super) use members::Members;
pub(super) use selector::instead_of_docker;
pub use stages::{StageArgs, start, stop};

/// How long systemd or an engine may take to show that a start is possible.
const OBSTACLE_LIMIT: Duration = Duration::from_secs(10);

impl KindArgs {
    /// The command that the watchdog starts, for the user's `command`.
    pub(super) fn command(&self, command: &[OsString], grace: Duration) -> Vec<OsString> {
        // For an address alone, the stage only waits.
        if !self.demotes_each_run() && !command.is_empty() {
            return command.to_vec();
        }
        let mut words: Vec<OsString> = self.stage(START).into_iter().map(Into::into).collect();
        words.push(format!("--grace-s={}", whole_seconds(grace)).into());
        if let Some(line) = &self.on_promote {
            words.extend(["--on-promote".into(), line.clone()]);
        }
        let timeout = self.promote_timeout.iter();
        words.extend(timeout.map(|span| format!("--promote-timeout={span}").into()));
        [words, vec!["--".into()], command.to_vec()].concat()
    }

    fn stage(&self, name: &str) -> Vec<String> {
        let unit = self.unit.iter().map(|unit| format!("--unit={unit}"));
        let container = self
            .container
            .iter()
            .map(|name| format!("--container={name}"));
        let words = [OWN_PROGRAM, name].map(str::to_owned).into_iter();
        words.chain(unit).chain(container).collect()
    }
}

impl Settings {
    /// The words before the command of `--on-demote`.
    pub(super) fn before_demotion(&self) -> Vec<String> {
        if !self.kind.is_outside() {
            return Vec::new();
        }
        let patience = self
            .timing(USUAL_DRIFT_PPM)
            .map(stopping::patience)
            .unwrap_or_default();
        let limits = vec![
            format!("--grace-s={}", whole_seconds(self.grace())),
            format!("--patience-ms={}", patience.as_millis()),
            format!("--demotion-ms={}", self.grace.unwrap_or(GRACE).as_millis()),
            "--".into(),
        ];
        [self.kind.stage(STOP), limits].concat()
    }
}

/// Stops the containers of a unit that run although the unit has no claim.
pub(super) async fn stop_unclaimed(kind: &KindArgs) {
    for unit in Sequence::named(&kind.unit).0 {
        // An engine that hangs shows as an obstacle.
        let _ = tokio::time::timeout(OBSTACLE_LIMIT, unit.stop_unclaimed_containers()).await;
    }
}

/// Why the unit or container could not be started now, with the remedy. Changes nothing.
pub(super) async fn obstacle(settings: &Settings) -> Option<String> {
    let kind = &settings.kind;
    let provided = match kind.on_promote {
        Some(_) => Some("/".into()),
        None => settings
            .resources
            .sync_settings()
            .and_then(|it| std::path::absolute(it.path).ok()),
    };
    let check = async {
        for unit in Sequence::named(&kind.unit).0 {
            unit.must_be_startable(provided.as_deref()).await?;
        }
        match &kind.container {
            Some(name) => Container::find(name).await.map(drop),
            None => Ok(()),
        }
    };
    match tokio::time::timeout(OBSTACLE_LIMIT, check).await {
        Ok(checked) => checked.err(),
        Err(_) => Some(format!(
            "systemd or the container engine has not answered within {OBSTACLE_LIMIT:?}: see whether it hangs"
        )),
    }
}

/// The command that prints the output of the container that `container` names, with these options.
pub async fn container_logs(name: &str, options: &[String]) -> Result<Vec<String>, Failure> {
    Ok(Container::find(name)
        .await
        .map_err(Failure::usage)?
        .logs(options))
}

/// Warnings of what starts the unit or container without mqraft.
pub(super) async fn other_starters(kind: &KindArgs) -> Vec<String> {
    let mut warnings = Vec::new();
    for unit in Sequence::named(&kind.unit).0 {
        warnings.extend(unit.other_starters().await);
    }
    if let Some(name) = &kind.container
        && let Ok(container) = Container::find(name).await
    {
        warnings.extend(container.other_starter().await.unwrap_or_default());
    }
    warnings
}

/// The shell lines for the commands that the service's units run as root.
pub(super) async fn lines_of_root(kind: &KindArgs) -> Vec<String> {
    let mut lines = Vec::new();
    for unit in Sequence::named(&kind.unit).0 {
        let of_unit = tokio::time::timeout(OBSTACLE_LIMIT, unit.lines_of_root()).await;
        lines.extend(of_unit.unwrap_or_default());
    }
    lines
}

/// Fails with the remedy if the unit or container cannot be used. Changes nothing.
pub async fn find(kind: &KindArgs) -> Result<(), Failure> {
    let found = match &kind.container {
        Some(name) => Container::find(name).await.map(drop),
        None => Sequence::find(&kind.unit).await.map(drop),
    };
    found.map_err(Failure::usage)
}

/// Fails if another mqraft on this machine has the unit or container, or if we could not take it.
pub(crate) async fn must_be_free(kind: &KindArgs) -> Result<(), Failure> {
    let free = async {
        match &kind.container {
            Some(name) => Container::find(name).await?.own().await.map(drop),
            None => Sequence::find(&kind.unit)
                .await?
                .0
                .iter()
                .try_for_each(|unit| unit.own().map(drop)),
        }
    };
    free.await.map_err(Failure::usage)
}

/// Finds the unit or container, completes its name, and makes sure that it does not run: this machine has no claim
/// yet. Fails with the remedy for whatever is missing.
pub(super) async fn take_over(settings: &mut Settings) -> Result<TakenOver, Failure> {
    let timing = settings.timing(USUAL_DRIFT_PPM)?;
    let kind = &mut settings.kind;
    if let Some(name) = &mut kind.container {
        let container = Container::find(name).await.map_err(Failure::usage)?;
        let _owner = container.own().await.map_err(Failure::usage)?;
        let stop_time = container.stop_time().await;
        settings.stop_time = Some(stop_time);
        let stopped = container
            .take_over(whole_seconds(settings.grace.unwrap_or(stop_time)))
            .await;
        stopped.map_err(Failure::usage)?;
        stopping::warn_of_slow_engine(timing);
        *name = container.to_string();
        return Ok(TakenOver::Container { _owner });
    }
    if kind.unit.is_empty() {
        return Ok(TakenOver::Nothing);
    }
    let units = Sequence::find(&kind.unit).await.map_err(Failure::usage)?;
    kind.unit = units.0.iter().map(|unit| unit.name.clone()).collect();
    let controls = units
        .take_over(timing, settings.grace)
        .await
        .map_err(Failure::usage)?;
    settings.stop_time = Some(LONGEST_STOP.min(controls.iter().map(|it| it.stop_time).sum()));
    Ok(TakenOver::Units(controls))
}

/// Rounded up: an engine takes no fractions.
fn whole_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

/// What was changed on this machine to run the program.
pub(super) enum TakenOver {
    Nothing,
    Units(Vec<Control>),
    Container { _owner: Option<File> },
}

impl TakenOver {
    /// Undoes the changes, at the orderly end of `mqraft run`.
    pub(super) async fn give_back(self) {
        let TakenOver::Units(controls) = self else {
            return;
        };
        for control in controls {
            if let Err(why) = control.give_back().await {
                tracing::warn!("{why}");
            }
        }
    }
}
