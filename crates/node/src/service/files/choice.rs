//! An operator's choice between a new machine's own files and the service's.

use std::path::Path;

use super::anchor::create;
use super::listing::{ADDED, FOLLOWS, KEEP, MARKER, OUTDATED, PROOF, Root, STORED};
use crate::error::{Error, Result};

fn has_run_service(root: &Root) -> bool {
    root.stamp(MARKER).or(root.stamp(PROOF)).is_some()
}

/// Whether any files in this directory are a user's, and not an earlier state of the service's.
pub(super) fn needs_choice(root: &Root) -> bool {
    !has_run_service(root) && root.stamp(FOLLOWS).or(root.stamp(OUTDATED)).is_none()
}

/// Records that a service is being added to this directory, or withdraws that. The marks of an earlier service then no
/// longer show whose files these are. This blocks.
///
/// # Errors
/// Fails if the directory does not exist or cannot be written.
pub fn mark_added(dir: &Path, is_added: bool) -> Result<()> {
    let root = Root::open(dir)?;
    match is_added && !needs_choice(&root) {
        true => create(&root, ADDED),
        false => root.remove_mark(ADDED),
    }
}

/// Records which files count when the service first starts in this directory. This blocks.
///
/// # Errors
/// Fails if the service has already run there, or if the directory cannot be written.
pub fn choose_files(dir: &Path, keeps_own: bool) -> Result<()> {
    let root = Root::open(dir)?;
    if has_run_service(&root) && root.stamp(ADDED).is_none() {
        return Err(Error::Refused(format!(
            "the service has already run in {}: choose on a machine to which it was just added",
            dir.display()
        )));
    }
    let (mark, others): (_, &[_]) = if keeps_own {
        (KEEP, &[FOLLOWS, OUTDATED])
    } else {
        (FOLLOWS, &[KEEP, ADDED, STORED])
    };
    others
        .iter()
        .try_for_each(|other| root.remove_mark(other))?;
    create(&root, mark)
}
