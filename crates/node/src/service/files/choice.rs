//! An operator's choice between a new machine's own files and the service's.

use std::path::Path;

use super::anchor::create;
use super::listing::{FOLLOWS, KEEP, MARKER, OUTDATED, PROOF, Root};
use crate::error::{Error, Result};

fn has_run_service(root: &Root) -> bool {
    root.stamp(MARKER).or(root.stamp(PROOF)).is_some()
}

/// Whether any files in this directory are a user's, and not an earlier state of the service's.
pub(super) fn needs_choice(root: &Root) -> bool {
    !has_run_service(root) && root.stamp(FOLLOWS).or(root.stamp(OUTDATED)).is_none()
}

/// Records which files count when the service first starts in this directory. This blocks.
///
/// # Errors
/// Fails if the service has already run there, or if the directory cannot be written.
pub fn choose_files(dir: &Path, keeps_own: bool) -> Result<()> {
    let root = Root::open(dir)?;
    if has_run_service(&root) {
        return Err(Error::Refused(format!(
            "the service has already run in {}: choose on the machine that `mqraft status` names",
            dir.display()
        )));
    }
    let (mark, others): (_, &[_]) = if keeps_own {
        (KEEP, &[FOLLOWS, OUTDATED])
    } else {
        (FOLLOWS, &[KEEP])
    };
    others
        .iter()
        .try_for_each(|other| root.remove_mark(other))?;
    create(&root, mark)
}
