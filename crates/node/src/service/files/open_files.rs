//! The files that the processes of this machine have open, as far as `/proc` shows them to this user.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::listing::Listing;

/// The inode numbers of a directory's files that are in use.
#[derive(Default)]
pub(super) struct OpenFiles {
    /// Open for writing.
    pub(super) written: BTreeSet<u64>,
    /// Open for writing at a position, which fits only the present content.
    pub(super) positioned: BTreeSet<u64>,
    /// Mapped for writing.
    pub(super) mapped: BTreeSet<u64>,
    /// Mapped as code.
    pub(super) executed: BTreeSet<u64>,
}

impl OpenFiles {
    /// Finds the mappings and the descriptors.
    pub(super) fn of(listing: &Listing) -> OpenFiles {
        let mut found = OpenFiles::mappings(listing);
        let names: BTreeSet<&[u8]> = listing.keys().map(|path| file_name(path)).collect();
        let inodes: BTreeSet<_> = listing.values().map(|stamp| stamp.inode).collect();
        for process in processes() {
            for descriptor in fs::read_dir(process.join("fd"))
                .into_iter()
                .flatten()
                .flatten()
            {
                // The name first: a look at a file on a dead network would hang.
                if fs::read_link(descriptor.path())
                    .is_ok_and(|to| names.contains(file_name(to.as_os_str().as_bytes())))
                    && let Ok(file) = fs::metadata(descriptor.path())
                    && inodes.contains(&(file.dev(), file.ino()))
                {
                    found.add_descriptor(
                        file.ino(),
                        &text(&process.join("fdinfo").join(descriptor.file_name())),
                    );
                }
            }
        }
        found
    }

    /// Finds only the mappings. They go by inode and name, since `maps` gives some file systems another device.
    pub(super) fn mappings(listing: &Listing) -> OpenFiles {
        let files: BTreeSet<_> = listing
            .iter()
            .map(|(path, stamp)| (stamp.inode.1, file_name(path)))
            .collect();
        let mut found = OpenFiles::default();
        for maps in processes().map(|process| text(&process.join("maps"))) {
            for line in maps.lines() {
                let mut fields = line.split_ascii_whitespace();
                let inodes = match fields.nth(1) {
                    Some("rw-s" | "-w-s" | "rwxs") => &mut found.mapped,
                    Some("r-xp") => &mut found.executed,
                    _ => continue,
                };
                let inode = fields.nth(2).and_then(|it| it.parse().ok());
                inodes.extend(
                    inode.filter(|inode| files.contains(&(*inode, file_name(line.as_bytes())))),
                );
            }
        }
        found.written.clone_from(&found.mapped);
        found
    }

    fn add_descriptor(&mut self, inode: u64, info: &str) {
        let field = |name| {
            info.lines()
                .find_map(|line| line.strip_prefix(name))
                .map_or("0", str::trim)
        };
        let flags = OFlags::from_bits_retain(u32::from_str_radix(field("flags:"), 8).unwrap_or(0));
        if flags.intersects(OFlags::WRONLY | OFlags::RDWR) {
            self.written.insert(inode);
            // One that also reads is a database, which seeks before it writes.
            if !flags.intersects(OFlags::APPEND | OFlags::RDWR) && field("pos:") != "0" {
                self.positioned.insert(inode);
            }
        }
    }
}

fn processes() -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter(|it| it.file_name().as_bytes().iter().all(u8::is_ascii_digit))
        .map(|it| it.path())
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
}
