//! Programs that are more than a command: `--on-promote`, `--unit` and `--container`.
//!
//! To the supervisor and the watchdog each is an ordinary command with a demotion that follows every run:
//!
//! ```text
//!  the command    mqraft __start   runs --on-promote; then becomes the program, or starts the unit or container and
//!                                  lasts as long as it does, or just waits
//!  the demotion   mqraft __stop    kills the unit or container if it is still there; then runs --on-demote
//! ```
//!
//! `stages.rs` has these two commands. `unit.rs` and `container.rs` speak to systemd and the engine, through `tool.rs`.

mod container;
mod outside;
mod stages;
mod tool;
mod unit;

use std::ffi::OsString;
use std::time::Duration;

use super::args::kind::KindArgs;
use super::settings::{Settings, USUAL_DRIFT_PPM};
use crate::exit::Failure;
use crate::process::reexec::{OWN_PROGRAM, START, STOP};
use container::Container;
use unit::{Control, Unit};

pub(crate) use stages::{StageArgs, start, stop};

/// What an engine should have at least to kill a container.
const ENGINE_TIME: Duration = Duration::from_secs(1);

impl KindArgs {
    /// The command that the watchdog starts, for the user's `command`.
    pub(super) fn command(&self, command: &[OsString], grace: Duration) -> Vec<OsString> {
        if !self.demotes_each_run() {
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

    /// The words before the command of `--on-demote`.
    pub(super) fn before_demotion(&self) -> Vec<String> {
        match self.is_outside() {
            true => [self.stage(STOP), vec!["--".into()]].concat(),
            false => Vec::new(),
        }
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

/// Fails with the remedy if the unit or container cannot be used. Changes nothing.
pub(crate) async fn find(kind: &KindArgs) -> Result<(), Failure> {
    let found = match (&kind.unit, &kind.container) {
        (Some(name), _) => Unit::find(name).await.map(drop),
        (_, Some(name)) => Container::find(name).await.map(drop),
        (None, None) => Ok(()),
    };
    found.map_err(Failure::usage)
}

/// Finds the unit or container, completes its name, and makes sure that it does not run: this machine has no claim
/// yet. Fails with the remedy for whatever is missing.
pub(super) async fn take_over(settings: &mut Settings) -> Result<TakenOver, Failure> {
    let timing = settings.timing(USUAL_DRIFT_PPM)?;
    let kind = &mut settings.kind;
    if let Some(name) = &mut kind.container {
        let container = Container::find(name).await.map_err(Failure::usage)?;
        let stopped = container.take_over(whole_seconds(timing.grace)).await;
        stopped.map_err(Failure::usage)?;
        if timing.demotion < ENGINE_TIME {
            tracing::warn!(
                "after a failure the engine has only {:?} to kill the container, so it may still run when another machine starts: set --grace {ENGINE_TIME:?} or more, and a --failover or --ttl that has room for it",
                timing.demotion
            );
        }
        *name = container.to_string();
        if settings.resources.has_files() {
            settings.control_group = container.id().await;
        }
    }
    let Some(name) = &mut kind.unit else {
        return Ok(TakenOver(None));
    };
    let unit = Unit::find(name).await.map_err(Failure::usage)?;
    name.clone_from(&unit.name);
    settings.control_group = Some(unit.name.clone());
    let control = unit.take_over(timing).await.map_err(Failure::usage)?;
    Ok(TakenOver(Some(control)))
}

/// Rounded up: an engine takes no fractions.
fn whole_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

/// What was changed on this machine to run the program.
pub(super) struct TakenOver(Option<Control>);

impl TakenOver {
    /// Undoes the changes, at the orderly end of `mqraft run`.
    pub(super) async fn give_back(self) {
        if let Some(control) = self.0
            && let Err(why) = control.give_back().await
        {
            tracing::warn!("{why}");
        }
    }
}
