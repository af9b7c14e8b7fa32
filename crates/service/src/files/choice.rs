//! An operator's choice between a standby's own files and the service's.
//!
//! The choice is a key under the lease of the command that makes it, and the standby deletes that key as it complies.
//! A choice therefore applies at most once, and ends with its command.

use serde::{Deserialize, Serialize};
use status::files::OwnFiles;
use status::{ServiceView, for_shell};

use super::manifest::{Content, Manifest};

/// A decision about the files of one standby.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Choice {
    /// The standby.
    pub machine: String,
    /// Whether its files replace the service's.
    pub keeps_own: bool,
}

impl Manifest {
    /// The latest modification time of any file, in milliseconds since 1970.
    pub fn modified_ms(&self) -> u64 {
        let files = self
            .entries
            .values()
            .filter(|it| it.content != Content::Folder);
        files
            .map(|it| it.modified_ns / 1_000_000)
            .max()
            .unwrap_or(0)
    }
}

/// Resolves a request for the files of `machine`, or for the copy, into a decision about one standby.
///
/// The active machine's own files are the service's, so asking for them selects the copy.
///
/// # Errors
/// Why the choice cannot take effect now, as a clause that follows the service's name.
pub fn plan_choice(
    view: &ServiceView,
    machine: &str,
    wants_own: bool,
) -> Result<(Choice, OwnFiles), String> {
    let holder = view.queue.first().map(|it| &*it.record.machine);
    let active = holder.or(view.custody.as_ref().map(|it| &*it.machine));
    let keeps_own = wants_own && active != Some(machine);
    let offers = view
        .files_records()
        .filter_map(|(name, it)| Some((name, it.own_files?)));
    let offers: Vec<_> = offers
        .filter(|(_, it)| keeps_own || it.awaits_choice)
        .collect();
    let named = offers.iter().find(|(name, _)| *name == machine);
    let (machine, files) = match (named, &offers[..]) {
        (Some(offer), _) => *offer,
        (None, [offer]) if !keeps_own => *offer,
        (None, []) => {
            return Err(
                "has no standby that reports files to choose from: see `mqraft status`".to_owned(),
            );
        }
        (None, _) => {
            let flags: Vec<_> = offers
                .iter()
                .map(|(name, _)| format!("`--machine {}`", for_shell(name)))
                .collect();
            return Err(format!(
                "has no other files on {machine}: name the standby with {}",
                flags.join(" or ")
            ));
        }
    };
    if let Some(why) = bar_to_own_files(view, machine).filter(|_| keeps_own) {
        return Err(why);
    }
    let machine = machine.to_owned();
    Ok((Choice { machine, keeps_own }, files))
}

fn bar_to_own_files(view: &ServiceView, machine: &str) -> Option<String> {
    if view.order.stopped {
        Some("is stopped: start it first".to_owned())
    } else if view.is_paused {
        Some("is paused: resume it first".to_owned())
    } else if view.drained.contains(machine) {
        Some(format!(
            "cannot move to {machine}, which is drained: undrain it first"
        ))
    } else {
        let newest = view.pinned().filter(|it| *it != machine)?;
        Some(format!(
            "has files on {newest} that are not copied: run `mqraft service accept-copy` first"
        ))
    }
}
