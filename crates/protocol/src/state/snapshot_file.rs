//! A cluster's state as one file: what `mqraft snapshot save` writes and `restore` begins from.
//!
//! ```text
//!  0              8        12       16           24          28
//!  ├ "RoMsave\n" ─┼ format ┼ check ─┼ file size ─┼ meta size ┼ meta: CBOR … ┼ state … ┼ SHA-256
//!                            └ of bytes 0..12 and 16..28                    of all before it ┘
//! ```
//!
//! Integers are little-endian; `check` is the first four bytes of a SHA-256. The file proves that it
//! is whole and unchanged since it was written, not who wrote it: keep it where you keep the key.
//!
//! [`Download`] is how a client gets the state from a node: in chunks, a few at a time, each asked
//! for again until it is there. The node keeps the copy that it was asked for and nothing about the
//! client (`replica/src/disk/export.rs`).

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use litemap::LiteMap;
use raft::{AgreedSettings, LeaseSource, Time};

use crate::hash::sha256;
use crate::state::store::Store;
use crate::wire::{Export, SavedMeta, from_slice, to_vec};

const MAGIC: &[u8; 8] = b"RoMsave\n";

/// The format that this build writes, and the newest that it reads.
const FORMAT: u32 = 1;

/// Magic, format, check, size of the file, size of the meta.
const HEADER: usize = 28;

/// The SHA-256 at the end.
const DIGEST: usize = 32;

/// A verified snapshot of a cluster's state.
#[derive(Clone, Debug)]
pub struct SavedSnapshot {
    meta: SavedMeta,
    lease_source: Option<LeaseSource>,
    data: Bytes,
    store: Store,
}

/// The field that follows those of [`SavedMeta`] in a file. That struct cannot grow, because programs may construct it.
#[derive(minicbor::Decode)]
struct MetaExtension {
    #[n(8)]
    lease_source: Option<LeaseSource>,
}

/// The reason why a snapshot cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SavedError {
    /// The data is not a snapshot.
    #[error("not a snapshot: `mqraft snapshot save` writes one")]
    Foreign,
    /// The snapshot is truncated, or has trailing bytes.
    #[error("the snapshot is damaged: it has {size} of {expected} bytes")]
    Size {
        /// The actual size in bytes.
        size: u64,
        /// The expected size in bytes.
        expected: u64,
    },
    /// The checksum does not match.
    #[error("the snapshot is damaged: the checksum of its {0} is wrong")]
    Checksum(&'static str),
    /// A newer build wrote it.
    #[error(
        "the snapshot has format {found}, this program knows formats up to {FORMAT}: use the newer version"
    )]
    NewerFormat {
        /// Its format.
        found: u32,
    },
    /// The snapshot is intact, but this version cannot decode it.
    #[error("the snapshot holds what this version cannot read: {0}")]
    Unreadable(String),
}

impl SavedSnapshot {
    /// The snapshot of a state as a node gave it.
    ///
    /// # Errors
    /// When the state is none that this build reads, or another than `meta` says.
    #[doc(hidden)]
    pub fn new(meta: SavedMeta, data: Bytes) -> Result<SavedSnapshot, SavedError> {
        let unreadable = |what: String| SavedError::Unreadable(what);
        let store = Store::restore(&data).map_err(|error| unreadable(error.to_string()))?;
        let (found, said) = (
            (store.applied(), store.revision()),
            (meta.index, meta.revision),
        );
        if found != said {
            let what = format!("a state of index and revision {found:?} that claims {said:?}");
            return Err(unreadable(what));
        }
        Ok(SavedSnapshot {
            meta,
            lease_source: None,
            data,
            store,
        })
    }

    pub(super) fn of_store(
        meta: SavedMeta,
        lease_source: Option<LeaseSource>,
        store: Store,
    ) -> SavedSnapshot {
        SavedSnapshot {
            meta,
            lease_source,
            data: store.snapshot(),
            store,
        }
    }

    fn with_lease_source(self, lease_source: Option<LeaseSource>) -> SavedSnapshot {
        SavedSnapshot {
            lease_source,
            ..self
        }
    }

    pub(crate) fn settings(&self) -> AgreedSettings {
        AgreedSettings::new(self.meta.configuration.settings, self.lease_source)
    }

    /// Returns the snapshot's origin and revision.
    pub fn meta(&self) -> &SavedMeta {
        &self.meta
    }

    /// The state.
    #[doc(hidden)]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the size of the encoded state in bytes.
    pub fn state_bytes(&self) -> usize {
        self.data.len()
    }

    /// Encodes the snapshot in its file format.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut meta = to_vec(&self.meta);
        if let Some(source) = self.lease_source {
            // The first byte of a short CBOR array counts its items.
            meta[0] += 1;
            meta.extend(to_vec(&source));
        }
        let size = HEADER + meta.len() + self.data.len() + DIGEST;
        let mut bytes = Vec::with_capacity(size);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&FORMAT.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&(size as u64).to_le_bytes());
        bytes.extend_from_slice(&(meta.len() as u32).to_le_bytes());
        let check = check(&bytes);
        bytes[12..16].copy_from_slice(&check);
        bytes.extend_from_slice(&meta);
        bytes.extend_from_slice(&self.data);
        let digest = sha256(&bytes);
        bytes.extend_from_slice(&digest);
        bytes
    }

    /// Decodes and verifies a snapshot file.
    ///
    /// # Errors
    /// Fails if the data is damaged or not a snapshot.
    pub fn from_bytes(bytes: &Bytes) -> Result<SavedSnapshot, SavedError> {
        let size = bytes.len() as u64;
        let Some(header) = bytes.first_chunk::<HEADER>() else {
            let expected = (HEADER + DIGEST) as u64;
            return Err(match MAGIC.starts_with(&bytes[..bytes.len().min(8)]) {
                true => SavedError::Size { size, expected },
                false => SavedError::Foreign,
            });
        };
        let word = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|i| header[at + i]));
        if !header.starts_with(MAGIC) {
            return Err(SavedError::Foreign);
        }
        if header[12..16] != check(header) {
            return Err(SavedError::Checksum("header"));
        }
        if word(8) > FORMAT {
            return Err(SavedError::NewerFormat { found: word(8) });
        }
        let expected = u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|i| header[16 + i]));
        let meta_end = HEADER.saturating_add(word(24) as usize);
        if size != expected || bytes.len() < meta_end.saturating_add(DIGEST) {
            return Err(SavedError::Size { size, expected });
        }
        let end = bytes.len() - DIGEST;
        if bytes[end..] != sha256(&bytes[..end]) {
            return Err(SavedError::Checksum("contents"));
        }
        let unreadable = |error: minicbor::decode::Error| SavedError::Unreadable(error.to_string());
        let meta = from_slice(&bytes[HEADER..meta_end]).map_err(unreadable)?;
        let extension: MetaExtension = from_slice(&bytes[HEADER..meta_end]).map_err(unreadable)?;
        let saved = SavedSnapshot::new(meta, bytes.slice(meta_end..end))?;
        Ok(saved.with_lease_source(extension.lease_source))
    }
}

/// Covers the header but for its own place.
fn check(header: &[u8]) -> [u8; 4] {
    let covered = [&header[..12], &header[16..HEADER]].concat();
    sha256(&covered)[..4].try_into().expect("four of 32 bytes")
}

/// How many bytes of a state go into one frame.
pub const CHUNK: usize = 64 << 10;

/// How many chunks are under way at once: a broker may drop the tail of a burst.
const IN_FLIGHT: usize = 4;

/// How long a chunk may take on a fast link before it is asked for again.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// A state on its way from a node to us.
#[derive(Debug)]
pub struct Download {
    export: Export,
    /// What has arrived in one piece, from the beginning.
    data: BytesMut,
    /// What was asked for, and when; `Some` once it is here.
    asked: LiteMap<u64, (Time, Option<Bytes>)>,
    ask_again: Duration,
}

impl Download {
    /// Nothing has arrived yet.
    pub fn new(export: Export) -> Download {
        Download {
            export,
            data: BytesMut::new(),
            asked: LiteMap::new(),
            ask_again: ASK_AGAIN,
        }
    }

    /// The same over a link where a question and its answer take so long.
    #[must_use]
    pub fn with_link_time(self, link_time: Duration) -> Download {
        let ask_again = ASK_AGAIN.max(2 * link_time);
        Download { ask_again, ..self }
    }

    /// Which copy it is.
    pub fn id(&self) -> u64 {
        self.export.id
    }

    /// How much of it is here in one piece, in bytes.
    pub fn arrived(&self) -> u64 {
        self.data.len() as u64
    }

    /// The offsets to ask for now.
    pub fn due(&mut self, now: Time) -> Vec<u64> {
        let first = self.data.len() as u64;
        let places = (0..IN_FLIGHT as u64).map(|place| first + place * CHUNK as u64);
        let mut due = Vec::new();
        for offset in places.filter(|offset| *offset < self.export.size) {
            match self.asked.get_mut(&offset) {
                Some((_, Some(_))) => {}
                Some((at, None)) if now.since(*at) < self.ask_again => {}
                Some((at, None)) => {
                    *at = now;
                    due.push(offset);
                }
                None => {
                    self.asked.insert(offset, (now, None));
                    due.push(offset);
                }
            }
        }
        due
    }

    /// When to ask again if nothing arrives.
    pub fn deadline(&self) -> Option<Time> {
        let missing = self.asked.values().filter(|(_, chunk)| chunk.is_none());
        missing.map(|(at, _)| *at + self.ask_again).min()
    }

    /// Takes a chunk; one that was not asked for, or has another length than it must, is nothing.
    pub fn take(&mut self, id: u64, offset: u64, chunk: Bytes) {
        let wanted = self.export.size.saturating_sub(offset).min(CHUNK as u64);
        if id != self.export.id || chunk.len() as u64 != wanted {
            return;
        }
        if let Some((_, arrived)) = self.asked.get_mut(&offset) {
            *arrived = Some(chunk);
        }
        while let Some((&offset, (_, Some(chunk)))) = self.asked.first() {
            self.data.extend_from_slice(chunk);
            self.asked.remove(&offset);
        }
    }

    /// The snapshot, once all of it is here; `complete`: see [`SavedMeta::complete`].
    ///
    /// # Errors
    /// When what the node sent is no state that this build reads.
    pub fn finish(&mut self, complete: bool) -> Option<Result<SavedSnapshot, SavedError>> {
        if self.arrived() < self.export.size {
            return None;
        }
        let meta = SavedMeta {
            complete,
            ..self.export.meta.clone()
        };
        let saved = SavedSnapshot::new(meta, self.data.split().freeze());
        Some(saved.map(|saved| saved.with_lease_source(self.export.lease_source)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use raft::{ClientId, Entry, NodeKey, Payload, RequestNumber, Settings};

    use super::*;
    use crate::wire::Formation;
    use crate::wire::Write;
    use crate::wire::command::command;
    use raft::{Configuration, Index, Term};

    fn store(keys: u64) -> Store {
        let mut store = Store::default();
        for n in 1..=keys {
            let write = Write::put(format!("key-{n}"), vec![n as u8; 700]);
            let request = RequestNumber(n);
            store.apply(&Entry::new(
                Index(n),
                Term(3),
                Payload::Command(command(ClientId(1), request, None, None, write)),
            ));
        }
        store
    }

    fn meta(store: &Store) -> SavedMeta {
        let voters = BTreeMap::from([(NodeKey(1), "gw-1".to_owned())]);
        let settings = Settings::default();
        SavedMeta {
            root: "raft/plant-a".to_owned(),
            formation: Formation::new(voters.clone(), settings),
            node: "gw-1".to_owned(),
            index: store.applied(),
            term: Term(3),
            revision: store.revision(),
            configuration: Configuration::of(voters, settings),
            complete: true,
        }
    }

    fn saved(keys: u64) -> SavedSnapshot {
        let store = store(keys);
        SavedSnapshot::new(meta(&store), store.snapshot()).expect("its own state")
    }

    #[test]
    fn a_file_gives_back_what_was_saved() {
        let snapshot = saved(5);
        let read = SavedSnapshot::from_bytes(&snapshot.to_bytes().into()).expect("its own file");
        assert_eq!(read.meta(), snapshot.meta());
        assert_eq!(read.store().snapshot(), snapshot.store().snapshot());
        assert_eq!(read.meta().cluster(), "plant-a");
    }

    /// Every byte of the header counts, and so does the end: no prefix is a snapshot.
    #[test]
    fn a_file_that_is_cut_short_says_so() {
        let whole = Bytes::from(saved(2).to_bytes());
        for size in 0..whole.len() {
            let error = SavedSnapshot::from_bytes(&whole.slice(..size)).unwrap_err();
            assert!(matches!(error, SavedError::Size { .. }), "{size}: {error}");
        }
        let longer = [&whole[..], b"x"].concat().into();
        let error = SavedSnapshot::from_bytes(&longer).unwrap_err();
        assert!(matches!(error, SavedError::Size { .. }), "{error}");
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let whole = saved(2).to_bytes();
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut changed = whole.clone();
                changed[at] ^= 1 << bit;
                let error = SavedSnapshot::from_bytes(&changed.into()).unwrap_err();
                let expected = match at {
                    0..8 => error == SavedError::Foreign,
                    8..28 => error == SavedError::Checksum("header"),
                    _ => error == SavedError::Checksum("contents"),
                };
                assert!(expected, "byte {at}: {error}");
            }
        }
    }

    /// Damaged bytes with right checksums give an error at most: no bytes make the reader panic.
    #[test]
    fn bytes_with_right_checksums_do_not_panic() {
        let whole = saved(3).to_bytes();
        let mut rng = raft::Rng::new(7);
        let mut unreadable = 0;
        for _ in 0..20_000 {
            let mut bytes = whole[..whole.len() - DIGEST].to_vec();
            for _ in 0..3 {
                let at = HEADER + rng.draw() as usize % (bytes.len() - HEADER);
                bytes[at] = rng.draw() as u8;
            }
            let digest = sha256(&bytes);
            bytes.extend_from_slice(&digest);
            if let Err(error) = SavedSnapshot::from_bytes(&bytes.into()) {
                assert!(matches!(error, SavedError::Unreadable(_)), "{error}");
                unreadable += 1;
            }
        }
        assert!(unreadable > 100, "the changes are felt: {unreadable}");
    }

    #[test]
    fn a_newer_format_is_told_from_damage() {
        let mut bytes = saved(1).to_bytes();
        bytes[8..12].copy_from_slice(&2u32.to_le_bytes());
        let check = check(&bytes);
        bytes[12..16].copy_from_slice(&check);
        let error = SavedSnapshot::from_bytes(&bytes.into()).unwrap_err();
        assert_eq!(error, SavedError::NewerFormat { found: 2 });
    }

    /// A state that is not the one its meta speaks of is refused.
    #[test]
    fn a_state_of_another_index_is_refused() {
        let (two, three) = (store(2), store(3));
        let error = SavedSnapshot::new(meta(&two), three.snapshot()).unwrap_err();
        assert!(matches!(error, SavedError::Unreadable(_)), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testsize::sized(8, 256)))]

        /// Whatever is lost, doubled, late or of another copy: what arrives is what was sent.
        #[test]
        fn a_download_survives_the_network(
            keys in 0u64..400,
            network in proptest::collection::vec(0u8..5, 1..400),
        ) {
            let store = store(keys);
            let data = store.snapshot();
            let export = Export { id: 9, size: data.len() as u64, meta: meta(&store), lease_source: None };
            let mut download = Download::new(export);
            let mut late = Vec::new();
            let mut now = Time(0);
            let mut network = network.iter().chain(std::iter::repeat(&0));
            let snapshot = loop {
                if let Some(done) = download.finish(true) {
                    break done.expect("the state of a node");
                }
                let due = download.due(now);
                prop_assert!(due.len() <= IN_FLIGHT);
                for offset in due {
                    let end = (offset as usize + CHUNK).min(data.len());
                    let chunk = data.slice(offset as usize..end);
                    match network.next().expect("endless") {
                        0 => download.take(9, offset, chunk),
                        1 => {}
                        2 => {
                            download.take(9, offset, chunk.clone());
                            download.take(9, offset, chunk);
                        }
                        3 => late.push((offset, chunk)),
                        _ => {
                            download.take(8, offset, chunk.clone());
                            download.take(9, offset, chunk.slice(..chunk.len() / 2));
                        }
                    }
                }
                for (offset, chunk) in late.drain(..late.len() / 2) {
                    download.take(9, offset, chunk);
                }
                now = download.deadline().map_or(now, |at| at.max(now));
            };
            prop_assert_eq!(snapshot.store().snapshot(), data);
        }
    }
}
