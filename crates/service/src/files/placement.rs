//! How files bear on placement: who may stand in the queue, and who comes first.
//!
//! These rules act on news that may be late, so they only spare claims that would be in vain. [`super::Takeover`] decides
//! again under the claim.

use status::files::{Behind, Custody};
use status::{CandidateRecord, FilesRecord, Fitness, Health, ServiceView};

/// A candidate's knowledge of its own directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesReport {
    /// The part that the other machines and operators see.
    pub record: FilesRecord,
    /// Why it could not start the program with the right files now.
    pub obstacle: Option<String>,
    /// Why a program could not write to the directory.
    pub unwritable: Option<String>,
    /// See [`Evidence::is_left_behind`](super::Evidence::is_left_behind).
    pub is_left_behind: bool,
    /// See [`InstalledCode::missing`](super::InstalledCode::missing).
    pub missing_code: Option<String>,
    /// The [`Evidence::shortfall`](super::Evidence::shortfall) of its latest takeover.
    pub shortfall: Option<&'static str>,
    /// It has found that no copy is stored.
    pub lacks_copy: bool,
    /// When the stored copy was taken, in milliseconds since 1970.
    pub copied_ms: Option<u64>,
    /// Its setting accepts a copy of any age.
    pub accepts_stale: bool,
}

impl FilesReport {
    /// Why this machine must leave the service to the one that has the newest files.
    pub(crate) fn bar(&self, machine: &str, view: &ServiceView) -> Option<String> {
        let is_accepted = self.accepts_stale || view.behind().is_some_and(|it| it.accepted);
        let has_files =
            |other: &&CandidateRecord| other.files.as_ref().is_some_and(|it| it.is_ahead);
        let would_start_empty = self.lacks_copy && !self.record.is_ahead;
        let first_files = view
            .candidates
            .values()
            .find(has_files)
            .filter(|_| would_start_empty);
        let owner = view.pinned().or(first_files.map(|other| &*other.machine));
        let owner = owner.filter(|owner| *owner != machine && !is_accepted)?;
        Some(format!("only {owner} has the newest files"))
    }

    /// The record that a standby writes for a holder without a directory.
    pub(crate) fn custody_for_holder(&self, view: &ServiceView) -> Option<Custody> {
        let holder = view.queue.first()?;
        let CandidateRecord {
            machine,
            files,
            files_fault,
            health,
            ..
        } = &holder.record;
        let before = view.custody.as_ref();
        let is_recorded = before
            .is_some_and(|it| (it.directory != 0 || it.is_unsynced) && it.token >= holder.token);
        if files.is_some() || is_recorded || !health.is_some_and(Health::works) {
            return None;
        }
        let why = files_fault
            .as_deref()
            .or(self.lacks_copy.then_some("it has stored no copy"));
        let ahead = before
            .filter(|it| it.behind.is_some())
            .map(|it| &it.machine);
        (ahead != why.map(|_| machine)).then(|| Custody {
            machine: machine.clone(),
            token: holder.token,
            behind: why.map(|why| Behind::new(why, self.copied_ms)),
            ..Custody::default()
        })
    }
}

/// Why a machine without a directory may not get the service.
///
/// Only the machine that ran it last has the right files without a restore. Once that one has no directory either, and
/// no candidate has, the operator has removed the setting on purpose.
pub(crate) fn bar_without_directory(view: &ServiceView, machine: &str) -> Option<String> {
    let others = || view.candidates.values().filter(|it| it.machine != machine);
    let can_run =
        |it: &CandidateRecord| it.fitness > Fitness::Failed && !view.drained.contains(&it.machine);
    let mut synced = others().filter(|it| it.files.is_some());
    let is_barred = match &view.custody {
        None => {
            synced.next().is_some() && view.start.as_ref().is_none_or(|it| it.machine != machine)
        }
        Some(last) if last.machine == machine => last.pins().is_none() && synced.any(can_run),
        Some(last) => {
            // An unfit machine may only have failed to open its directory.
            let has_withdrawn = others().any(|it| {
                it.machine == last.machine && it.fitness != Fitness::Unfit && !can_run(it)
            });
            synced.next().is_some() || !(last.is_unsynced || has_withdrawn)
        }
    };
    is_barred.then(|| "it has no sync-dir, and would start without the service's files: set sync-dir there, or remove it on all machines".to_owned())
}

/// The record that a holder without a directory writes, so that no machine takes the copy for current.
pub(crate) fn custody_without_directory(view: &ServiceView, token: u64) -> Option<Custody> {
    let start = view.start.as_ref().filter(|it| it.token == token)?;
    let before = view
        .custody
        .as_ref()
        .filter(|it| it.token < token || it.token == token && !it.is_unsynced)?;
    let copied_ms = before
        .behind
        .as_ref()
        .map_or(Some(start.since_ms), |it| it.copied_ms);
    let why = format!(
        "{} has run it without sync-dir: set that there, or remove it on all machines",
        start.machine
    );
    Some(Custody {
        machine: start.machine.clone(),
        token,
        is_unsynced: true,
        behind: Some(Behind::new(&why, copied_ms)),
        ..Custody::default()
    })
}
