//! Lets a test undo the unsynced writes to a real directory, as a power cut does.
//!
//! This is for tests of whole nodes, which need real files. It undoes only the contents of files, and always all
//! unsynced bytes. [`CrashDisk`](crate::CrashDisk) also tears writes and undoes changes of names.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::sys::{self, FileExt};

thread_local! {
    static JOURNALS: RefCell<Vec<Weak<Journal>>> = const { RefCell::new(Vec::new()) };
}

/// The writes to one directory that no sync has covered yet.
#[derive(Debug)]
pub struct UnsyncedWrites(Arc<Journal>);

#[derive(Debug)]
struct Journal {
    dir: PathBuf,
    writes: Mutex<Vec<Undo>>,
}

/// The state of a file before one write.
#[derive(Debug)]
struct Undo {
    file: File,
    inode: u64,
    size: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl UnsyncedWrites {
    /// Tracks the files that a [`RealDisk`](crate::RealDisk) opens in `dir` on this thread, until the value is dropped.
    ///
    /// Tracks nothing on Windows, where files have no ids.
    pub fn track(dir: PathBuf) -> UnsyncedWrites {
        let writes = Mutex::default();
        let journal = Arc::new(Journal { dir, writes });
        JOURNALS.with_borrow_mut(|journals| {
            journals.retain(|it| it.strong_count() > 0);
            journals.push(Arc::downgrade(&journal));
        });
        UnsyncedWrites(journal)
    }

    /// Returns each file to the contents that it had at its last sync.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn undo(&self) -> io::Result<()> {
        for undo in self.0.writes().drain(..).rev() {
            undo.file.write_all_at(&undo.bytes, undo.offset)?;
            undo.file.set_len(undo.size)?;
        }
        Ok(())
    }
}

impl Journal {
    fn writes(&self) -> MutexGuard<'_, Vec<Undo>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records the writes to one open file.
#[derive(Debug)]
pub(crate) struct Tracker {
    journal: Arc<Journal>,
    inode: u64,
}

impl Tracker {
    /// Returns `None` unless a test tracks the directory.
    pub(crate) fn find(dir: &Path, name: &str) -> Option<Tracker> {
        let journal = JOURNALS.with_borrow(|journals| {
            let mut live = journals.iter().filter_map(Weak::upgrade);
            live.find(|it| it.dir == dir)
        })?;
        let inode = sys::inode(&dir.join(name))?;
        Some(Tracker { journal, inode })
    }

    pub(crate) fn before_write(&self, file: &File, offset: u64, length: usize) -> io::Result<()> {
        let size = file.metadata()?.len();
        let mut bytes = vec![0; size.saturating_sub(offset).min(length as u64) as usize];
        file.read_exact_at(&mut bytes, offset)?;
        self.journal.writes().push(Undo {
            file: file.try_clone()?,
            inode: self.inode,
            size,
            offset,
            bytes,
        });
        Ok(())
    }

    /// Forgets the file's writes, because it was synced or emptied.
    pub(crate) fn clear(&self) {
        self.journal.writes().retain(|it| it.inode != self.inode);
    }
}

#[cfg(all(test, unix))]
mod tests {
    use crate::{Disk, DiskFile, RealDisk, UnsyncedWrites};

    #[test]
    fn only_writes_since_the_last_sync_are_undone() {
        let dir = tempfile::tempdir().expect("a directory");
        let unsynced = UnsyncedWrites::track(dir.path().to_owned());
        let disk = RealDisk::open(dir.path()).expect("a disk");
        let file = disk.create("log").expect("a file");
        file.write_all_at(b"synced", 0).expect("room");
        let second = disk.open("log").expect("it exists");
        second.sync_data().expect("it syncs");
        file.write_all_at(b"overwritten", 2).expect("room");
        file.write_all_at(b"appended", 13).expect("room");

        unsynced.undo().expect("it is writable");
        let bytes = std::fs::read(dir.path().join("log")).expect("it exists");
        assert_eq!(bytes, b"synced");
    }
}
