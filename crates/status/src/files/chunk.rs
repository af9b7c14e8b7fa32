//! The address of a chunk of a file.

use minicbor::{Decode, Encode};

/// The first 160 bits of a chunk's SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct ChunkId(#[cbor(n(0), with = "minicbor::bytes")] pub(super) [u8; 20]);

impl ChunkId {
    /// The id of a chunk with this content.
    pub fn of(content: &[u8]) -> ChunkId {
        let digest = replica::sha256(content);
        ChunkId(*digest.first_chunk().expect("SHA-256 has 32 bytes"))
    }
}
