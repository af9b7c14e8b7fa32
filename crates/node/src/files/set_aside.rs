//! The snapshots that a node keeps in its data directory when its history has lost to a take-over.

use std::path::{Path, PathBuf};

use replica::Survivor;
use store::{RealDisk, Store};

use super::archive::{unreadable, write_snapshot};
use crate::error::Result;

const PREFIX: &str = "set-aside-";
const SUFFIX: &str = ".snapshot";

/// Saves all that the directory's log holds, and returns the file. No node may run on the directory. `root` is the
/// cluster's `<prefix>/<cluster>`.
pub(crate) fn keep_state(data_dir: &Path, root: &str) -> Result<PathBuf> {
    let disk = RealDisk::read_only(data_dir).map_err(|source| unreadable(data_dir, source))?;
    let store::Recovered {
        identity, durable, ..
    } = Store::read(&disk)?;
    let survivor = Survivor::read(identity.formation.as_deref(), &durable)?;
    // Numbered, since the clock of a machine that has just booted may not be set.
    let number = numbers(data_dir).max().unwrap_or(0).saturating_add(1);
    let path = path_of(data_dir, number);
    write_snapshot(&path, &survivor.into_snapshot(root, &identity.name))?;
    Ok(path)
}

/// The newest snapshot that the operator has not removed.
pub(crate) fn newest(data_dir: &Path) -> Option<PathBuf> {
    Some(path_of(data_dir, numbers(data_dir).max()?))
}

fn path_of(data_dir: &Path, number: u64) -> PathBuf {
    data_dir.join(format!("{PREFIX}{number}{SUFFIX}"))
}

fn numbers(data_dir: &Path) -> impl Iterator<Item = u64> {
    let files = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    files.filter_map(|file| {
        let name = file.file_name().into_string().ok()?;
        let number = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
        number.parse().ok()
    })
}
