//! Whether this process could copy and restore `sync-dir`, without touching it.

use std::path::{Path, PathBuf};

use host::escape::for_shell;
use host::process::program::may;
use host::process::user::own_account;
use raft_over_mqtt::service::SyncSettings;
use rustix::fs::Access;
use service::files::{MAX_SYNCED_ENTRIES, OWN_FOLDER};

const ALL: Access = Access::READ_OK
    .union(Access::WRITE_OK)
    .union(Access::EXEC_OK);

/// `is_made`: root makes the directory for the service's user if it is missing.
pub(super) fn fault(settings: &SyncSettings, is_made: bool) -> Option<String> {
    let dir = &settings.path;
    let existing = dir.ancestors().find(|it| it.symlink_metadata().is_ok())?;
    let needs = |what, path: &Path, access| {
        let error = may(path, access).err()?;
        let (user, quoted) = (for_shell(&own_account()), for_shell(&dir.to_string_lossy()));
        let remedy = match existing == dir {
            true => format!("give it to that user with `chown -R {user}: {quoted}`"),
            false => format!("create it with `install -d -o {user} {quoted}`"),
        };
        Some(format!(
            "the service's user cannot {what} {}: {error}; {remedy}, or name another directory",
            path.display()
        ))
    };
    if !existing.is_dir() {
        return Some(format!("{} is no directory", existing.display()));
    }
    if existing != dir {
        return needs("make it in", existing, Access::WRITE_OK | Access::EXEC_OK)
            .filter(|_| !is_made);
    }
    let own = Some(dir.join(OWN_FOLDER)).filter(|own| own.exists());
    let mut written = [dir.clone()].into_iter().chain(own);
    let unwritable = written.find_map(|dir| needs("write", &dir, ALL));
    unwritable.or_else(|| {
        copied(settings)
            .iter()
            .find_map(|path| needs("read", path, Access::READ_OK))
    })
}

/// The files and folders that are copied, up to the limit of a copy.
fn copied(settings: &SyncSettings) -> Vec<PathBuf> {
    let (mut found, mut folders) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(folder) = folders.pop() {
        let entries = settings
            .path
            .join(&folder)
            .read_dir()
            .into_iter()
            .flatten()
            .flatten();
        for entry in entries.take(MAX_SYNCED_ENTRIES - found.len()) {
            let path = folder.join(entry.file_name());
            let Ok(kind) = entry.file_type() else {
                continue;
            };
            if (kind.is_dir() || kind.is_file()) && !settings.leaves_out(&path, kind.is_dir()) {
                found.push(entry.path());
                folders.extend(kind.is_dir().then_some(path));
            }
        }
    }
    found
}
