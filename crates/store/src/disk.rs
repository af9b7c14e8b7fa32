//! A directory as the store needs it: the seam where the simulator puts a crashing disk.
//!
//! The trait is as small as the store allows, so that its second implementation,
//! `CrashDisk`, can say for each operation what a power cut leaves of it. The
//! rules both keep: bytes are durable after [`DiskFile::sync_data`], names after
//! [`Disk::sync_dir`], and before that anything may or may not be there.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::error::replaced;
use crate::files;
use crate::sys::{self, FileExt, leave_to_owner};
use crate::unsynced::Tracker;

/// One flat directory of files.
pub trait Disk {
    /// An open file of this disk.
    type File: DiskFile;

    /// The directory, for messages.
    fn describe(&self) -> String;

    /// Takes the directory for this process until the disk is dropped.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] when another holds it; whatever the disk says otherwise.
    fn lock(&mut self) -> io::Result<()>;

    /// The names of all files except the lock, in order.
    ///
    /// # Errors
    /// What the disk says.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file to read and write.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] when there is none; whatever the disk says otherwise.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Makes an empty file, in place of one of that name. The name is durable after
    /// [`Disk::sync_dir`].
    ///
    /// # Errors
    /// What the disk says.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Gives a file another name, in place of a file that has it. Durable after
    /// [`Disk::sync_dir`]; until then the old state may come back, never half of each.
    ///
    /// # Errors
    /// What the disk says.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// What the disk says.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the names durable.
    ///
    /// # Errors
    /// What the disk says.
    fn sync_dir(&self) -> io::Result<()>;
}

/// An open file, read and written at explicit offsets.
pub trait DiskFile {
    /// The file's length in bytes.
    ///
    /// # Errors
    /// What the disk says.
    fn size(&self) -> io::Result<u64>;

    /// Fills `buffer` from `offset` on.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] when the file ends before that; what the disk says otherwise.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, growing the file where needed.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] when there is no room; what the disk says otherwise.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes everything written so far durable, and the length with it (`fdatasync`).
    ///
    /// # Errors
    /// What the disk says. After an error the bytes may be gone even if a later call succeeds.
    fn sync_data(&self) -> io::Result<()>;
}

/// The whole of `file`, which the caller has found to be `size` bytes long.
pub(crate) fn read_all(file: &impl DiskFile, size: u64) -> io::Result<Vec<u8>> {
    let size = usize::try_from(size).map_err(|_| io::ErrorKind::OutOfMemory)?;
    let mut bytes = Vec::new();
    // A damaged directory may hold a file of any size: an error is better than an abort.
    bytes
        .try_reserve_exact(size)
        .map_err(|_| io::ErrorKind::OutOfMemory)?;
    bytes.resize(size, 0);
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// A directory of the file system.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// Nothing in it is to change.
    read_only: bool,
    /// Held for as long as the disk is: the kernel lets go of it when the process ends.
    lock: Option<File>,
}

/// The name of the file that a process locks while it uses the directory.
pub const LOCK: &str = "LOCK";

/// What stands in it while a process has the directory, and after one that was killed.
const IN_USE: &[u8] = b"in use\n";

impl RealDisk {
    /// The directory at `path`, made where it does not exist.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn open(path: impl AsRef<Path>) -> io::Result<RealDisk> {
        let path = path.as_ref().to_path_buf();
        if !path.is_dir() {
            fs::create_dir_all(&path)?;
            // The new name is durable only once its parent is; deeper ancestors are the operator's.
            if let Some(parent) = fs::canonicalize(&path)?.parent() {
                sys::sync_dir(parent)?;
            }
        }
        Ok(RealDisk {
            path,
            read_only: false,
            lock: None,
        })
    }

    /// The directory at `path`, read only and without its lock, so that its node can run or start meanwhile. Reading may
    /// then fail.
    pub fn peek(path: impl AsRef<Path>) -> RealDisk {
        RealDisk {
            path: path.as_ref().to_path_buf(),
            read_only: true,
            lock: None,
        }
    }

    /// The directory at `path` to be read only, held so that no node starts on it meanwhile. It may
    /// stand on a medium that cannot be written.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] when a node has it; [`io::ErrorKind::NotADirectory`] or what
    /// the disk says when there is no such directory.
    pub fn read_only(path: impl AsRef<Path>) -> io::Result<RealDisk> {
        let path = path.as_ref().to_path_buf();
        if !fs::metadata(&path)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let lock = match File::open(path.join(LOCK)) {
            Ok(lock) => Some(lock),
            // A copy may lack it; no node runs on a directory without one.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if let Some(lock) = &lock {
            // Shared: NFS locks exclusively only what is open for writing.
            lock.try_lock_shared().map_err(|error| match error {
                TryLockError::WouldBlock => io::ErrorKind::WouldBlock.into(),
                TryLockError::Error(error) => error,
            })?;
        }
        Ok(RealDisk {
            path,
            read_only: true,
            lock,
        })
    }

    /// The first file because of which the directory at `path` is not a new node's to use. There is none in an empty
    /// directory, in one whose node was given up, and where there is no directory.
    ///
    /// # Errors
    /// What the disk says.
    pub fn first_in_use(path: impl AsRef<Path>) -> io::Result<Option<String>> {
        let disk = RealDisk {
            path: path.as_ref().to_path_buf(),
            read_only: true,
            lock: None,
        };
        match disk.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            names => Ok(files::first_in_use(names?)),
        }
    }

    /// Whether the last process that had the directory did not close it: it was killed, it crashed, or power
    /// failed. To be asked before the directory is locked.
    pub fn was_interrupted(&self) -> bool {
        self.lock.is_none() && fs::read(self.path.join(LOCK)).is_ok_and(|mark| mark == IN_USE)
    }

    /// Opens a file, and creates it if it does not exist.
    fn make(&self, name: &str, options: &mut OpenOptions) -> io::Result<File> {
        let path = self.path.join(name);
        let file = options.read(true).write(true).create(true).open(&path)?;
        // Where that is not allowed, it stays root's.
        let _ = leave_to_owner(&file, &path);
        Ok(file)
    }

    /// Refuses a change of names in a directory to be read only, and in one that is not the one that was locked: the
    /// path may lead to the files of another node by now.
    fn check_directory(&self) -> io::Result<()> {
        if self.read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let Some(lock) = &self.lock else {
            return Ok(());
        };
        match sys::is_lock_at(lock, &self.path.join(LOCK)) {
            Ok(true) => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Err(replaced()),
        }
    }
}

impl Drop for RealDisk {
    fn drop(&mut self) {
        let Some(lock) = &self.lock else {
            return;
        };
        if !self.read_only {
            let _ = lock.set_len(0);
        }
        // Closing is not enough: a process that another thread is starting shares the lock until its `exec`.
        let _ = lock.unlock();
    }
}

impl Disk for RealDisk {
    type File = RealFile;

    fn describe(&self) -> String {
        self.path.display().to_string()
    }

    fn lock(&mut self) -> io::Result<()> {
        self.check_directory()?;
        let file = self.make(LOCK, &mut sys::lock_options())?;
        match file.try_lock() {
            Ok(()) => {
                // Only a hint for the log of the next process: a full disk need not take it.
                let _ = file.write_all_at(IN_USE, 0);
                self.lock = Some(file);
                Ok(())
            }
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name != LOCK {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let file = OpenOptions::new()
            .read(true)
            .write(!self.read_only)
            .open(self.path.join(name))?;
        let tracker = Tracker::find(&self.path, name);
        Ok(RealFile { file, tracker })
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        self.check_directory()?;
        let file = self.make(name, sys::data_options().truncate(true))?;
        let tracker = Tracker::find(&self.path, name).inspect(Tracker::clear);
        Ok(RealFile { file, tracker })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_directory()?;
        sys::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_directory()?;
        sys::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.check_directory()?;
        sys::sync_dir(&self.path)
    }
}

/// A file of a [`RealDisk`].
#[derive(Debug)]
pub struct RealFile {
    file: File,
    /// `None` outside of tests that simulate power cuts.
    tracker: Option<Tracker>,
}

impl DiskFile for RealFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(tracker) = &self.tracker {
            tracker.before_write(&self.file, offset, bytes.len())?;
        }
        self.file.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        if let Some(tracker) = &self.tracker {
            tracker.clear();
        }
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As when root restores a snapshot into the directory of a service.
    #[cfg(unix)]
    #[test]
    fn files_are_for_the_owner_of_the_directory_alone() {
        use std::os::unix::fs::MetadataExt;

        let dir = tempfile::tempdir().expect("a directory");
        let is_root = fs::metadata(dir.path()).expect("it is there").uid() == 0;
        let owner = match is_root {
            true => {
                std::os::unix::fs::chown(dir.path(), Some(4_321), Some(4_321)).expect("root may");
                4_321
            }
            false => fs::metadata(dir.path()).expect("it is there").uid(),
        };
        let mut disk = RealDisk::open(dir.path()).expect("a disk");
        disk.lock().expect("it is free");
        drop(disk.create("log").expect("a file"));
        for name in [LOCK, "log"] {
            let file = fs::metadata(dir.path().join(name)).expect("it was made");
            assert_eq!((file.mode() & 0o777, file.uid()), (0o600, owner), "{name}");
        }
    }

    #[test]
    fn a_closed_directory_is_free_although_a_child_inherited_its_lock() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut disk = RealDisk::open(dir.path()).expect("a disk");
        disk.lock().expect("it is free");
        let lock = disk.lock.as_ref().expect("it is locked");
        let _inherited = lock.try_clone().expect("a second descriptor");
        drop(disk);
        let mut disk = RealDisk::open(dir.path()).expect("a disk");
        disk.lock().expect("it is free again");
    }
}
