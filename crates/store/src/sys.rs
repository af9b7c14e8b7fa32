//! The file operations that differ between Unix and Windows.

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

#[cfg(unix)]
mod unix {
    use std::fs::{self, File, OpenOptions};
    use std::io;
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
    use std::path::Path;

    pub(crate) use std::fs::remove_file;
    pub use std::fs::rename;
    pub(crate) use std::os::unix::fs::FileExt;

    /// The error of an unreadable sector: `EIO`, which has no [`io::ErrorKind`].
    pub(crate) const UNREADABLE: i32 = 5;

    /// Options for a file that only its owner can read.
    pub(crate) fn data_options() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(0o600);
        options
    }

    pub(crate) fn inode(path: &Path) -> Option<u64> {
        Some(fs::metadata(path).ok()?.ino())
    }

    pub(crate) fn lock_options() -> OpenOptions {
        data_options()
    }

    /// Whether `path` still leads to the open lock file.
    pub(crate) fn is_lock_at(lock: &File, path: &Path) -> io::Result<bool> {
        let (open, found) = (lock.metadata()?, fs::metadata(path)?);
        Ok((open.dev(), open.ino()) == (found.dev(), found.ino()))
    }

    pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    /// Gives a file that root owns to the owner of its directory, so that a service with its own user can read it.
    ///
    /// # Errors
    /// Fails if the file cannot be examined, or if this process may not change its owner.
    pub fn leave_to_owner(file: &File, path: &Path) -> io::Result<()> {
        let path = std::path::absolute(path)?;
        let owner = path.parent().unwrap_or(&path).metadata()?;
        match file.metadata()?.uid() == 0 && owner.uid() != 0 {
            true => fchown(file, Some(owner.uid()), Some(owner.gid())),
            false => Ok(()),
        }
    }
}

#[cfg(windows)]
mod windows {
    use std::fs::{self, File, OpenOptions};
    use std::io;
    use std::os::windows::fs::{FileExt as _, OpenOptionsExt};
    use std::path::Path;
    use std::time::{Duration, Instant};

    const ERROR_INVALID_FUNCTION: i32 = 1;
    const ERROR_ACCESS_DENIED: i32 = 5;
    pub(crate) const ERROR_SHARING_VIOLATION: i32 = 32;
    const FILE_SHARE_READ_WRITE: u32 = 0x3;
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

    /// The error of an unreadable sector: `ERROR_CRC`.
    pub(crate) const UNREADABLE: i32 = 23;

    /// How long a virus scanner or an indexer may keep a file from being renamed or removed.
    const SHARING_TIMEOUT: Duration = Duration::from_secs(2);

    /// Positioned reads and writes, named as on Unix.
    pub(crate) trait FileExt {
        fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    }

    impl FileExt for File {
        fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
            let mut done = 0;
            while done < buffer.len() {
                match self.seek_read(&mut buffer[done..], offset + done as u64)? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    count => done += count,
                }
            }
            Ok(())
        }

        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            let mut done = 0;
            while done < bytes.len() {
                match self.seek_write(&bytes[done..], offset + done as u64)? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    count => done += count,
                }
            }
            Ok(())
        }
    }

    /// A new file inherits the access list of its directory.
    pub(crate) fn data_options() -> OpenOptions {
        OpenOptions::new()
    }

    /// Without `FILE_SHARE_DELETE`, an open file cannot be renamed or removed, and neither can its directory.
    pub(crate) fn lock_options() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.share_mode(FILE_SHARE_READ_WRITE);
        options
    }

    pub(crate) fn inode(_: &Path) -> Option<u64> {
        None
    }

    /// Whether `path` still leads to the open lock file. A link on the way can have changed. The standard library has no
    /// file ids on Windows, so creation times stand in for them.
    pub(crate) fn is_lock_at(lock: &File, path: &Path) -> io::Result<bool> {
        Ok(lock.metadata()?.created()? == fs::metadata(path)?.created()?)
    }

    /// Replaces `to`. Windows documents a file's metadata as durable once the file is flushed, so this flushes it.
    ///
    /// # Errors
    /// Fails if the disk does, or if another program keeps one of the files open.
    pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        retry_while_shared(|| fs::rename(&from, &to))?;
        retry_while_shared(|| OpenOptions::new().write(true).open(&to))?.sync_all()
    }

    pub(crate) fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
        retry_while_shared(|| fs::remove_file(&path))
    }

    /// Flushes a directory if the file system can. Acknowledged data depends only on [`rename`].
    pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
        match options.open(path).and_then(|dir| dir.sync_all()) {
            Err(error)
                if is_shared(&error) || error.raw_os_error() == Some(ERROR_INVALID_FUNCTION) =>
            {
                Ok(())
            }
            flushed => flushed,
        }
    }

    /// Does nothing, because the file has inherited the access list of its directory.
    ///
    /// # Errors
    /// Never fails on Windows.
    pub fn leave_to_owner(_: &File, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn is_shared(error: &io::Error) -> bool {
        matches!(
            error.raw_os_error(),
            Some(ERROR_ACCESS_DENIED | ERROR_SHARING_VIOLATION)
        )
    }

    fn retry_while_shared<T>(operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let started = Instant::now();
        loop {
            match operation() {
                Err(error) if is_shared(&error) && started.elapsed() < SHARING_TIMEOUT => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                result => return result,
            }
        }
    }
}
