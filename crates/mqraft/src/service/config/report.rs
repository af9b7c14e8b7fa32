//! The result of examining a section on this machine. `service/readiness/examination.rs` produces it.

use serde::{Deserialize, Serialize};

/// Each message begins with the key that it is about, in backquotes, unless that is the program.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Why the service could not start here.
    pub(crate) lack: Option<String>,
    pub(crate) hazards: Vec<Hazard>,
    /// These refuse nothing.
    pub(crate) warnings: Vec<String>,
    /// Keys with their resolved values, without secrets.
    pub(crate) values: Vec<(String, String)>,
}

/// A reason to refuse a section that would start. A node that starts with such a section runs it, and reports a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hazard {
    pub(crate) kind: HazardKind,
    pub(crate) why: String,
    /// Lines to use instead. They may repeat secrets of the section, so they stay out of the status.
    pub(crate) example: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HazardKind {
    /// The section does not do what it seems to.
    Misleading,
    /// Someone other than root decides what root runs: a local user, or the cluster by this service's `sync-dir`.
    UnsafeRoot { sync_dir_of: Option<String> },
}

impl Report {
    pub(crate) fn of_lack(why: String) -> Report {
        Report {
            lack: Some(why),
            ..Report::default()
        }
    }
}

impl Hazard {
    /// `why` says who can change what, and `remedy` how to prevent that.
    pub(crate) fn unsafe_root(why: &str, remedy: &str, sync_dir_of: Option<String>) -> Hazard {
        Hazard {
            kind: HazardKind::UnsafeRoot { sync_dir_of },
            why: format!(
                "{why}, and so decide what root runs: {remedy}, or set `allow-unsafe-root = true` if that is intended"
            ),
            example: None,
        }
    }
}
