//! Removes the data directories that a program leaves behind if it takes a new name at each start.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use store::{RealDisk, Store};

use crate::files::{archive, set_aside};

/// A directory is abandoned once so many others were made since it was last written.
const SUCCESSORS: usize = 8;

/// How many directories one call reads.
const MAX_EXAMINED: usize = 32;

struct DataDir {
    path: PathBuf,
    made: SystemTime,
    written: SystemTime,
}

impl DataDir {
    /// `None` for anything but a node's directory.
    fn read(path: PathBuf) -> Option<DataDir> {
        let modified = |file: PathBuf| fs::metadata(file).ok()?.modified().ok();
        let made = modified(path.join("identity"))?;
        let files = fs::read_dir(&path).ok()?.flatten();
        let written = files.filter_map(|file| modified(file.path())).max()?;
        Some(DataDir {
            path,
            made,
            written,
        })
    }
}

/// Removes the abandoned data directories in this folder that no process uses, and that hold no keys.
pub fn remove_abandoned(folder: &Path) {
    remove_if(folder, is_free_of_keys);
}

fn remove_if(folder: &Path, is_disposable: fn(&Path) -> bool) {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut dirs: Vec<DataDir> = entries
        .filter_map(|dir| DataDir::read(dir.path()))
        .collect();
    dirs.sort_by_key(|dir| std::cmp::Reverse(dir.made));
    let Some(successor) = dirs.get(SUCCESSORS - 1) else {
        return;
    };
    for dir in dirs
        .iter()
        .filter(|dir| dir.written < successor.made)
        .take(MAX_EXAMINED)
    {
        if let Ok(lock) = File::open(dir.path.join("LOCK"))
            && lock.try_lock().is_ok()
        {
            if !is_disposable(&dir.path) {
                // Closing is not enough: a child that another thread is starting shares the file until its `exec`.
                let _ = lock.unlock();
                continue;
            }
            let _ = fs::remove_dir_all(&dir.path);
            if cfg!(windows) {
                // Some file systems remove the lock file only when it is closed.
                drop(lock);
                let _ = fs::remove_dir(&dir.path);
            }
        }
    }
}

/// A directory that cannot be read may hold keys.
fn is_free_of_keys(dir: &Path) -> bool {
    let is_empty = || {
        Store::read(&RealDisk::peek(dir))
            .is_ok_and(|it| it.durable.snapshot.is_none() && it.durable.entries.is_empty())
    };
    set_aside::newest(dir).is_none()
        && archive::peek(dir).map_or_else(is_empty, |state| !state.has_user_keys())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_what_many_have_followed_and_none_uses_is_removed() {
        let folder = testkit::temp_dir();
        let make = |name: &str, made: u64, written: u64| {
            let dir = folder.path().join(name);
            fs::create_dir(&dir).unwrap();
            for (file, at) in [("identity", made), ("LOCK", written)] {
                let at = SystemTime::UNIX_EPOCH + Duration::from_secs(at);
                let file = File::create(dir.join(file)).unwrap();
                file.set_modified(at).unwrap();
            }
            dir
        };
        let abandoned = make("abandoned", 1, 2);
        let mut kept = vec![make("stopped", 1, 100), make("running", 1, 2)];
        let lock = File::open(kept[1].join("LOCK")).unwrap();
        lock.lock().unwrap();
        kept.extend((10..18).map(|at| make(&format!("new-{at}"), at, at)));
        kept.push(folder.path().join("foreign"));
        fs::create_dir(folder.path().join("foreign")).unwrap();
        remove_abandoned(folder.path());
        assert!(abandoned.exists(), "it cannot be read");
        remove_if(folder.path(), |_| true);
        assert!(!abandoned.exists());
        assert!(kept.iter().all(|dir| dir.exists()));
    }
}
