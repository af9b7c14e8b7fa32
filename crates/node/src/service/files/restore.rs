//! Making the directory equal to a copy. No content is lost: a file that differs goes into a folder below `.mqraft`.
//!
//! New files are written first, so a full disk changes nothing. The marker is absent from the first change until all is
//! on the disk, so a directory that a power cut has left half restored never counts as the service's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions, TryLockError};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use cap_std::fs::{DirBuilder, DirBuilderExt, OpenOptions};
use service::files::{ChunkId, Content, Entry, Manifest, OWN_FOLDER, Takeover, parent};

use super::listing::{
    ADDED, KEEP, MARKER, PROOF, REPLACED, Root, SET_ASIDE, STAGED, UNSAVED, as_path, join, open,
    set_modified, unless_gone,
};
use super::owners::Owners;
use super::plan::{Plan, Rewrite};
use crate::error::{Error, Result};

/// Where the duplicates are gathered.
const STAGED_ATTIC: &[u8] = b".mqraft/new/attic";

/// For how many takeovers replaced files are kept.
const KEPT_TAKEOVERS: u64 = 2;

/// The files that a restore has moved out of its way.
pub(super) struct Moved {
    pub(super) count: usize,
    /// Its path within the directory.
    pub(super) folder: Vec<u8>,
}

/// Carries out a plan.
pub(super) fn restore(
    root: &Root,
    plan: &Plan<'_>,
    chunks: &BTreeMap<ChunkId, &[u8]>,
) -> Result<Moved> {
    let Plan {
        local,
        copy,
        takeover,
        ..
    } = *plan;
    make_own_folder(root)?;
    let attic = next_folder(
        root,
        if takeover == Takeover::SetAside {
            SET_ASIDE
        } else {
            REPLACED
        },
    )?;
    let mut restore = Restore {
        root,
        local,
        copy,
        plan,
        attic,
        moved: plan.in_place.len(),
        changed: BTreeSet::new(),
        owners: Owners::restoring(copy, root.stamp(b"").map(|top| top.owner)),
    };
    let restored = restore.stage(chunks).and_then(|()| restore.swap());
    restored.and(remove_all(root, STAGED))?;
    Ok(Moved {
        count: restore.moved,
        folder: restore.attic,
    })
}

/// Makes `.mqraft`, and opens it. It belongs to the directory's owner, whose program may walk through it.
pub(super) fn make_own_folder(root: &Root) -> Result<File> {
    root.with("create", OWN_FOLDER.as_bytes(), |dir, path| {
        dir.create_dir_with(path, DirBuilder::new().recursive(true).mode(0o700))?;
        let folder = open(dir, path)?;
        root.stamp(b"")
            .iter()
            .for_each(|stamp| give_to(&folder, stamp.owner));
        Ok(folder)
    })
}

/// Makes the directory and `.mqraft`, and keeps other processes from using them for as long as the result lives.
pub(super) fn lock(path: &Path) -> Result<File> {
    let own_folder = make_own_folder(&Root::create(path)?)?;
    match own_folder.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Error::Refused(format!(
            "another process copies {} already: give each service a directory of its own, or wait for an earlier run of this one to end",
            path.display()
        ))),
        _ => Ok(own_folder),
    }
}

/// As [`lock`], unless `held` is still the directory's `.mqraft`: another process could take a lock that is let go.
pub(super) fn relock(path: &Path, held: Arc<File>) -> Result<Arc<File>> {
    let inode = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
    match inode(&make_own_folder(&Root::create(path)?)?) == inode(&held) {
        true => Ok(held),
        false => lock(path).map(Arc::new),
    }
}

/// The folder with the directories that were set aside, and their number, if there are any.
pub(super) fn set_aside(directory: &Path) -> Option<(String, usize)> {
    let folder = std::path::absolute(directory.join(as_path(SET_ASIDE))).ok()?;
    let count = folder.read_dir().ok()?.count();
    (count > 0).then(|| (folder.display().to_string(), count))
}

pub(super) fn remove_all(root: &Root, folder: &[u8]) -> Result<()> {
    root.with("remove", folder, |dir, path| {
        unless_gone(dir.remove_dir_all(path)).map(drop)
    })
}

/// The numbers of the folders below `base`.
pub(super) fn numbers_in(root: &Root, base: &[u8]) -> Result<BTreeSet<u64>> {
    let entries = root.with("list", base, |dir, path| unless_gone(dir.read_dir(path)))?;
    let names = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    Ok(names
        .filter_map(|name| name.to_str()?.parse().ok())
        .collect())
}

/// The next numbered folder below `base`. Old ones below [`REPLACED`] are removed.
pub(super) fn next_folder(root: &Root, base: &[u8]) -> Result<Vec<u8>> {
    let numbers = numbers_in(root, base)?;
    let next = numbers.last().map_or(1, |last| last.saturating_add(1));
    if base == REPLACED {
        for old in numbers.range(..=next.saturating_sub(KEPT_TAKEOVERS)) {
            remove_all(root, &numbered(base, old))?;
        }
    }
    Ok(numbered(base, next))
}

pub(super) fn numbered(folder: &[u8], number: impl ToString) -> Vec<u8> {
    join(folder, number.to_string().as_bytes())
}

struct Restore<'a> {
    root: &'a Root,
    plan: &'a Plan<'a>,
    local: &'a Manifest,
    copy: &'a Manifest,
    /// The folder for the files that differ.
    attic: Vec<u8>,
    moved: usize,
    /// The folders whose entries have changed.
    changed: BTreeSet<&'a [u8]>,
    owners: Owners,
}

impl<'a> Restore<'a> {
    /// The entries of the copy that the directory lacks, numbered.
    fn missing(&self) -> impl Iterator<Item = (usize, (&'a [u8], &'a Entry))> + use<'a> {
        let entries = &self.copy.entries;
        self.plan
            .missing()
            .map(move |path| (path, &entries[path]))
            .enumerate()
    }

    fn stage(&mut self, chunks: &BTreeMap<ChunkId, &[u8]>) -> Result<()> {
        remove_all(self.root, STAGED)?;
        self.root
            .with("create", STAGED, |dir, path| dir.create_dir(path))?;
        let mut written = Vec::new();
        for (number, (path, entry)) in self.missing() {
            let Content::File { size, chunks: ids } = &entry.content else {
                continue;
            };
            let (staged, owner) = (numbered(STAGED, number), self.owners.numbered(entry));
            self.root.with("write", path, |dir, _| {
                let parts: Option<Vec<&[u8]>> =
                    ids.iter().map(|id| chunks.get(id).copied()).collect();
                let parts = parts.filter(|parts| {
                    parts.iter().map(|part| part.len() as u64).sum::<u64>() == *size
                });
                let parts = parts.ok_or_else(|| {
                    io::Error::other("its chunks in the copy do not add up to its size")
                })?;
                let mut file =
                    BufWriter::with_capacity(1 << 18, dir.create(as_path(&staged))?.into_std());
                parts
                    .into_iter()
                    .try_for_each(|part| file.write_all(part))?;
                set_metadata(&file.into_inner()?, entry, owner)
            })?;
            written.push(staged);
        }
        for path in &self.plan.duplicated {
            written.extend(self.duplicate(path)?);
        }
        // After all are written, so that they can share a commit of the file system's journal.
        self.root
            .sync_all(written.iter().map(Vec::as_slice).collect())
    }

    /// Copies an entry that stays to those that will be moved away. Returns the new path of a file.
    fn duplicate(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>> {
        let (entry, to) = (&self.local.entries[path], join(STAGED_ATTIC, path));
        let owner = self.owners.numbered(entry);
        self.root.with("set aside", path, |dir, path| {
            dir.create_dir_all(as_path(parent(&to).unwrap_or_default()))?;
            match &entry.content {
                Content::Folder => dir.create_dir_all(as_path(&to)).map(|()| None),
                Content::Symlink(target) => dir
                    .symlink_contents(as_path(target), as_path(&to))
                    .map(|()| None),
                Content::File { .. } | Content::HardLink(_) => {
                    let mut file = dir.create(as_path(&to))?.into_std();
                    io::copy(&mut open(dir, path)?, &mut file)?;
                    set_metadata(&file, entry, owner).map(|()| Some(to))
                }
            }
        })
    }

    /// Gives a file the content of `from`, and keeps its inode. It is never shorter than in the end, since it may be mapped.
    fn rewrite(&self, path: &[u8], mut from: impl Read) -> Result<()> {
        self.root.with("write", path, |dir, path| {
            let mut file = dir
                .open_with(path, OpenOptions::new().write(true))?
                .into_std();
            let size = io::copy(&mut from, &mut file)?;
            file.set_len(size)?;
            file.sync_all()
        })
    }

    fn swap(&mut self) -> Result<()> {
        [ADDED, KEEP, PROOF, MARKER, UNSAVED]
            .into_iter()
            .try_for_each(|mark| self.root.remove_mark(mark))?;
        if !self.plan.duplicated.is_empty() {
            self.rename(STAGED_ATTIC, &self.attic)?;
            self.root.sync(parent(&self.attic).unwrap_or_default())?;
        }
        self.open_folders();
        let moved_before = self.moved;
        self.clear().inspect_err(|_| {
            // The folder has only duplicates so far, and each further try would add as many.
            if self.moved == moved_before {
                let _ = remove_all(self.root, &self.attic);
            }
        })?;
        for (number, (path, entry)) in self.missing() {
            let staged = numbered(STAGED, number);
            match self.plan.in_place.get(path) {
                None => self.place(path, entry, &staged)?,
                Some(Rewrite::Copy) => {
                    self.rewrite(path, self.root.with("read", &staged, open)?)?
                }
                Some(Rewrite::Zeros(_)) => {}
            }
        }
        // Backwards, so that an index comes after its log.
        for (path, rewrite) in self.plan.in_place.iter().rev() {
            if let Rewrite::Zeros(size) = rewrite {
                self.rewrite(path, io::repeat(0).take(*size))?;
            }
        }
        self.set_all_metadata()?;
        let left = self
            .changed
            .iter()
            .filter(|folder| self.copy.content(folder) == Some(&Content::Folder));
        self.root.sync_all(left.copied().collect())
    }

    /// Makes read-only folders writable. A failure shows when something is to be changed there.
    fn open_folders(&self) {
        for (path, entry) in &self.local.entries {
            if entry.content == Content::Folder && entry.mode & 0o200 == 0 {
                let writable = Permissions::from_mode(entry.mode | 0o200);
                let _ = open(&self.root.dir, as_path(path))
                    .and_then(|folder| folder.set_permissions(writable));
            }
        }
    }

    /// Takes away what the copy does not have.
    fn clear(&mut self) -> Result<()> {
        for path in self.plan.different().rev() {
            self.changed.extend(parent(path));
            match self.local.entries[path].content {
                _ if self.plan.in_place.contains_key(path) => {}
                // It stays if it holds files that are left out.
                Content::Folder => drop(self.root.dir.remove_dir(as_path(path))),
                _ => self.move_to(path, &join(&self.attic, path))?,
            }
        }
        Ok(())
    }

    fn move_to(&mut self, path: &[u8], to: &[u8]) -> Result<()> {
        self.rename(path, to)?;
        self.moved += 1;
        Ok(())
    }

    fn rename(&self, path: &[u8], to: &[u8]) -> Result<()> {
        self.root.with("set aside", path, |dir, path| {
            dir.create_dir_all(as_path(parent(to).unwrap_or_default()))?;
            dir.rename(path, dir, as_path(to))
        })
    }

    fn place(&mut self, path: &'a [u8], entry: &Entry, staged: &[u8]) -> Result<()> {
        self.changed.extend(parent(path));
        if self.root.stamp(path).is_some() {
            let to = join(&next_folder(self.root, SET_ASIDE)?, path);
            self.move_to(path, &to)?;
            tracing::warn!(
                "set aside {:?}: it is not copied, and the copy has another file of its name",
                self.root.path.join(as_path(&to))
            );
        }
        self.root
            .with("create", path, |dir, path| match &entry.content {
                Content::Folder => dir.create_dir_with(path, DirBuilder::new().mode(0o700)),
                Content::File { .. } => dir.rename(as_path(staged), dir, path),
                Content::Symlink(target) => {
                    dir.symlink_contents(std::ffi::OsStr::from_bytes(target), path)
                }
                Content::HardLink(first) => dir.hard_link(as_path(first), dir, path),
            })
    }

    /// A folder comes after all that it holds, since its mode may lock us out.
    fn set_all_metadata(&mut self) -> Result<()> {
        for (path, entry) in self.copy.entries.iter().rev() {
            if matches!(entry.content, Content::Folder | Content::File { .. }) {
                let owner = self.owners.numbered(entry);
                self.root.with("set the mode of", path, |dir, path| {
                    set_metadata(&open(dir, path)?, entry, owner)
                })?;
            }
        }
        Ok(())
    }
}

/// Sets owner, mode and time where they differ, as far as this user may and the file system has them.
fn set_metadata(file: &File, entry: &Entry, owner: (u32, u32)) -> io::Result<()> {
    let where_allowed = |result: io::Result<()>| match result {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied
                    | ErrorKind::Unsupported
                    | ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            Ok(())
        }
        other => other,
    };
    give_to(file, owner);
    let now = file.metadata()?;
    // No other machine gets to make a program set-user-ID here.
    let mode = entry.mode & if now.is_dir() { 0o7777 } else { 0o1777 };
    if now.mode() & 0o7777 != mode {
        let set = |mode| file.set_permissions(Permissions::from_mode(mode));
        // A unit's sandbox may forbid set-group-ID.
        where_allowed(set(mode).or_else(|_| set(mode & 0o1777)))?;
    }
    let modified = UNIX_EPOCH + Duration::from_nanos(entry.modified_ns);
    if now.is_file() && now.modified()? != modified {
        where_allowed(set_modified(file, entry.modified_ns))?;
    }
    Ok(())
}

/// Only root can give a file away. Other users keep it, and can choose among their groups.
pub(super) fn give_to(file: &File, (user, group): (u32, u32)) {
    if file
        .metadata()
        .is_ok_and(|now| (now.uid(), now.gid()) != (user, group))
    {
        let _ = fchown(file, Some(user), Some(group)).or_else(|_| fchown(file, None, Some(group)));
    }
}
