//! What can go wrong, by what the operator or the owner can do about it.

use std::path::Path;
use std::{fs, io};

/// An error in opening a data directory. The directory is unchanged, unless the error reports a
/// failed attempt to modify it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process is using the directory.
    #[error(
        "{path} is in use by another process{}: stop that one, or give this node a data directory of its own",
        lock_holder(path).unwrap_or_default()
    )]
    Locked {
        /// The directory.
        path: String,
    },
    /// An I/O operation failed. This does not mean that the data is damaged.
    #[error(
        "cannot {operation} {file}: {source}: {}",
        advice(operation, source, "check permissions and the disk, then start again")
    )]
    Unreadable {
        /// The file or directory.
        file: String,
        /// The operation that failed.
        operation: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The disk is full.
    #[error("no space left for {file}: free some and start again, nothing is lost")]
    DiskFull {
        /// The file that could not be written.
        file: String,
    },
    /// The directory contains unrelated files, and is not a data directory.
    #[error(
        "{path} holds {file}, which is not this program's: choose an empty directory for the node's data"
    )]
    ForeignDirectory {
        /// The directory.
        path: String,
        /// The first such file.
        file: String,
    },
    /// A newer version of this program wrote the directory.
    #[error(
        "{file} has format {found}, this program knows formats up to {supported}: start the newer version again"
    )]
    NewerFormat {
        /// The file.
        file: String,
        /// Its format.
        found: u32,
        /// The newest format that this version can read.
        supported: u32,
    },
    /// The directory belongs to a node of another name or cluster.
    #[error(
        "the data directory belongs to {what} {found:?}, but this node was started as {expected:?}: \
         start it as {found:?} again, or give it a directory of its own"
    )]
    OtherNode {
        /// `"node"` or `"cluster"`.
        what: &'static str,
        /// The name this node was started with.
        expected: String,
        /// The name in the directory.
        found: String,
    },
    /// Stored data is corrupt.
    #[error(
        "{file} is damaged at byte {offset}: {what}: do not delete single files; let this node rejoin \
         with an empty directory, and look at the disk"
    )]
    Rot {
        /// The damaged file.
        file: String,
        /// The byte offset in the file.
        offset: u64,
        /// What is wrong there.
        what: String,
    },
    /// A required file is missing.
    #[error("{file} is missing: put it back, or let this node rejoin with an empty directory")]
    Missing {
        /// The file.
        file: String,
    },
    /// The checksum is correct, but this version cannot decode the data.
    #[error(
        "{file} holds at byte {offset} what this version cannot read ({what}): start the version that \
         wrote it"
    )]
    Undecodable {
        /// The file.
        file: String,
        /// The byte offset in the file.
        offset: u64,
        /// The decoding error.
        what: String,
    },
}

/// The reason why a write to disk failed. The node must then stop, because the disk's contents are unknown until the
/// directory is opened again.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The disk is full.
    #[error(
        "no space left for {file}: nothing acknowledged is lost; free some and start the node again"
    )]
    DiskFull {
        /// The file that could not be written.
        file: String,
    },
    /// The disk refused a write or a sync. A sync is never tried again: after a failure the page
    /// cache may have dropped the bytes, and the next sync would report success without them.
    #[error(
        "cannot {operation} {file}: {source}: the node must stop; {}",
        advice(operation, source, "check the disk")
    )]
    Failed {
        /// The file or directory.
        file: String,
        /// The operation that failed.
        operation: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An earlier write failed, so this one was not tried.
    #[error("the store is closed since an earlier write failed: {first}")]
    Closed {
        /// The error of the earlier write.
        first: String,
    },
    /// The batch is larger than a log file may be.
    #[error("a batch of {size} bytes is above the largest that the log takes, {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The largest size in bytes.
        limit: usize,
    },
}

/// The path of the data directory leads to another directory than the one that was opened.
pub(crate) fn replaced() -> io::Error {
    io::Error::new(
        io::ErrorKind::StaleNetworkFileHandle,
        "the data directory was replaced, or a disk was mounted over it",
    )
}

/// What to do about an error of the disk; `usual` where the error does not tell.
fn advice(operation: &str, error: &io::Error, usual: &'static str) -> &'static str {
    if error.kind() == io::ErrorKind::StaleNetworkFileHandle {
        return "start it again once all disks are mounted";
    }
    if operation == "read" && error.raw_os_error() == Some(crate::sys::UNREADABLE) {
        return "do not delete single files; replace the disk, and let this node rejoin with an empty directory";
    }
    #[cfg(windows)]
    if error.raw_os_error() == Some(crate::sys::ERROR_SHARING_VIOLATION) {
        return "another program has the file open; exclude the data directory from backups and virus scans, and start again";
    }
    if error.kind() == io::ErrorKind::InvalidFilename {
        return "check the path for its length, and for quotes or unescaped backslashes";
    }
    usual
}

/// What an operation on the disk gave, before it is known what it was for.
#[derive(Debug)]
pub(crate) struct DiskError {
    pub(crate) file: String,
    pub(crate) operation: &'static str,
    pub(crate) source: io::Error,
}

impl DiskError {
    fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> OpenError {
        if error.is_full() {
            return OpenError::DiskFull { file: error.file };
        }
        OpenError::Unreadable {
            file: error.file,
            operation: error.operation,
            source: error.source,
        }
    }
}

impl From<DiskError> for WriteError {
    fn from(error: DiskError) -> WriteError {
        if error.is_full() {
            return WriteError::DiskFull { file: error.file };
        }
        WriteError::Failed {
            file: error.file,
            operation: error.operation,
            source: error.source,
        }
    }
}

/// Names the file and the operation that an I/O error belongs to.
pub(crate) trait Doing<T> {
    fn doing(self, operation: &'static str, file: &str) -> Result<T, DiskError>;
}

impl<T> Doing<T> for io::Result<T> {
    fn doing(self, operation: &'static str, file: &str) -> Result<T, DiskError> {
        self.map_err(|source| DiskError {
            file: file.to_owned(),
            operation,
            source,
        })
    }
}

/// Names the process that has locked a directory, if Linux shows it.
fn lock_holder(directory: &str) -> Option<String> {
    let inode = crate::sys::inode(&Path::new(directory).join(crate::LOCK))?;
    let (locks, file) = (fs::read_to_string("/proc/locks").ok()?, format!(":{inode}"));
    let pid: u32 =
        locks
            .lines()
            .find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
                [_, "FLOCK", _, _, pid, it, ..] if it.ends_with(&file) => pid.parse().ok(),
                _ => None,
            })?;
    if pid == std::process::id() {
        return Some(", or by another node of this one".to_owned());
    }
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(format!(" ({}, pid {pid})", name.trim().escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_to_do_depends_on_what_the_disk_said() {
        let said = |operation, code| {
            let failed: io::Result<()> = Err(io::Error::from_raw_os_error(code));
            let error = failed.doing(operation, "wal-1").expect_err("an error");
            OpenError::from(error).to_string()
        };
        let unreadable_sector = said("read", crate::sys::UNREADABLE);
        assert!(
            unreadable_sector.contains("replace the disk"),
            "{unreadable_sector}"
        );
        for other in [said("read", 13), said("open", crate::sys::UNREADABLE)] {
            assert!(other.contains("then start again"), "{other}");
        }
    }
}
