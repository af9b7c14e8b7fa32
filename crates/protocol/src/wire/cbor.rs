//! Writing and reading CBOR.

use bytes::Bytes;
use minicbor::{Decode, Encode};

/// The CBOR of `value`.
pub fn to_vec<T: Encode<()>>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    append_to(value, &mut bytes);
    bytes
}

/// Appends the CBOR of `value` to `bytes`.
pub fn append_to<T: Encode<()>>(value: &T, bytes: &mut Vec<u8>) {
    let Ok(()) = minicbor::encode(value, bytes).map_err(|_| ()) else {
        unreachable!("writing to a vector does not fail");
    };
}

/// Reads a value that must fill `bytes` entirely.
pub fn from_slice<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, minicbor::decode::Error> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let value = decoder.decode()?;
    if decoder.position() != bytes.len() {
        return Err(minicbor::decode::Error::message("trailing bytes"));
    }
    Ok(value)
}

/// The bodies of a `Body::Several`, where they stand; `None`: it is another body, or none.
pub fn several(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let is_several = decoder.array().ok()? == Some(2) && decoder.u32().ok()? == 41;
    let count = decoder.array().ok()?.filter(|_| is_several)?;
    let bodies: Option<Vec<&[u8]>> = (0..count).map(|_| decoder.bytes().ok()).collect();
    bodies.filter(|_| decoder.position() == bytes.len())
}

/// A wrapper around the bytes of a key or value, used in optional fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Value(#[cbor(n(0), with = "raft::codec")] pub Bytes);
