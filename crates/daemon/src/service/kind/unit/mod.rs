//! Runs a systemd unit as a service, including its parts and the containers that they start.
//!
//! - `binding` installs a guard and drop-ins, so that the unit runs only while our process is
//!   alive.
//! - `readiness` checks a unit, `run` starts and monitors it, and `stop` stops it.
//! - `sequence` starts several units in order, and stops them in reverse.
//! - `properties` and `containers` query systemd and the container engines.

mod binding;
mod containers;
mod properties;
mod readiness;
mod run;
mod sequence;
mod stop;

use std::fs::File;
use std::path::Path;
use std::sync::OnceLock;

use host::process::program::must_exist;
use rustix::process::geteuid;

use super::record::RunRecord;
use super::selector::Selector;
use crate::settings::places::AS_ROOT;
use properties::{Properties, names, show, systemctl};

pub(super) use binding::Control;
pub(super) use sequence::Sequence;

/// Units that last until the next boot.
const RUNTIME_UNITS: &str = "/run/systemd/system";

pub(super) struct Unit {
    pub(super) name: String,
    /// The locked file, held until this process ends: also while the unit stops in order.
    claim: OnceLock<File>,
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
        let unit = Unit::named(name);
        Ok(Unit::named(unit.usable(show(&[name]).await)?[0].name()))
    }

    /// Passes on what systemd has shown, if we can start and stop the first of these units.
    fn usable(&self, shown: Result<Vec<Properties>, String>) -> Result<Vec<Properties>, String> {
        let name = &self.name;
        let wrong = |why: &str| format!("--unit {name}: {why}");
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
        must_be_loaded(name, &shown[0]).map_err(|why| wrong(&why))?;
        if shown[0].get("CanStart") == "no" || shown[0].get("CanStop") == "no" {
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
        Ok(shown)
    }

    /// Signals the main process.
    pub(super) async fn signal(&self, signal: &str) -> Result<(), String> {
        // The short form of the flag that systemd 252 renamed to `--kill-whom`.
        let arguments = ["kill", "--kill-who", "main", "--signal", signal, &self.name];
        systemctl(&arguments).await.map(drop)
    }

    /// The record of the last run, and what the definitions of the unit and its parts add to it.
    fn record(&self, units: &[Properties]) -> RunRecord {
        let mut record = RunRecord::read(&self.name);
        record.units = names(units);
        record.selectors.extend(named_containers(units));
        record
    }
}

/// The containers that the lines of these units name. One without a name could be anyone's, until a run starts it.
fn named_containers(units: &[Properties]) -> impl Iterator<Item = Selector> {
    units
        .iter()
        .flat_map(Properties::selectors)
        .filter(|it| it.target.has_name())
}

fn must_be_loaded(name: &str, unit: &Properties) -> Result<(), String> {
    match unit.get("LoadState") {
        "loaded" => Ok(()),
        "not-found" => Err("no such unit: install it, then `systemctl daemon-reload`".to_owned()),
        "masked" => Err(format!("it is masked: `systemctl unmask {name}`")),
        _ => Err(format!(
            "systemd cannot load it: see `systemctl status {name}`"
        )),
    }
}
