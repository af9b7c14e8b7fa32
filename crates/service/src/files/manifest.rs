//! The list of a directory's entries. Paths are bytes, relative to the directory, whose own path is empty.

use std::collections::BTreeMap;

use minicbor::Decoder;
use minicbor::bytes::{ByteSlice, ByteVec};
use minicbor::encode::MapIter;
use minicbor::{Decode, Encode};
use status::files::ChunkId;

/// How many bytes the files of one service may have together.
pub const MAX_SYNCED_BYTES: u64 = 32 << 20;

/// How many files, folders and links one service may have.
pub const MAX_SYNCED_ENTRIES: usize = 10_000;

/// The size of the largest chunk.
pub const MAX_CHUNK: usize = 16 << 10;

/// The size of the largest encoded manifest: the ids of its chunks fit into one value.
pub const MAX_MANIFEST: usize = 4 << 20;

/// The folder in the directory that holds the marker and the files that were set aside. It is never copied.
pub const OWN_FOLDER: &str = ".mqraft";

/// The kind of an entry, with all that makes two entries the same file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Content {
    /// A folder.
    #[n(0)]
    Folder,
    /// A regular file.
    #[n(1)]
    File {
        /// Its length in bytes.
        #[n(0)]
        size: u64,
        /// Its chunks, in order.
        #[n(1)]
        chunks: Vec<ChunkId>,
    },
    /// A symbolic link with this target, which is never followed.
    #[n(2)]
    Symlink(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// A further name of the file at this earlier path.
    #[n(3)]
    HardLink(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
}

/// A user or a group. Machines give one name different numbers, so the name counts where it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Owner {
    /// The number on the machine that made the copy.
    #[n(0)]
    pub id: u32,
    /// The name on that machine.
    #[n(1)]
    pub name: Option<String>,
}

/// A file, folder or link.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    /// Its kind and content.
    #[n(0)]
    pub content: Content,
    /// Its permission bits.
    #[n(1)]
    pub mode: u32,
    /// When a regular file was modified, in nanoseconds since 1970; otherwise 0.
    #[n(2)]
    pub modified_ns: u64,
    /// Its user.
    #[n(3)]
    pub user: Owner,
    /// Its group.
    #[n(4)]
    pub group: Owner,
}

/// A directory at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The entries by path. A folder sorts before all that it holds.
    pub entries: BTreeMap<Vec<u8>, Entry>,
}

impl Manifest {
    /// A CBOR map from path to entry.
    pub fn encode(&self) -> Vec<u8> {
        let entries = self.entries.iter();
        let entries = entries.map(|(path, entry)| (<&ByteSlice>::from(path.as_slice()), entry));
        minicbor::to_vec(MapIter::new(entries)).expect("a vector takes all")
    }

    /// `None` unless the manifest is within the limits, and every path leads through its own folders alone.
    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        let mut entries = BTreeMap::new();
        for pair in Decoder::new(bytes).map_iter::<ByteVec, Entry>().ok()? {
            let (path, entry) = pair.ok()?;
            entries.insert(path.into(), entry);
        }
        let manifest = Manifest { entries };
        let is_sound = manifest
            .entries
            .iter()
            .all(|(path, entry)| manifest.is_sound(path, entry));
        let fits =
            manifest.entries.len() <= MAX_SYNCED_ENTRIES + 1 && manifest.size() <= MAX_SYNCED_BYTES;
        (is_sound && fits).then_some(manifest)
    }

    /// The content at a path.
    pub fn content(&self, path: &[u8]) -> Option<&Content> {
        self.entries.get(path).map(|entry| &entry.content)
    }

    /// Whether it has anything but folders. A new disk has `lost+found`, and is empty all the same.
    pub fn has_files(&self) -> bool {
        self.entries
            .values()
            .any(|entry| entry.content != Content::Folder)
    }

    /// A hash of the names and contents of all files and links.
    pub fn digest(&self) -> ChunkId {
        let files = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.content != Content::Folder);
        let files: Vec<(ByteVec, _)> = files
            .map(|(path, entry)| (path.clone().into(), &entry.content))
            .collect();
        ChunkId::of(&minicbor::to_vec(files).expect("a vector takes all"))
    }

    /// A warning, once the directory has reached three quarters of a limit.
    pub fn near_limit(&self) -> Option<String> {
        let limit = if self.size() >= MAX_SYNCED_BYTES / 4 * 3 {
            format!("{} MiB", MAX_SYNCED_BYTES >> 20)
        } else if self.entries.len() > MAX_SYNCED_ENTRIES / 4 * 3 {
            format!("{MAX_SYNCED_ENTRIES} files")
        } else {
            return None;
        };
        Some(format!(
            "the directory has reached three quarters of the limit of {limit}, beyond which the service cannot move: remove files, or leave some out (--sync-exclude)"
        ))
    }

    /// The bytes of all files.
    pub fn size(&self) -> u64 {
        self.files()
            .fold(0, |sum, (size, _)| sum.saturating_add(size))
    }

    /// The chunks of all files, with repetitions.
    pub fn chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.files().flat_map(|(_, chunks)| chunks).copied()
    }

    /// Whether both manifests have the same content at a path.
    pub fn agrees_with(&self, other: &Manifest, path: &[u8]) -> bool {
        let is_same = |path| self.content(path) == other.content(path);
        match self.content(path) {
            Some(Content::HardLink(first)) => is_same(path) && is_same(first),
            _ => is_same(path),
        }
    }

    fn files(&self) -> impl Iterator<Item = (u64, &[ChunkId])> {
        self.entries
            .values()
            .filter_map(|entry| match &entry.content {
                Content::File { size, chunks } => Some((*size, &chunks[..])),
                _ => None,
            })
    }

    fn is_sound(&self, path: &[u8], entry: &Entry) -> bool {
        let Some(folder) = parent(path) else {
            return entry.content == Content::Folder;
        };
        let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
        let has_target = match &entry.content {
            Content::HardLink(first) => {
                &first[..] < path && matches!(self.content(first), Some(Content::File { .. }))
            }
            _ => true,
        };
        path.split(|byte| *byte == b'/').all(is_name)
            && path != OWN_FOLDER.as_bytes()
            && self.content(folder) == Some(&Content::Folder)
            && has_target
    }
}

/// The path of the folder that holds an entry; `None` for the directory itself.
pub fn parent(path: &[u8]) -> Option<&[u8]> {
    let end = path.iter().rposition(|byte| *byte == b'/');
    (!path.is_empty()).then(|| &path[..end.unwrap_or(0)])
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(in crate::files) fn file(text: &str) -> Content {
        let (size, chunks) = (text.len() as u64, vec![ChunkId::of(text.as_bytes())]);
        Content::File { size, chunks }
    }

    pub(in crate::files) fn manifest(entries: &[(&str, Content)]) -> Manifest {
        let entry = |(path, content): &(&str, Content)| {
            let entry = Entry {
                content: content.clone(),
                mode: 0o700,
                modified_ns: 0,
                user: Owner::default(),
                group: Owner::default(),
            };
            (path.as_bytes().to_vec(), entry)
        };
        let entries = [("", Content::Folder)]
            .iter()
            .chain(entries)
            .map(entry)
            .collect();
        Manifest { entries }
    }

    fn with(path: &str, content: Content) -> Manifest {
        let link = Content::Symlink(b"/etc".to_vec());
        manifest(&[
            ("a", Content::Folder),
            ("f", file("f")),
            ("link", link),
            (path, content),
        ])
    }

    #[test]
    fn the_format_stays() {
        let stored = b"\xa2\x40\x85\x81\x00\x19\x01\xc0\x00\x81\x00\x81\x00\x41f\x85\x83\x01\x03\x81\x54\
            \xba\x78\x16\xbf\x8f\x01\xcf\xea\x41\x41\x40\xde\x5d\xae\x22\x23\xb0\x03\x61\xa3\x19\x01\xc0\x00\x81\x00\x81\x00";
        assert_eq!(
            Manifest::decode(stored),
            Some(manifest(&[("f", file("abc"))]))
        );
    }

    #[test]
    fn a_manifest_that_leads_out_of_the_directory_is_refused() {
        let read = |path, content| Manifest::decode(&with(path, content).encode());
        assert_eq!(read("a/..b\n", file("x")), Some(with("a/..b\n", file("x"))));
        for path in [
            "",
            "..",
            "a/..",
            "a/.",
            "/etc",
            "a/",
            "a//b",
            "link/passwd",
            "f/x",
            "b/c",
            "a\0",
            ".mqraft",
        ] {
            assert_eq!(read(path, file("x")), None, "{path:?}");
        }
        assert!(read("z", Content::HardLink(b"f".to_vec())).is_some());
        for first in ["../f", "link", "a", "z"] {
            assert_eq!(read("z", Content::HardLink(first.into())), None, "{first}");
        }
        let (size, chunks) = (u64::MAX, Vec::new());
        assert_eq!(read("z", Content::File { size, chunks }), None);
    }

    proptest! {
        #[test]
        fn damaged_bytes_are_refused_or_read_as_a_sound_manifest(damage in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
            let mut bytes = with("a/b", file("b")).encode();
            for (at, byte) in damage {
                let at = at % bytes.len();
                bytes[at] = byte;
            }
            if let Some(read) = Manifest::decode(&bytes) {
                prop_assert!(read.entries.keys().all(|path| !path.starts_with(b"/")));
                prop_assert_eq!(Manifest::decode(&read.encode()), Some(read));
            }
        }
    }
}
