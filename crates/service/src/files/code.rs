//! Installed code that `sync-exclude` leaves out, such as the add-ons in `node_modules`.
//!
//! Unlike a log or a cache, it does not reappear on the next machine, where the program may then start and do nothing.

use serde::{Deserialize, Serialize};

/// The excluded packages with which a service last ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstalledCode {
    /// The machine that had them.
    pub machine: String,
    /// Their paths, relative to the directory.
    pub packages: Vec<String>,
}

impl InstalledCode {
    /// Describes the packages that a machine lacks, with the remedy.
    pub fn missing(&self, exists: impl Fn(&str) -> bool) -> Option<String> {
        let mut missing = self.packages.iter().filter(|it| !exists(it));
        let first = missing.next()?;
        let more = match missing.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "its sync-dir lacks {first}{more}, which sync-exclude leaves out: install the same code there as on {}",
            self.machine
        ))
    }

    /// Whether the active machine's packages replace this record. After a failover to a machine that lacks some, the
    /// record stays, so that they are still reported.
    pub fn yields_to(&self, active: &InstalledCode, exists: impl Fn(&str) -> bool) -> bool {
        let is_news = self != active && !(self.packages.is_empty() && active.packages.is_empty());
        is_news && (self.machine == active.machine || self.missing(exists).is_none())
    }
}
