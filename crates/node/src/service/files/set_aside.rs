//! Keeping `.mqraft/set-aside` small without losing a byte: it grows only by content that exists nowhere else.
//!
//! This runs after the restore, when the directory equals the copy. Each step is one rename, so a power cut loses nothing.

use std::io::{self, Read};

use super::exclude::JOURNALS;
use super::listing::{Listing, REPLACED, Root, SET_ASIDE, Stamp, as_path, join, open, unless_gone};
use super::restore::{next_folder, numbered, numbers_in};
use crate::error::Result;

/// With how many of the latest folders a new one is compared. The program waits meanwhile.
const COMPARED: usize = 8;

/// A smaller file is not worth that wait.
const LEAST_SHARED: u64 = 16 << 10;

/// The name of a hard link until it takes the place of a file.
const NEW_LINK: &[u8] = b".mqraft/link";

/// Moves a folder that was just set aside to the replaced files if it has nothing of its own. Otherwise it shares its
/// unchanged files with the folder before it. Returns where it is now.
pub(super) fn deduplicate(root: &Root, folder: &[u8]) -> Result<Vec<u8>> {
    let listing = root.list_from(&[folder.to_vec()], &Listing::new(), &[], usize::MAX)?;
    // SQLite rebuilds its `-shm`.
    let is_index = |path: &[u8]| {
        path.strip_suffix(b"-shm")
            .is_some_and(|it| listing.contains_key(it))
    };
    let files: Vec<_> = listing
        .iter()
        .filter(|(path, stamp)| !stamp.kind.is_dir() && !is_index(path))
        .map(|(path, stamp)| KeptFile {
            root,
            path,
            name: &path[folder.len() + 1..],
            stamp,
        })
        .collect();
    let all = numbers_in(root, SET_ASIDE)?
        .into_iter()
        .rev()
        .map(|it| numbered(SET_ASIDE, it));
    let earlier: Vec<_> = all.filter(|it| it != folder).take(COMPARED).collect();
    if files.iter().all(|file| file.is_start_of(file.name))
        || earlier.iter().any(|other| {
            files
                .iter()
                .all(|file| file.equals(&join(other, file.name)))
        })
    {
        let to = next_folder(root, REPLACED)?;
        root.with("move", folder, |dir, path| {
            dir.create_dir_all(as_path(REPLACED))?;
            dir.rename(path, dir, as_path(&to))
        })?;
        return Ok(to);
    }
    if let Some(latest) = earlier.first() {
        files
            .iter()
            .try_for_each(|file| file.share_with(&join(latest, file.name)))?;
    }
    Ok(folder.to_vec())
}

/// A file or symbolic link that was set aside.
struct KeptFile<'a> {
    root: &'a Root,
    path: &'a [u8],
    /// The path that it had before.
    name: &'a [u8],
    stamp: &'a Stamp,
}

impl KeptFile<'_> {
    fn equals(&self, other: &[u8]) -> bool {
        self.root
            .stamp(other)
            .is_some_and(|it| it.size == self.stamp.size)
            && self.is_start_of(other)
    }

    /// Whether the other file begins with all of this one, which a power cut may have emptied or cut short.
    fn is_start_of(&self, other: &[u8]) -> bool {
        let (dir, paths) = (&self.root.dir, [self.path, other].map(as_path));
        let compare = || -> io::Result<bool> {
            if self.stamp.kind.is_symlink() {
                return Ok(dir.read_link_contents(paths[0])? == dir.read_link_contents(paths[1])?);
            }
            let (mut own, mut other) = (open(dir, paths[0])?, open(dir, paths[1])?);
            let [mut ours, mut theirs] = [[0; 8 << 10]; 2];
            loop {
                let count = own.read(&mut ours)?;
                other.read_exact(&mut theirs[..count])?;
                if count == 0 || ours[..count] != theirs[..count] {
                    return Ok(count == 0);
                }
            }
        };
        self.root
            .stamp(other)
            .is_some_and(|it| it.kind == self.stamp.kind)
            && compare().unwrap_or(false)
    }

    /// Becomes a hard link to the other file if both are the same. A database with a journal does not, nor does the journal:
    /// opening it changes them.
    fn share_with(&self, other: &[u8]) -> Result<()> {
        let is_journaled = |path: &[u8]| {
            let mut ends = JOURNALS.iter().map(|end| end.as_bytes());
            ends.any(|end| path.ends_with(end) || self.root.stamp(&[path, end].concat()).is_some())
        };
        let metadata = |it: &Stamp| (it.mode, it.owner, it.modified_ns);
        if self.stamp.size < LEAST_SHARED
            || self
                .root
                .stamp(other)
                .is_none_or(|it| metadata(&it) != metadata(self.stamp))
            || is_journaled(self.path)
            || is_journaled(other)
            || !self.equals(other)
        {
            return Ok(());
        }
        self.root.with("link", self.path, |dir, path| {
            unless_gone(dir.remove_file(as_path(NEW_LINK)))?;
            dir.hard_link(as_path(other), dir, as_path(NEW_LINK))?;
            dir.rename(as_path(NEW_LINK), dir, path)
        })
    }
}
