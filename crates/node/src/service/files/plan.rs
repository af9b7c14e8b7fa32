//! What a restore will do to each file, and whether it can. Planning writes nothing, so a standby does it ahead.
//!
//! A warm standby's program runs during the restore. Its files are rewritten in place, so that its descriptors lead to the
//! new content. SQLite keeps its `-wal` and `-shm` open even where the copy has none: an empty log and an index of zeros
//! make it rebuild the index and drop its cache.

use std::collections::{BTreeMap, BTreeSet};

use rustix::fs::{Access, AtFlags, accessat, fstatvfs};
use rustix::io::Errno;
use service::files::{Content, Manifest, OWN_FOLDER, Takeover, parent};

use super::exclude::JOURNALS;
use super::listing::{Listing, PROOF, REPLACED, Root, SET_ASIDE, STAGED, as_path, open};
use super::open_files::OpenFiles;

use crate::error::{Error, Result};

/// The blocks and inodes for the folders and marks of `.mqraft`.
const SPARE: u64 = 8;

/// The turning of a directory that holds `local` into `copy`.
pub(super) struct Plan<'a> {
    pub(super) local: &'a Manifest,
    pub(super) copy: &'a Manifest,
    pub(super) takeover: Takeover,
    /// The files that keep their inodes.
    pub(super) in_place: BTreeMap<&'a [u8], Rewrite>,
    /// The entries that stay, and are copied to those that are moved away, so that these can be used.
    pub(super) duplicated: Vec<&'a [u8]>,
}

/// The new content of a file that keeps its inode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    Copy,
    /// So many zeros.
    Zeros(u64),
}

impl<'a> Plan<'a> {
    /// `in_use` is the directory's listing if a program may have its files open.
    pub(super) fn new(
        root: &Root,
        local: &'a Manifest,
        copy: &'a Manifest,
        takeover: Takeover,
        in_use: Option<&Listing>,
    ) -> Result<Plan<'a>> {
        let mut plan = Plan {
            local,
            copy,
            takeover,
            in_place: BTreeMap::new(),
            duplicated: Vec::new(),
        };
        let different: BTreeSet<&[u8]> = plan
            .different()
            .filter(|path| local.content(path) != Some(&Content::Folder))
            .collect();
        if different.is_empty() {
            return Ok(plan);
        }
        if let Some(listing) = in_use {
            plan.spare_open_files(root, listing, &different)?;
        }
        // An earlier state of the copy is not worth a whole directory at each move, but a journal needs its database.
        let stems: BTreeSet<&[u8]> = different.iter().map(|path| stem(path)).collect();
        let is_needed = |path: &[u8]| takeover == Takeover::SetAside || stems.contains(stem(path));
        let paths = local.entries.keys().skip(1).map(Vec::as_slice);
        plan.duplicated = paths
            .filter(|path| {
                plan.in_place.contains_key(path) || !different.contains(path) && is_needed(path)
            })
            .collect();
        Ok(plan)
    }

    /// The entries of the directory that the copy does not have.
    pub(super) fn different(&self) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
        only_in(self.local, self.copy)
    }

    /// The entries of the copy that the directory lacks.
    pub(super) fn missing(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        only_in(self.copy, self.local)
    }

    /// What the restore needs of the disk.
    pub(super) fn needs(&self) -> Needs {
        let changed = || self.different().chain(self.missing());
        let staged = self.missing().map(|path| size(self.copy, path));
        let grown = self
            .in_place
            .keys()
            .map(|path| size(self.copy, path).saturating_sub(size(self.local, path)));
        let duplicates = self.duplicated.iter().map(|path| size(self.local, path));
        let folders = changed()
            .filter_map(parent)
            .filter(|it| self.local.content(it) == Some(&Content::Folder));
        let files = self.different().filter(|it| {
            matches!(
                self.local.content(it),
                Some(Content::File { .. } | Content::HardLink(_))
            )
        });
        Needs {
            sizes: staged.chain(grown).chain(duplicates).collect(),
            touched: folders.chain(files).map(<[u8]>::to_vec).collect(),
        }
    }

    fn spare_open_files(
        &mut self,
        root: &Root,
        listing: &Listing,
        different: &BTreeSet<&[u8]>,
    ) -> Result<()> {
        let (open, local, copy) = (OpenFiles::of(listing), self.local, self.copy);
        // A rewrite would also change the file's other names, which are moved away.
        let linked: BTreeSet<&[u8]> = local
            .entries
            .values()
            .filter_map(|entry| match &entry.content {
                Content::HardLink(first) => Some(&first[..]),
                _ => None,
            })
            .collect();
        let is_file = |manifest: &Manifest, path: &[u8]| {
            matches!(manifest.content(path), Some(Content::File { .. }))
        };
        for path in local
            .entries
            .keys()
            .map(Vec::as_slice)
            .filter(|path| is_file(local, path))
        {
            let database = |suffix: &[u8]| path.strip_suffix(suffix).filter(|it| is_file(copy, it));
            let has_changed = |it: &[u8]| {
                [it, &[it, b"-wal"].concat(), path]
                    .iter()
                    .any(|it| different.contains(it))
            };
            let Some(inode) = listing.get(path).map(|stamp| stamp.inode.1) else {
                continue;
            };
            let rewrite = match () {
                () if database(b"-shm").is_some_and(has_changed) => {
                    Ok(Rewrite::Zeros(size(local, path)))
                }
                () if !different.contains(path) || open.executed.contains(&inode) => continue,
                () if copy.content(path).is_none() && database(b"-wal").is_some() => {
                    Ok(Rewrite::Zeros(0))
                }
                () if !is_file(copy, path) => Err("the copy has no such file"),
                () if linked.contains(path) => Err("the file has several names"),
                () if open.positioned.contains(&inode) => Err("would write on at its old position"),
                () if open.mapped.contains(&inode) && size(copy, path) < size(local, path) => {
                    Err("has mapped more than the copy has")
                }
                () => Ok(Rewrite::Copy),
            };
            match may_write(root, path)
                .map_err(|_| "mqraft may not write it")
                .and(rewrite)
            {
                Ok(rewrite) => drop(self.in_place.insert(path, rewrite)),
                Err(why) if open.written.contains(&inode) => {
                    return Err(Error::Refused(format!(
                        "a running program writes to {:?}, and {why}: let it close the file on a standby, or leave the file out (--sync-exclude)",
                        as_path(path)
                    )));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// The room and the rights that a takeover needs. The default is for one that keeps the files.
#[derive(Default)]
pub(super) struct Needs {
    /// The sizes of the entries to be written.
    sizes: Vec<u64>,
    /// The folders to be changed, and the files to be moved.
    touched: BTreeSet<Vec<u8>>,
}

impl Needs {
    /// Fails with the cause if the disk does not meet them now.
    pub(super) fn check(&self, root: &Root) -> Result<()> {
        let device = root.stamp(b"").map(|stamp| stamp.inode.0);
        let own = [b"", OWN_FOLDER.as_bytes(), STAGED, REPLACED, SET_ASIDE];
        for path in own
            .into_iter()
            .chain([PROOF])
            .chain(self.touched.iter().map(Vec::as_slice))
        {
            let Some(stamp) = root.stamp(path) else {
                continue;
            };
            #[cfg(target_os = "linux")]
            must_be_movable(root, path)?;
            let is_folder = stamp.kind.is_dir();
            let usable = match may_write(root, path) {
                _ if !is_folder && own.contains(&path) => Err(Errno::NOTDIR),
                _ if is_folder && Some(stamp.inode.0) != device => Err(Errno::XDEV),
                Err(Errno::ACCESS) if own[1..].contains(&path) || path == PROOF => {
                    Err(Errno::ACCESS)
                }
                // A file is only moved, and its owner can make a folder writable.
                Err(Errno::ACCESS | Errno::TXTBSY)
                    if !is_folder || stamp.owner.0 == rustix::process::geteuid().as_raw() =>
                {
                    Ok(())
                }
                other => other,
            };
            root.with("write", path, |_, _| Ok(usable?))?;
        }
        self.check_room(root, "to restore the files")
    }

    /// Fails with the cause if a program could not write to the directory.
    pub(super) fn check_writable(root: &Root) -> Result<()> {
        Needs::default().check(root)?;
        let one_file = Needs {
            sizes: vec![0],
            ..Needs::default()
        };
        one_file.check_room(root, "for new files")
    }

    fn check_room(&self, root: &Root, purpose: &str) -> Result<()> {
        let disk = root.with("examine", b"", |dir, path| Ok(fstatvfs(open(dir, path)?)?))?;
        let (block, files) = (disk.f_frsize.max(1), self.sizes.len() as u64 + SPARE);
        let blocks = self
            .sizes
            .iter()
            .map(|size| size.div_ceil(block))
            .sum::<u64>()
            + SPARE;
        // Some file systems count neither.
        let lack = match () {
            () if self.sizes.is_empty() => return Ok(()),
            () if disk.f_blocks > 0 && disk.f_bavail < blocks => {
                format!("{} MiB", (blocks * block).div_ceil(1 << 20))
            }
            () if disk.f_files > 0 && disk.f_favail < files => format!("{files} inodes"),
            () => return Ok(()),
        };
        Err(Error::Refused(format!(
            "the disk of {} has no space {purpose}: free {lack}",
            root.path.display()
        )))
    }
}

fn only_in<'a>(
    one: &'a Manifest,
    other: &'a Manifest,
) -> impl DoubleEndedIterator<Item = &'a [u8]> {
    one.entries
        .keys()
        .map(Vec::as_slice)
        .filter(|path| !one.agrees_with(other, path))
}

/// Fails for a file that cannot be renamed whatever its mode, and for a folder in which none can.
#[cfg(target_os = "linux")]
fn must_be_movable(root: &Root, path: &[u8]) -> Result<()> {
    use rustix::fs::{StatxAttributes, StatxFlags, statx};
    let examine = |path| {
        statx(
            &root.dir,
            as_path(path),
            AtFlags::SYMLINK_NOFOLLOW,
            StatxFlags::MNT_ID,
        )
    };
    let fixed = StatxAttributes::IMMUTABLE | StatxAttributes::APPEND;
    let why = match (examine(path), examine(b"")) {
        (Ok(it), _) if it.stx_attributes.intersects(fixed) => {
            "it is immutable or append-only: run `chattr -ia` on it"
        }
        (Ok(it), Ok(top)) if it.stx_mnt_id != top.stx_mnt_id => {
            "it is on a mount of its own: unmount it"
        }
        _ => return Ok(()),
    };
    Err(Error::Refused(format!(
        "cannot restore {}, since {why}, or leave it out (--sync-exclude)",
        root.path.join(as_path(path)).display()
    )))
}

fn may_write(root: &Root, path: &[u8]) -> rustix::io::Result<()> {
    let ask = |flags| accessat(&root.dir, as_path(path), Access::WRITE_OK, flags);
    // Older sandboxes forbid the system call that takes flags.
    ask(AtFlags::EACCESS).or_else(|_| ask(AtFlags::empty()))
}

/// A folder or a symbolic link counts as one byte, and so as one block.
fn size(manifest: &Manifest, path: &[u8]) -> u64 {
    match manifest.content(path) {
        Some(Content::File { size, .. }) => *size,
        Some(Content::HardLink(first)) => size(manifest, first),
        _ => 1,
    }
}

/// The path of the database to which a journal belongs; any other path as it is.
fn stem(path: &[u8]) -> &[u8] {
    let mut suffixes = JOURNALS.iter();
    suffixes
        .find_map(|suffix| path.strip_suffix(suffix.as_bytes()))
        .unwrap_or(path)
}
