//! The directory as it was at one moment, in memory.
//!
//! A *pass* lists the directory and reads the files that may have changed. If a pass finds nothing new, each entry was
//! the same from the pass before until this one, so the shadow is the directory at the moment between them: what a crash
//! of the program would have left. A program that never keeps still for so long is paused while its busy files are read.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use service::files::{ChunkId, Content, Entry, MAX_SYNCED_BYTES, MAX_SYNCED_ENTRIES, Manifest};

use super::chunks::Chunked;
use super::exclude::ExcludePattern;
use super::listing::{Listing, Root, Stamp, UNSETTLED_NS, open, unless_gone, wall_ns};
use super::open_files::OpenFiles;
use super::owners::Owners;
use crate::error::{Error, Result};

/// How often one capture looks for a quiet moment, and how long the program runs between two tries.
const TRIES: usize = 6;
const BETWEEN_TRIES: Duration = Duration::from_millis(100);

/// The processes that write to a [`SyncedDir`](crate::service::SyncedDir). `()` stands for processes that are not known.
pub trait Program: Send + Sync {
    /// Returns the inode numbers of the files that the program has mapped for writing. Their modification times do not
    /// reveal changes.
    fn mapped_inodes(&self) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    /// Pauses the program until the returned guard is dropped. Returns `None` if it cannot be paused.
    fn pause(&self) -> Option<Box<dyn Pause>> {
        None
    }
}

impl Program for () {}

/// A guard that keeps a [`Program`] paused.
pub trait Pause {
    /// Returns whether all threads have been stopped ever since [`Program::pause`] returned.
    fn is_complete(&self) -> bool;
}

pub(super) struct Shadow {
    pub(super) path: PathBuf,
    pub(super) exclude: Vec<ExcludePattern>,
    /// A program that is not known may have the files open at any time.
    pub(super) is_warm: bool,
    /// Tells this handle from those of earlier processes.
    pub(super) id: u64,
    /// When the copy that was sent last was taken, and the one that it replaces, if that came from this handle too.
    pub(super) sent_ns: Vec<u64>,
    /// The manifest, until a pass reads anything.
    manifest: Option<Arc<Manifest>>,
    /// Every file of the listing was read, and its stamp vouches for it.
    is_settled: bool,
    listing: Listing,
    /// The regular files, each under its first name.
    files: BTreeMap<Vec<u8>, File>,
    links: BTreeMap<Vec<u8>, Content>,
    mapped: BTreeSet<u64>,
}

#[derive(Default)]
struct File {
    content: Chunked,
    /// The stamp that vouches for the content; `None` if the next pass has to read it again.
    settled: Option<Stamp>,
}

/// The treatment of a file that cannot be read, or lies beyond the limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unread {
    Fails,
    IsListed,
}

/// Returns why a directory is too large to be copied with these patterns, if it is. This blocks.
pub fn size_warning(dir: &std::path::Path, exclude: &[String]) -> Option<String> {
    let shadow = Shadow::new(dir.to_owned(), super::exclude::parse_all(exclude));
    match shadow.list(&Root::open(dir).ok()?) {
        Err(Error::Refused(why)) => Some(why),
        _ => None,
    }
}

impl Shadow {
    pub(super) fn new(path: PathBuf, exclude: Vec<ExcludePattern>) -> Shadow {
        Shadow {
            path,
            exclude,
            is_warm: false,
            id: getrandom::u64().unwrap_or_else(|_| wall_ns()),
            sent_ns: Vec::new(),
            manifest: None,
            is_settled: false,
            listing: Listing::new(),
            files: BTreeMap::new(),
            links: BTreeMap::new(),
            mapped: BTreeSet::new(),
        }
    }

    /// Reads a directory to which no program writes.
    pub(super) fn survey(&mut self, root: &Root) -> Result<Arc<Manifest>> {
        self.mapped.clear();
        self.read(
            root,
            root.list(&self.exclude, usize::MAX)?,
            Unread::IsListed,
        )?;
        Ok(self.manifest())
    }

    /// Makes the next pass read every file, whatever its times say.
    pub(super) fn distrust_stamps(&mut self) {
        self.is_settled = false;
        self.files.values_mut().for_each(|file| file.settled = None);
    }

    /// The stamps as of the last pass.
    pub(super) fn listing(&self) -> &Listing {
        &self.listing
    }

    /// The content of a file as of the last pass, if it was read.
    pub(super) fn content(&self, path: &[u8]) -> Option<&[u8]> {
        Some(self.files.get(path)?.content.bytes())
    }

    /// Whether the directory has anything but folders.
    pub(super) fn has_files(&mut self) -> Result<bool> {
        let listing = Root::create(&self.path)?.list(&self.exclude, MAX_SYNCED_ENTRIES)?;
        Ok(listing.values().any(|stamp| !stamp.kind.is_dir()))
    }

    /// Makes the shadow the directory at one moment, and returns that moment in nanoseconds since 1970.
    pub(super) fn capture(&mut self, root: &Root, program: &dyn Program) -> Result<u64> {
        self.mapped = program.mapped_inodes();
        if self.is_warm {
            self.mapped
                .extend(OpenFiles::mappings(&self.listing).mapped);
            // The mappings of other users' processes are hidden.
            let user = rustix::process::geteuid();
            if !user.is_root() && self.listing.values().any(|it| it.owner.0 != user.as_raw()) {
                self.distrust_stamps();
            }
        }
        if let Some(moment) = self.pass(root)? {
            return Ok(moment);
        }
        for attempt in 0..TRIES {
            let listed_ns = wall_ns();
            if let Some(moment) = self.pass(root)? {
                return Ok(moment);
            }
            // A program that keeps changing old files, too, needs a pause for all.
            let busy_since_ns = if attempt % 2 == 0 {
                listed_ns.saturating_sub(UNSETTLED_NS)
            } else {
                0
            };
            if let Some(moment) = self.capture_in_pause(root, program, busy_since_ns)? {
                return Ok(moment);
            }
            std::thread::sleep(BETWEEN_TRIES);
        }
        Err(Error::Refused(format!(
            "the files in {} change faster than they can be read: leave out logs and caches (--sync-exclude)",
            self.path.display()
        )))
    }

    /// The entries as of the last pass.
    pub(super) fn manifest(&mut self) -> Arc<Manifest> {
        if let Some(manifest) = &self.manifest {
            return Arc::clone(manifest);
        }
        let (mut manifest, mut owners) = (Manifest::default(), Owners::default());
        for (path, stamp) in &self.listing {
            let content = match self.links.get(path) {
                Some(link) => link.clone(),
                None if stamp.kind.is_dir() => Content::Folder,
                None => {
                    let chunks = self.files.get_mut(path).map(|file| file.content.cut());
                    Content::File {
                        size: stamp.size,
                        chunks: chunks.unwrap_or_default(),
                    }
                }
            };
            let (user, group) = owners.named(stamp.owner);
            // A folder's time also changes with the files that are left out.
            let modified_ns = if stamp.kind.is_file() {
                stamp.modified_ns
            } else {
                0
            };
            manifest.entries.insert(
                path.clone(),
                Entry {
                    content,
                    mode: stamp.mode,
                    modified_ns,
                    user,
                    group,
                },
            );
        }
        Arc::clone(self.manifest.insert(Arc::new(manifest)))
    }

    /// The chunks of the last [`Shadow::manifest`].
    pub(super) fn chunks(&self) -> impl Iterator<Item = (ChunkId, &[u8])> {
        self.files.values().flat_map(|file| file.content.chunks())
    }

    /// Pauses the program for the entries that have changed since a time. The others are checked afterwards.
    fn capture_in_pause(
        &mut self,
        root: &Root,
        program: &dyn Program,
        busy_since_ns: u64,
    ) -> Result<Option<u64>> {
        (self.manifest, self.is_settled) = (None, false);
        let is_busy = |stamp: &Stamp| {
            stamp.changed_ns >= busy_since_ns || self.mapped.contains(&stamp.inode.1)
        };
        let mut busy = Shadow::new(self.path.clone(), self.exclude.clone());
        busy.mapped.clone_from(&self.mapped);
        busy.listing = self
            .listing
            .extract_if(.., |_, stamp| is_busy(stamp))
            .collect();
        busy.files = self
            .files
            .extract_if(.., |path, _| busy.listing.contains_key(path))
            .collect();
        self.links
            .retain(|path, _| !busy.listing.contains_key(path));

        let moment = busy.passes_in_pause(root, program, &self.listing)?;
        let now = self.list(root)?;
        let kept_still = self
            .listing
            .iter()
            .all(|(path, stamp)| now.get(path) == Some(stamp));
        self.listing.append(&mut busy.listing);
        self.files.append(&mut busy.files);
        self.links.append(&mut busy.links);
        Ok(moment.filter(|_| kept_still))
    }

    /// One pass over this shadow's entries and new ones beside them, and a second that confirms it.
    fn passes_in_pause(
        &mut self,
        root: &Root,
        program: &dyn Program,
        quiet: &Listing,
    ) -> Result<Option<u64>> {
        let (starts, exclude): (Vec<_>, _) =
            (self.listing.keys().cloned().collect(), self.exclude.clone());
        let list = || root.list_from(&starts, quiet, &exclude, MAX_SYNCED_ENTRIES + 1);
        let pause = program.pause();
        self.read(root, list()?, Unread::Fails)?;
        let (moment, stood_still) = (
            wall_ns(),
            pause.as_ref().is_some_and(|pause| pause.is_complete()),
        );
        let has_changed = match stood_still {
            // Then the stamps are enough to show other writers.
            true => list()? != self.listing,
            false => self.read(root, list()?, Unread::Fails)?,
        };
        Ok((!has_changed).then_some(moment))
    }

    /// Returns the moment at which it began if it has found nothing new.
    fn pass(&mut self, root: &Root) -> Result<Option<u64>> {
        let begun = wall_ns();
        let has_changed = self.read(root, self.list(root)?, Unread::Fails)?;
        Ok((!has_changed).then_some(begun))
    }

    /// Lists a directory that is within the limits.
    fn list(&self, root: &Root) -> Result<Listing> {
        let listing = root.list(&self.exclude, MAX_SYNCED_ENTRIES + 1)?;
        // Hard links count once, which is worth finding out only near the limit.
        if listing.len() <= MAX_SYNCED_ENTRIES
            && listing
                .values()
                .map(|it| it.size)
                .fold(0, u64::saturating_add)
                <= MAX_SYNCED_BYTES
        {
            return Ok(listing);
        }
        let files = listing.values().filter(|stamp| stamp.kind.is_file());
        let sizes: BTreeMap<_, _> = files.map(|stamp| (stamp.inode, stamp.size)).collect();
        let limit = match sizes.into_values().fold(0, u64::saturating_add) {
            _ if listing.len() > MAX_SYNCED_ENTRIES + 1 => format!("{MAX_SYNCED_ENTRIES} files"),
            size if size > MAX_SYNCED_BYTES => format!("{} MiB", MAX_SYNCED_BYTES >> 20),
            _ => return Ok(listing),
        };
        Err(self.too_large(&limit))
    }

    pub(super) fn too_large(&self, limit: &str) -> Error {
        let path = self.path.display();
        Error::Refused(format!(
            "{path} has more than the limit of {limit}: remove files, or leave some out (--sync-exclude)"
        ))
    }

    /// Brings the shadow up to a listing, and returns whether anything has changed.
    fn read(&mut self, root: &Root, listing: Listing, unread: Unread) -> Result<bool> {
        if self.is_settled
            && self.listing == listing
            && !listing.values().any(|it| self.mapped.contains(&it.inode.1))
        {
            return Ok(false);
        }
        (self.manifest, self.is_settled) = (None, false);
        // After an error the listing stays empty, so the next pass cannot take the shadow for complete.
        let mut has_changed = std::mem::take(&mut self.listing) != listing;
        let mut before = std::mem::take(&mut self.files);
        self.links.clear();
        let (mut first_names, mut room) = (BTreeMap::new(), MAX_SYNCED_BYTES);
        for (path, stamp) in listing.iter().filter(|(_, stamp)| !stamp.kind.is_dir()) {
            let first = *first_names.entry(stamp.inode).or_insert(path);
            if stamp.kind.is_symlink() {
                let target = root.with("read", path, |dir, path| {
                    unless_gone(dir.read_link_contents(path))
                })?;
                has_changed |= root.stamp(path) != Some(*stamp);
                let target = target.unwrap_or_default().into_os_string().into_vec();
                self.links.insert(path.clone(), Content::Symlink(target));
            } else if first != path {
                self.links
                    .insert(path.clone(), Content::HardLink(first.clone()));
            } else if stamp.size <= room {
                room -= stamp.size;
                let mut file = before.remove(path).unwrap_or_default();
                match file.refresh(root, path, *stamp, self.mapped.contains(&stamp.inode.1)) {
                    Err(_) if unread == Unread::IsListed => continue,
                    refreshed => has_changed |= refreshed?,
                }
                self.files.insert(path.clone(), file);
            } else if unread == Unread::Fails {
                return Err(self.too_large(&format!("{} MiB", MAX_SYNCED_BYTES >> 20)));
            }
        }
        let entries = listing
            .values()
            .filter(|stamp| !stamp.kind.is_dir())
            .count();
        let settled = self
            .files
            .values()
            .filter(|file| file.settled.is_some())
            .count();
        self.is_settled = !has_changed && settled + self.links.len() == entries;
        self.listing = listing;
        Ok(has_changed)
    }
}

impl File {
    /// Reads the file unless its stamp vouches for it, and returns whether the content has changed.
    fn refresh(&mut self, root: &Root, path: &[u8], stamp: Stamp, is_mapped: bool) -> Result<bool> {
        if self.settled == Some(stamp) && !is_mapped {
            return Ok(false);
        }
        let is_settled = wall_ns().abs_diff(stamp.changed_ns) > UNSETTLED_NS && !is_mapped;
        let size = usize::try_from(stamp.size).expect("it is within the limit");
        let differs = root.with("read", path, |dir, path| {
            unless_gone(open(dir, path).and_then(|file| self.content.read(file, size)))
        })?;
        self.settled = (is_settled && differs.is_some()).then_some(stamp);
        Ok(differs.unwrap_or(true))
    }
}
