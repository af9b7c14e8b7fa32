//! Bytes cut into chunks by their content, so that an insertion changes only the chunks around it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use bytes::Bytes;
use fastcdc::v2020::FastCDC;
use service::files::{ChunkId, MAX_CHUNK};

/// About a page of a database, which changes a page at a time.
pub(super) const AVERAGE_CHUNK: usize = 4 << 10;

/// The unit in which changes are noted.
const BLOCK: usize = MAX_CHUNK;

/// The content of a file. After a change, only the chunks near it are cut and hashed again.
#[derive(Default)]
pub(super) struct Chunked {
    bytes: Vec<u8>,
    /// The length and id of each chunk by its offset, as of the last cut.
    chunks: BTreeMap<usize, (usize, ChunkId)>,
    /// The blocks that have changed since the last cut.
    changed: BTreeSet<usize>,
}

impl Chunked {
    pub(super) fn of(bytes: Vec<u8>) -> Chunked {
        Chunked {
            bytes,
            ..Chunked::default()
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Takes on the first `size` bytes of a file, and returns whether they differ from the content so far.
    pub(super) fn read(&mut self, mut file: impl Read, size: usize) -> io::Result<bool> {
        let mut differs = size != self.bytes.len();
        if differs {
            self.changed
                .extend(size.min(self.bytes.len()) / BLOCK..=size.max(self.bytes.len()) / BLOCK);
            self.bytes.truncate(size);
            self.bytes.shrink_to(2 * size);
            self.bytes
                .extend_from_slice(&vec![0; size - self.bytes.len()]);
        }
        let mut buffer = vec![0; size.min(4 * BLOCK)];
        for (number, part) in self.bytes.chunks_mut(4 * BLOCK).enumerate() {
            let read = &mut buffer[..part.len()];
            file.read_exact(read)?;
            for (block, (old, new)) in
                (4 * number..).zip(part.chunks_mut(BLOCK).zip(read.chunks(BLOCK)))
            {
                if old != new {
                    old.copy_from_slice(new);
                    self.changed.insert(block);
                    differs = true;
                }
            }
        }
        Ok(differs)
    }

    /// The ids of its chunks, in order.
    pub(super) fn cut(&mut self) -> Vec<ChunkId> {
        let (before, changed) = (
            std::mem::take(&mut self.chunks),
            std::mem::take(&mut self.changed),
        );
        let cutter = FastCDC::new(&self.bytes, AVERAGE_CHUNK / 2, AVERAGE_CHUNK, MAX_CHUNK);
        let mut start = 0;
        while start < self.bytes.len() {
            // A cut depends on nothing but the next `MAX_CHUNK` bytes.
            let is_unchanged = changed
                .range(start / BLOCK..=(start + MAX_CHUNK) / BLOCK)
                .next()
                .is_none();
            let chunk = before
                .get(&start)
                .copied()
                .filter(|_| is_unchanged)
                .unwrap_or_else(|| {
                    let (_, end) = cutter.cut(start, self.bytes.len() - start);
                    (end - start, ChunkId::of(&self.bytes[start..end]))
                });
            self.chunks.insert(start, chunk);
            start += chunk.0;
        }
        self.chunks.values().map(|(_, id)| *id).collect()
    }

    /// The chunks of the last cut; none if the content has changed since.
    pub(super) fn chunks(&self) -> impl Iterator<Item = (ChunkId, &[u8])> {
        let current = self.chunks.iter().take_while(|_| self.changed.is_empty());
        current.map(|(start, (length, id))| (*id, &self.bytes[*start..start + length]))
    }
}

/// Cuts an encoded manifest. Each copy sends the ids of all its chunks, and a few of the chunks; that sum is least at a
/// size near the square root.
pub(super) fn cut_manifest(bytes: &[u8]) -> Vec<(ChunkId, &[u8])> {
    let average = (4 * bytes.len())
        .isqrt()
        .next_power_of_two()
        .clamp(256, AVERAGE_CHUNK);
    let parts = FastCDC::new(bytes, average / 2, average, 4 * average)
        .map(|it| &bytes[it.offset..it.offset + it.length]);
    parts.map(|part| (ChunkId::of(part), part)).collect()
}

/// The values under which chunks are stored. Few are compressed well, and many quickly.
pub(super) fn compress_all(chunks: BTreeMap<ChunkId, &[u8]>) -> BTreeMap<ChunkId, Bytes> {
    let level = if chunks.len() <= 128 { 6 } else { 1 };
    chunks
        .into_iter()
        .map(|(id, chunk)| (id, compress(chunk, level)))
        .collect()
}

pub(super) fn compress(chunk: &[u8], level: u8) -> Bytes {
    // A copy, since the vector has spare room.
    Bytes::copy_from_slice(&miniz_oxide::deflate::compress_to_vec(chunk, level))
}

/// The chunk in a stored value, if it is the one with this id.
pub(super) fn decompress(id: ChunkId, value: &[u8]) -> Option<Bytes> {
    let chunk = miniz_oxide::inflate::decompress_to_vec_with_limit(value, 2 * MAX_CHUNK).ok()?;
    (chunk.len() <= MAX_CHUNK && ChunkId::of(&chunk) == id).then(|| Bytes::copy_from_slice(&chunk))
}
