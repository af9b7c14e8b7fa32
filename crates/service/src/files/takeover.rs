//! Whether a machine that gets the service keeps its files or takes the copy, and what becomes of files that differ.
//!
//! Only times of one machine's clock are compared. A wrong clock can make the copy win over newer files, which are then
//! set aside.

use std::collections::BTreeMap;

use super::head::{Head, Writer};
use super::manifest::{Content, Manifest, parent};

/// How much earlier than a change its time on a file system may be.
const COARSE_NS: u64 = 2_000_000_000;

/// The directory of the machine that gets the service.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// Its entries. A file that was too large to be read has no chunks.
    pub manifest: Manifest,
    /// When each entry was last changed in any way (`ctime`), in nanoseconds since 1970.
    pub changed_ns: BTreeMap<Vec<u8>, u64>,
    /// When its marker was made, if it has one.
    pub marker_ns: Option<u64>,
    /// Its last copy has failed, so it may have changes of any age that were never stored.
    pub is_unsaved: bool,
}

/// The change to the directory before the program starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Its files count.
    Keep,
    /// The copy counts. The files that differ are an earlier state of it, or the last moments before a crash.
    Replace,
    /// The copy counts. The files that differ may exist nowhere else, so they are kept for good.
    SetAside,
}

impl Takeover {
    /// Decides for the directory of `machine`, where a copy is stored.
    pub fn of(machine: &str, local: &Local, head: &Head, copy: &Manifest) -> Takeover {
        if !local.manifest.has_files() {
            return Takeover::Replace;
        }
        let is_local = |writer: &&Writer| {
            writer.machine == machine && Some(writer.marker_ns) == local.marker_ns
        };
        match head.writers().find(is_local) {
            _ if !copy.has_files() => Takeover::Keep,
            Some(own) if *own == head.writer && local.is_ahead_of(copy, own) => Takeover::Keep,
            Some(own) if *own != head.writer && local.was_stored(copy, own) => Takeover::Replace,
            _ => Takeover::SetAside,
        }
    }
}

impl Local {
    /// Whether every difference came about after the copy was taken. Otherwise the disk has gone back: it is an old
    /// image, or a power cut has undone writes.
    fn is_ahead_of(&self, copy: &Manifest, own: &Writer) -> bool {
        let paths = self.manifest.entries.keys().chain(copy.entries.keys());
        let mut different = paths.filter(|path| !self.manifest.agrees_with(copy, path));
        let coarse = |time: u64| match time.is_multiple_of(1_000_000) {
            true => COARSE_NS,
            // One tick of the kernel's clock, at most.
            false => COARSE_NS / 100,
        };
        different.all(|path| {
            // Files that came in a renamed folder keep their own times.
            let folders = upwards(path).filter(|it| !it.is_empty());
            let changed = folders.map(|it| self.changed_at(it)).max().unwrap_or(0);
            changed.saturating_add(coarse(changed)) >= own.taken_ns
        })
    }

    /// Whether each file that differs was in this directory's last copy, or was written just after it.
    fn was_stored(&self, copy: &Manifest, own: &Writer) -> bool {
        let until = own.taken_ns.saturating_add(own.unsaved_ns);
        !self.is_unsaved
            && self.manifest.entries.iter().all(|(path, entry)| {
                entry.content == Content::Folder
                    || self.manifest.agrees_with(copy, path)
                    || self.changed_at(path) <= until
            })
    }

    /// A removal shows in the time of the nearest folder that is left.
    fn changed_at(&self, path: &[u8]) -> u64 {
        upwards(path)
            .find_map(|path| self.changed_ns.get(path).copied())
            .unwrap_or(0)
    }
}

/// A path, and the folders above it.
fn upwards(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path), |path| parent(path))
}

#[cfg(test)]
mod tests {
    use super::Takeover::{Keep, Replace, SetAside};
    use super::*;
    use crate::files::manifest::tests::{file, manifest};

    const SECOND: u64 = 1_000_000_001;
    const MARKER: Option<u64> = Some(7);

    /// `gw-1` ran the service until it crashed at 100 s, and `gw-2` took its last copy at 200 s.
    fn head() -> Head {
        let writer = |machine: &str, taken| Writer {
            machine: machine.to_owned(),
            marker_ns: 7,
            taken_ns: taken * SECOND,
            unsaved_ns: 5 * SECOND,
            exclude: Vec::new(),
        };
        let first = Head::after(None, Vec::new(), writer("gw-1", 100));
        let head = Head::after(Some(&first), Vec::new(), writer("gw-2", 200));
        Head::decode(&head.encode()).unwrap()
    }

    fn local(entries: &[(&str, Content)], changed: u64, marker_ns: Option<u64>) -> Local {
        let manifest = manifest(entries);
        let changed_ns = manifest
            .entries
            .keys()
            .map(|path| (path.clone(), changed * SECOND))
            .collect();
        Local {
            manifest,
            changed_ns,
            is_unsaved: false,
            marker_ns,
        }
    }

    #[test]
    fn the_newest_files_count_and_none_that_was_never_stored_is_lost() {
        let copy = [("a", file("stored")), ("b", file("stored"))];
        let (other, fewer) = (&[("a", file("other"))][..], &copy[..1]);
        let new_disk = [("lost+found", Content::Folder)];
        let stories = [
            (
                "the copy had failed",
                "gw-1",
                Local {
                    is_unsaved: true,
                    ..local(other, 103, MARKER)
                },
                SetAside,
            ),
            (
                "a restart in place",
                "gw-2",
                local(other, 201, MARKER),
                Keep,
            ),
            (
                "a file was removed since",
                "gw-2",
                local(fewer, 201, MARKER),
                Keep,
            ),
            (
                "nothing has changed",
                "gw-2",
                local(&copy, 150, MARKER),
                Keep,
            ),
            (
                "a power cut undid a write",
                "gw-2",
                local(other, 199, MARKER),
                SetAside,
            ),
            (
                "an old image lacks a file",
                "gw-2",
                local(fewer, 150, MARKER),
                SetAside,
            ),
            (
                "a backup was put back",
                "gw-2",
                local(other, 300, Some(8)),
                SetAside,
            ),
            (
                "a restore was interrupted",
                "gw-2",
                local(fewer, 300, None),
                SetAside,
            ),
            (
                "all files were deleted",
                "gw-2",
                local(&[], 300, MARKER),
                Replace,
            ),
            ("a new disk", "gw-2", local(&new_disk, 300, None), Replace),
            (
                "a clone of the disk",
                "gw-3",
                local(other, 300, MARKER),
                SetAside,
            ),
            (
                "the service comes back",
                "gw-1",
                local(other, 103, MARKER),
                Replace,
            ),
            (
                "an edit on the standby",
                "gw-1",
                local(other, 300, MARKER),
                SetAside,
            ),
        ];
        for (story, machine, local, expected) in stories {
            assert_eq!(
                Takeover::of(machine, &local, &head(), &manifest(&copy)),
                expected,
                "{story}"
            );
        }
    }

    #[test]
    fn an_empty_copy_replaces_no_file() {
        let local = local(&[("a", file("own"))], 1, None);
        assert_eq!(Takeover::of("gw-3", &local, &head(), &manifest(&[])), Keep);
    }
}
