//! SHA-256, of one byte string or of several.

use ring::digest::{SHA256, digest as ring_digest};

/// SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let hash = ring_digest(&SHA256, bytes);
    hash.as_ref().try_into().expect("SHA-256 yields 32 bytes")
}

/// SHA-256 of `parts`, each preceded by its length, so that moving a boundary changes the result.
pub fn digest(parts: &[&[u8]]) -> [u8; 32] {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend((part.len() as u64).to_be_bytes());
        bytes.extend_from_slice(part);
    }
    sha256(&bytes)
}
