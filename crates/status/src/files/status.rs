//! A service's files as operators see them.

use serde::{Deserialize, Serialize};

use super::custody::{Behind, Custody};
use crate::record::{CandidateRecord, FilesRecord};
use crate::view::ServiceView;

/// A report that the stored copy of a service's files is missing or outdated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FilesBehind {
    /// The machine that has the newest files. The service stays with it, or waits for it.
    pub machine: String,
    /// The cause.
    pub why: String,
    /// When the copy was last current, in milliseconds since 1970; `None` if there is none.
    pub copied_ms: Option<u64>,
    /// Whether an operator has allowed other machines to start from the copy anyway.
    pub accepted: bool,
}

/// Directories that a machine has set aside, because they had files that the copy lacked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FilesSetAside {
    /// The machine.
    pub machine: String,
    /// The folder that holds them.
    pub path: String,
    /// Their number.
    pub count: usize,
}

/// A summary of the files that only a standby has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnFiles {
    /// Their total size.
    pub bytes: u64,
    /// The latest modification time, in milliseconds since 1970.
    pub modified_ms: u64,
    /// Whether the standby is unfit until an operator chooses.
    pub awaits_choice: bool,
}

/// The trouble of a standby whose files are newer than the ones that the service went on with.
pub const LEFT_BEHIND: &str = "newer files were left behind in its sync-dir, and the service went on without them: copy what you need to the active machine, then delete .mqraft/stored in that directory";

impl CandidateRecord {
    /// The finding that the holder's directory has never had a file, with the remedy.
    pub(crate) fn empty_directory(&self) -> Option<String> {
        let machine = &self.machine;
        self.files.as_ref()?.is_empty.then(|| format!(
            "the sync-dir on {machine} has never held a file: set it to the directory where the program keeps its files, or put a file there"
        ))
    }
}

impl ServiceView {
    /// The record of the newest files, and the revision at which it was written; 0 if there is none.
    pub fn custody(&self) -> (Option<&Custody>, u64) {
        (self.custody.as_ref(), self.custody_revision)
    }

    /// Why the stored copy is outdated, if it is.
    pub fn behind(&self) -> Option<&Behind> {
        self.custody.as_ref()?.behind.as_ref()
    }

    /// The machine that alone may have the service.
    pub fn pinned(&self) -> Option<&str> {
        self.custody.as_ref()?.pins()
    }

    /// Whether this machine ran the service last, and did not hand its files over.
    pub fn was_interrupted(&self, machine: &str) -> bool {
        self.custody
            .as_ref()
            .is_some_and(|it| it.is_open && it.machine == machine)
    }

    /// Whether a candidate may have writes that the copy lacks. It comes first, so that an outage loses none.
    pub(crate) fn has_last_writes(&self, record: &CandidateRecord) -> bool {
        let files = record.files.as_ref();
        files.is_some_and(|files| files.is_ahead || self.was_interrupted(&record.machine))
    }

    /// The files that only this standby has.
    pub fn own_files(&self, machine: &str) -> Option<OwnFiles> {
        self.files_records()
            .find_map(|(name, it)| it.own_files.filter(|_| name == machine))
    }

    pub(crate) fn files_behind(&self) -> Option<FilesBehind> {
        let (custody, behind) = (self.custody.as_ref()?, self.behind()?);
        // The service has been started without a directory since.
        let is_obsolete = self.files_records().next().is_none()
            && (custody.is_unsynced
                || self
                    .queue
                    .first()
                    .is_some_and(|holder| holder.token > custody.token));
        (!is_obsolete).then(|| FilesBehind {
            machine: custody.machine.clone(),
            why: behind.why.clone(),
            copied_ms: behind.copied_ms,
            accepted: behind.accepted,
        })
    }

    pub(crate) fn files_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (machine, files) in self.files_records() {
            warnings.extend(
                files
                    .near_limit
                    .iter()
                    .map(|text| format!("on {machine}, {text}")),
            );
            if files.has_unsaved {
                warnings.push(format!("the service went on without changes that only {machine} has: they are in its --sync-dir, and are set aside when it takes over"));
            }
            if files.has_other_excludes {
                warnings.push(format!(
                    "--sync-exclude on {machine} has patterns that another machine lacks, so those files are copied: give all machines the same"
                ));
            }
        }
        warnings
    }

    pub(crate) fn files_set_aside(&self) -> Vec<FilesSetAside> {
        let of = |(machine, files): (&str, &FilesRecord)| {
            let (path, count) = files.set_aside.clone()?;
            Some(FilesSetAside {
                machine: machine.to_owned(),
                path,
                count,
            })
        };
        self.files_records().filter_map(of).collect()
    }

    /// The machines that have a directory, each with its record.
    pub fn files_records(&self) -> impl Iterator<Item = (&str, &FilesRecord)> {
        let records = self.candidates.values();
        records.filter_map(|record| Some((&*record.machine, record.files.as_ref()?)))
    }
}
