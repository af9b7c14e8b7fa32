//! The keys of a service's files, and the record that names the current copy.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use replica::{FILES, KeyRange};

use super::chunk::ChunkId;
use super::patterns::{copies_no_less, is_exception};

/// How many earlier writers a head remembers.
const MAX_EARLIER: usize = 8;

/// The keys of one service's files.
#[derive(Clone, Debug)]
pub struct FileKeys {
    prefix: Vec<u8>,
}

impl FileKeys {
    /// The keys of this service.
    pub fn of(service: &str) -> FileKeys {
        let prefix = [FILES, service.as_bytes(), b"/"].concat();
        FileKeys { prefix }
    }

    /// The key of the [`Head`].
    pub fn head(&self) -> Bytes {
        self.key("head")
    }

    /// The key of the [`Head`] that the latest takeover found.
    pub fn previous(&self) -> Bytes {
        self.key("previous")
    }

    /// The key whose revision every write names. Setting it voids all writes that are still on their way.
    pub fn barrier(&self) -> Bytes {
        self.key("barrier")
    }

    /// The key of a chunk. Its value is compressed with DEFLATE.
    pub fn chunk(&self, id: ChunkId) -> Bytes {
        self.key(&format!("c/{}", URL_SAFE_NO_PAD.encode(id.0)))
    }

    /// The keys of all chunks.
    pub fn chunks(&self) -> KeyRange {
        KeyRange::Prefix(self.key("c/"))
    }

    /// The chunk that has this key.
    pub fn chunk_id(&self, key: &[u8]) -> Option<ChunkId> {
        let name = key.strip_prefix(&self.key("c/")[..])?;
        Some(ChunkId(URL_SAFE_NO_PAD.decode(name).ok()?.try_into().ok()?))
    }

    fn key(&self, rest: &str) -> Bytes {
        [&self.prefix, rest.as_bytes()].concat().into()
    }
}

/// A directory of which a copy was stored. Times are nanoseconds since 1970, by its machine's clock.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Writer {
    /// The machine's name.
    #[n(0)]
    pub machine: String,
    /// When the directory's marker was made. It tells the directory from a backup of it, and from a new disk.
    #[n(1)]
    pub marker_ns: u64,
    /// When its last copy was taken.
    #[n(2)]
    pub taken_ns: u64,
    /// For how long after that the program may have written before a crash or a cut ended it; 0 if it had ended.
    #[n(3)]
    pub unsaved_ns: u64,
    /// The patterns of the files that were left out.
    #[n(4)]
    pub exclude: Vec<String>,
    /// The digest of the manifest of its last copy. An earlier version writes and keeps none.
    #[n(5)]
    pub digest: Option<ChunkId>,
}

/// The record of the current copy.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Head {
    /// The chunks of the manifest.
    #[n(0)]
    pub manifest: Vec<ChunkId>,
    /// The directory in which the service ran last.
    #[n(1)]
    pub writer: Writer,
    /// The directories of other machines in which it ran before, the latest first.
    #[n(2)]
    pub earlier: Vec<Writer>,
}

impl Head {
    /// The head that follows `before`.
    pub fn after(before: Option<&Head>, manifest: Vec<ChunkId>, writer: Writer) -> Head {
        let all = before.into_iter().flat_map(Head::writers);
        let others = all.filter(|other| other.machine != writer.machine);
        let mut earlier: Vec<Writer> = others.take(MAX_EARLIER).cloned().collect();
        // Files that leave the copy may be left only in such a directory, so it no longer passes for an earlier state.
        for other in earlier
            .iter_mut()
            .filter(|it| !copies_no_less(&writer.exclude, &it.exclude))
        {
            (other.marker_ns, other.digest) = (0, None);
        }
        Head {
            manifest,
            writer,
            earlier,
        }
    }

    /// Stops counting the known directories as earlier states of the copy, so that a takeover sets their files aside.
    pub fn disown_writers(&mut self) {
        for writer in self.earlier.iter_mut().chain([&mut self.writer]) {
            (writer.marker_ns, writer.digest) = (0, None);
        }
    }

    /// The patterns of the files about which this copy says nothing to `machine`, so that a restore leaves them alone.
    ///
    /// Beside its own, these are the patterns that were removed since that machine ran the service: their files are
    /// missing because they were never stored. That ends if the copy `has_match`, since files of two machines must not mix.
    pub fn left_out_for(&self, machine: &str, has_match: impl Fn(&str) -> bool) -> Vec<String> {
        let now = &self.writer.exclude;
        let own = self.earlier.iter().filter(|it| it.machine == machine);
        let mut removed: Vec<_> = own
            .flat_map(|it| &it.exclude)
            .filter(|it| !now.contains(it) && (is_exception(it) || !has_match(it)))
            .collect();
        if removed.iter().all(|it| is_exception(it)) {
            removed.clear();
        }
        removed.into_iter().chain(now).cloned().collect()
    }

    /// The value of its key: CBOR.
    pub fn encode(&self) -> Bytes {
        minicbor::to_vec(self).expect("a vector takes all").into()
    }

    /// Reads the value of its key.
    pub fn decode(bytes: &[u8]) -> Option<Head> {
        minicbor::decode(bytes).ok()
    }

    /// The last writer and the earlier ones: one for each machine.
    pub fn writers(&self) -> impl Iterator<Item = &Writer> {
        [&self.writer].into_iter().chain(&self.earlier)
    }
}
