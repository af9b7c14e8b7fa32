//! Keeps a leader's [`Resumption`] for the next process on its data directory.
//!
//! The file changes several times a second, so it is in `/dev/shm`, where it wears out no disk. Its name follows from
//! the boot, the node id and the inode of the directory's lock. A process that finds the file therefore holds the very
//! lock that its writer held, which proves that the writer has ended. A copy of the directory finds none.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use raft::NodeKey;
use replica::Resumption;

const FOLDER: &str = "/dev/shm";
const PREFIX: &str = ".mqraft-resume-";

/// Every value is padded to this length, so that one write replaces it.
const SIZE: usize = 64;

/// No right to lead lasts longer, so an older file that no process has open is of no use.
const USELESS_AFTER: Duration = Duration::from_mins(10);

pub(crate) struct ResumeFile {
    path: PathBuf,
    /// Opened once there is something to keep.
    file: Option<File>,
    stored: Resumption,
}

impl ResumeFile {
    /// Reads the file of a data directory that this process has locked. Returns `None` if the system has no boot id.
    pub(crate) fn open(data_dir: &Path, key: NodeKey) -> Option<ResumeFile> {
        let boot = super::system_state::boot()?;
        let lock = fs::metadata(data_dir.join(store::LOCK)).ok()?;
        let identity = format!("{boot} {key:?} {} {}", lock.dev(), lock.ino());
        let name = replica::hex(&replica::sha256(identity.as_bytes())[..16]);
        // The clock of a simulation starts anew with each run.
        let folder = match mqtt::rt::is_simulated() {
            true => data_dir,
            false => Path::new(FOLDER),
        };
        let path = folder.join(format!("{PREFIX}{name}"));
        let (file, mut bytes) = (open_own(&path, false).ok(), [0; SIZE]);
        let is_whole = (file.as_ref()).is_some_and(|mut it| it.read_exact(&mut bytes).is_ok());
        let stored = match is_whole {
            true => Resumption::from_bytes(&bytes[1..=usize::from(bytes[0]).min(SIZE - 1)]),
            false => Resumption::default(),
        };
        remove_useless(folder);
        Some(ResumeFile { path, file, stored })
    }

    pub(crate) fn stored(&self) -> Resumption {
        self.stored
    }

    /// Replaces the value. If that fails, the next process finds none.
    pub(crate) fn store(&mut self, resumption: Resumption) {
        if std::mem::replace(&mut self.stored, resumption) == resumption {
            return;
        }
        if self.file.is_none() {
            self.file = open_own(&self.path, true).ok();
        }
        let mut bytes = resumption.to_bytes();
        bytes.insert(0, bytes.len() as u8);
        bytes.resize(SIZE, 0);
        if (self.file.as_ref()).is_some_and(|it| it.write_all_at(&bytes, 0).is_err()) {
            self.file = None;
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Opens and locks a file that no other user can have written, although all of them may create files in its folder.
fn open_own(path: &Path, creates: bool) -> io::Result<File> {
    let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(creates)
        .mode(0o600)
        .custom_flags(flags.bits() as i32)
        .open(path)?;
    let found = file.metadata()?;
    if found.uid() != rustix::process::geteuid().as_raw() || found.nlink() != 1 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    file.try_lock_shared()?;
    Ok(file)
}

fn remove_useless(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && age() > Some(USELESS_AFTER)
            && open_own(&entry.path(), false).is_ok_and(|file| file.try_lock().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> testkit::TempDir {
        let dir = testkit::temp_dir();
        fs::write(dir.path().join(store::LOCK), "").unwrap();
        dir
    }

    fn value() -> Resumption {
        let (epoch, right) = (None::<u8>, Some((7_u64, 9_u64)));
        let value = Resumption::from_bytes(&minicbor::to_vec((epoch, right)).unwrap());
        assert_ne!(value, Resumption::default());
        value
    }

    #[test]
    fn only_the_same_node_on_the_same_directory_finds_the_value() {
        let (original, copy) = (directory(), directory());
        let mut file = ResumeFile::open(original.path(), NodeKey(1)).unwrap();
        file.store(value());
        let found = |dir: &Path, key| ResumeFile::open(dir, NodeKey(key)).unwrap().stored();
        assert_eq!(found(original.path(), 1), value());
        assert_eq!(found(original.path(), 2), Resumption::default());
        assert_eq!(found(copy.path(), 1), Resumption::default());

        fs::write(&file.path, [0xff; SIZE]).unwrap();
        assert_eq!(found(original.path(), 1), Resumption::default());
        fs::remove_file(&file.path).unwrap();
    }

    #[test]
    fn a_link_is_not_followed_and_only_old_unused_files_are_removed() {
        let dir = testkit::temp_dir();
        let path = |name: &str| dir.path().join(format!("{PREFIX}{name}"));
        let long_ago = std::time::SystemTime::now() - 2 * USELESS_AFTER;
        let [unused, _used] = ["unused", "used"].map(|name| {
            let file = open_own(&path(name), true).unwrap();
            file.set_modified(long_ago).unwrap();
            file
        });
        // A child that another test spawns may hold a copy of the descriptor for a moment.
        unused.unlock().unwrap();
        open_own(&path("new"), true).unwrap();
        std::os::unix::fs::symlink(path("new"), path("link")).unwrap();
        assert!(open_own(&path("link"), true).is_err());
        remove_useless(dir.path());
        assert_eq!(
            ["unused", "used", "new"].map(|it| path(it).exists()),
            [false, true, true]
        );
    }
}
