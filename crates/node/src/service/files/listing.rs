//! A walk through the directory that reads no file.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use cap_std::fs::{Dir, FileType, Metadata, MetadataExt, OpenOptions, OpenOptionsExt};
use rustix::fs::{OFlags, Timespec, Timestamps, UTIME_OMIT, futimens};
use service::files::OWN_FOLDER;

use super::exclude::{ExcludePattern, is_excluded};
use crate::error::{Error, Result};

/// An empty file that is made when the directory has become the service's, and removed before a restore changes it.
pub(super) const MARKER: &[u8] = b".mqraft/marker";

/// An empty file that is there while the directory has changes that could not be stored.
pub(super) const UNSAVED: &[u8] = b".mqraft/unsaved";

/// The directory's [`Proof`](service::files::Proof), in JSON.
pub(super) const PROOF: &[u8] = b".mqraft/generation";

/// An empty file by which an operator says that the directory counts as it is.
pub(super) const KEEP: &[u8] = b".mqraft/keep";

/// Present once a new standby had no other files than the copy, or an operator has chosen the copy.
pub(super) const FOLLOWS: &[u8] = b".mqraft/follows";

/// Present when a service was added over the leftovers of an earlier one, until it is clear which files count.
pub(super) const ADDED: &[u8] = b".mqraft/added";

/// Present on a standby whose files are older than the service's.
pub(super) const OUTDATED: &[u8] = b".mqraft/outdated";

/// An empty file whose modification time is that of the last copy that this directory has stored.
pub(super) const STORED: &[u8] = b".mqraft/stored";

pub(super) const STAGED: &[u8] = b".mqraft/new";
pub(super) const REPLACED: &[u8] = b".mqraft/replaced";
pub(super) const SET_ASIDE: &[u8] = b".mqraft/set-aside";

/// A file that was read so soon after a change can change again without a new stamp: the coarsest times are FAT's.
pub(super) const UNSETTLED_NS: u64 = 2_000_000_000;

/// The stamps of all entries, by path.
pub(super) type Listing = BTreeMap<Vec<u8>, Stamp>;

/// The metadata of an entry. It changes with the content, but for writes within one tick or through a mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) kind: FileType,
    /// The device, and the inode on it.
    pub(super) inode: (u64, u64),
    pub(super) size: u64,
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) modified_ns: u64,
    pub(super) changed_ns: u64,
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Stamp {
        let ns = |seconds: i64, ns: i64| {
            seconds
                .saturating_mul(1_000_000_000)
                .saturating_add(ns)
                .max(0)
                .unsigned_abs()
        };
        Stamp {
            kind: metadata.file_type(),
            inode: (metadata.dev(), metadata.ino()),
            size: metadata.len(),
            mode: metadata.mode() & 0o7777,
            owner: (metadata.uid(), metadata.gid()),
            modified_ns: ns(metadata.mtime(), metadata.mtime_nsec()),
            changed_ns: ns(metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// The open directory.
pub(super) struct Root {
    pub(super) dir: Dir,
    pub(super) path: PathBuf,
}

impl Root {
    pub(super) fn open(path: &Path) -> Result<Root> {
        let dir = Dir::open_ambient_dir(path, cap_std::ambient_authority());
        let path = path.to_owned();
        match dir {
            Ok(dir) => Ok(Root { dir, path }),
            Err(source) => Err(Error::File {
                path,
                operation: "open",
                source,
            }),
        }
    }

    /// Opens the directory, and makes it first if it is missing.
    pub(super) fn create(path: &Path) -> Result<Root> {
        let failed = |source| Error::File {
            path: path.to_owned(),
            operation: "create",
            source,
        };
        std::fs::create_dir_all(path).map_err(failed)?;
        Root::open(path)
    }

    /// Does something with an entry. An error names both.
    pub(super) fn with<T>(
        &self,
        operation: &'static str,
        path: &[u8],
        act: impl FnOnce(&Dir, &Path) -> io::Result<T>,
    ) -> Result<T> {
        act(&self.dir, as_path(path)).map_err(|source| Error::File {
            path: self.path.join(OsStr::from_bytes(path)),
            operation,
            source,
        })
    }

    pub(super) fn stamp(&self, path: &[u8]) -> Option<Stamp> {
        Some(Stamp::of(&self.dir.symlink_metadata(as_path(path)).ok()?))
    }

    /// When the marker was made. Where a file system does not keep that, `chown` changes it too.
    pub(super) fn marker_ns(&self) -> Option<u64> {
        let changed_ns = self.stamp(MARKER)?.changed_ns;
        Some(self.marker_birth_ns().unwrap_or(changed_ns))
    }

    pub(super) fn marker_birth_ns(&self) -> Option<u64> {
        open(&self.dir, as_path(MARKER))
            .and_then(|marker| marker.metadata()?.created())
            .ok()
            .map(ns_of)
    }

    /// Removes a file of `.mqraft` for good, if it is there.
    pub(super) fn remove_mark(&self, mark: &[u8]) -> Result<()> {
        let removed = self.with("remove", mark, |dir, path| {
            unless_gone(dir.remove_file(path))
        })?;
        removed.map_or(Ok(()), |()| self.sync(OWN_FOLDER.as_bytes()))
    }

    pub(super) fn sync(&self, path: &[u8]) -> Result<()> {
        self.with("sync", path, |dir, path| {
            unless_gone(open(dir, path))?.map_or(Ok(()), |file| file.sync_all())
        })
    }

    pub(super) fn sync_all(&self, paths: Vec<&[u8]>) -> Result<()> {
        // A sync of the whole file system also waits for other programs' writes, so it pays only for many files.
        if cfg!(target_os = "linux") && paths.len() > 64 {
            return self.sync_file_system();
        }
        paths.into_iter().try_for_each(|path| self.sync(path))
    }

    pub(super) fn sync_file_system(&self) -> Result<()> {
        #[cfg(target_os = "linux")]
        self.with("sync", b"", |dir, path| {
            Ok(rustix::fs::syncfs(open(dir, path)?)?)
        })?;
        #[cfg(not(target_os = "linux"))]
        rustix::fs::sync();
        Ok(())
    }

    /// Files, folders and symbolic links. It stops soon after it has found `most` of them.
    pub(super) fn list(&self, exclude: &[ExcludePattern], most: usize) -> Result<Listing> {
        self.with("list", b"", |dir, path| dir.symlink_metadata(path))?;
        self.list_from(&[Vec::new()], &Listing::new(), exclude, most)
    }

    /// As [`Root::list`], for the entries `starts` and what lies below them, but for those to `skip`.
    pub(super) fn list_from(
        &self,
        starts: &[Vec<u8>],
        skip: &Listing,
        exclude: &[ExcludePattern],
        most: usize,
    ) -> Result<Listing> {
        let mut found: Vec<_> = starts
            .iter()
            .filter_map(|path| Some((path.clone(), self.stamp(path)?)))
            .collect();
        let is_start: BTreeSet<&Vec<u8>> = starts.iter().collect();
        // Gathered in nearly the order of the map, which is then quick to build.
        let mut listing = Vec::new();
        while let Some((path, stamp)) = found.pop().filter(|_| listing.len() <= most) {
            let is_copied = stamp.kind.is_dir() || stamp.kind.is_file() || stamp.kind.is_symlink();
            let is_foreign = path == OWN_FOLDER.as_bytes() || path == b"lost+found";
            let is_left_out = !path.is_empty() && is_excluded(exclude, &path, stamp.kind.is_dir());
            if !is_copied || is_foreign || is_left_out {
                continue;
            }
            if stamp.kind.is_dir() {
                let mut children = self.with("list", &path, |dir, _| children(dir, &path, skip))?;
                children.retain(|(path, _)| !is_start.contains(path));
                children.sort_unstable_by(|a, b| b.0.cmp(&a.0));
                found.append(&mut children);
            }
            listing.push((path, stamp));
        }
        Ok(listing.into_iter().collect())
    }
}

fn children(dir: &Dir, folder: &[u8], skip: &Listing) -> io::Result<Vec<(Vec<u8>, Stamp)>> {
    let mut children = Vec::new();
    for entry in unless_gone(dir.read_dir(as_path(folder)))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        let path = join(folder, entry.file_name().as_bytes());
        if !skip.contains_key(&path)
            && let Some(metadata) = unless_gone(entry.metadata())?
        {
            children.push((path, Stamp::of(&metadata)));
        }
    }
    Ok(children)
}

/// Sets a file's modification time, in nanoseconds since 1970.
///
/// On 32-bit machines with a glibc before 2.34, `File::set_modified` refuses times after January 2038.
pub(super) fn set_modified(file: &std::fs::File, ns: u64) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        },
        last_modification: Timespec {
            tv_sec: (ns / 1_000_000_000) as _,
            tv_nsec: (ns % 1_000_000_000) as _,
        },
    };
    Ok(futimens(file, &times)?)
}

/// `None` for an entry that was removed, replaced or cut short meanwhile.
pub(super) fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    match result {
        Err(error)
            if matches!(
                error.kind(),
                NotFound | NotADirectory | IsADirectory | UnexpectedEof
            ) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Opens a file or a folder for reading, and does not wait if a named pipe has taken its place.
pub(super) fn open(dir: &Dir, path: &Path) -> io::Result<std::fs::File> {
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    Ok(dir
        .open_with(path, OpenOptions::new().read(true).custom_flags(flags))?
        .into_std())
}

pub(super) fn as_path(path: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(if path.is_empty() { b"." } else { path }))
}

pub(super) fn join(folder: &[u8], name: &[u8]) -> Vec<u8> {
    match folder.is_empty() {
        true => name.to_vec(),
        false => [folder, b"/", name].concat(),
    }
}

/// The clock by which files are stamped, in nanoseconds since 1970.
pub(super) fn wall_ns() -> u64 {
    ns_of(SystemTime::now())
}

fn ns_of(time: SystemTime) -> u64 {
    u64::try_from(
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos(),
    )
    .unwrap_or(u64::MAX)
}
