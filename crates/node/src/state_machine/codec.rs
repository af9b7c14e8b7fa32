//! Serialization of the user's types, and digests that ignore the order of hash maps and sets.

use std::fmt;

use serde::de::{DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// Human-readable mode is the one that also works inside flattened structs and tagged enums, which serde always
/// deserializes in that mode.
pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let serializer = rmp_serde::Serializer::new(&mut bytes);
    let result = value.serialize(&mut serializer.with_struct_map().with_human_readable());
    result.map(|()| bytes).map_err(|error| error.to_string())
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    T::deserialize(&mut deserializer.with_human_readable()).map_err(|error| error.to_string())
}

/// A digest of an encoded value. Digests are stored, so this function must never change.
///
/// The order of the elements of maps and sequences is ignored, because serde cannot tell a `HashSet` from a `Vec`. A
/// sequence in a different order is noticed once that affects an output or another part of the state.
pub(super) fn digest(bytes: &[u8]) -> Result<u64, String> {
    decode(bytes).map(|Digest(digest)| digest)
}

/// Combines two digests, in order. The mixing function is the finalizer of SplitMix64.
pub(super) fn chain(first: u64, second: u64) -> u64 {
    let mut x = (first.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_add(second);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

struct Digest(u64);

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
        deserializer.deserialize_any(DigestVisitor).map(Digest)
    }
}

/// Each kind of value is chained to a number of its own.
struct DigestVisitor;

impl<'de> Visitor<'de> for DigestVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(chain(0, 0))
    }

    fn visit_bool<E>(self, value: bool) -> Result<u64, E> {
        Ok(chain(1, value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
        Ok(chain(2, value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<u64, E> {
        Ok(chain(3, value.cast_unsigned()))
    }

    /// The bits of a NaN depend on the processor.
    fn visit_f64<E>(self, value: f64) -> Result<u64, E> {
        Ok(chain(
            4,
            if value.is_nan() {
                u64::MAX
            } else {
                value.to_bits()
            },
        ))
    }

    fn visit_str<E>(self, value: &str) -> Result<u64, E> {
        Ok(chain(5, crc32fast::hash(value.as_bytes()).into()))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<u64, E> {
        Ok(chain(6, crc32fast::hash(value).into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<u64, A::Error> {
        let mut sum = 0u64;
        while let Some(Digest(element)) = elements.next_element()? {
            sum = sum.wrapping_add(element);
        }
        Ok(chain(7, sum))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<u64, A::Error> {
        let mut sum = 0u64;
        while let Some((Digest(key), Digest(value))) = entries.next_entry()? {
            sum = sum.wrapping_add(chain(key, value));
        }
        Ok(chain(8, sum))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};
    use std::net::IpAddr;

    use super::*;

    fn digest_of(value: &impl Serialize) -> u64 {
        digest(&encode(value).unwrap()).unwrap()
    }

    #[test]
    fn the_order_of_hash_maps_and_sets_is_ignored() {
        let build = || -> HashMap<(u8, i8), HashSet<u32>> {
            (0..50).map(|n| ((n, -1), (0..50).collect())).collect()
        };
        let (a, b) = (build(), build());
        assert_ne!(encode(&a), encode(&b));
        assert_eq!(digest_of(&a), digest_of(&b));
    }

    #[test]
    fn different_values_have_different_digests() {
        let digests = [
            digest_of(&BTreeMap::from([(1, 2), (3, 4)])),
            digest_of(&BTreeMap::from([(1, 4), (3, 2)])),
            digest_of(&BTreeMap::from([(2, 1), (4, 3)])),
            digest_of(&[1, 4]),
            digest_of(&[2, 3]),
            digest_of(&[[1, 4]]),
            digest_of(&()),
            digest_of(&false),
            digest_of(&0),
            digest_of(&-1),
            digest_of(&u64::MAX),
            digest_of(&u128::MAX),
            digest_of(&0.0),
            digest_of(&f32::NAN),
            digest_of(&""),
        ];
        assert_eq!(HashSet::from(digests).len(), digests.len());
        assert_eq!(digest_of(&f64::NAN), digest_of(&-f64::NAN));
    }

    #[test]
    fn types_that_json_rejects_are_read_back() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "type")]
        enum Tagged {
            Peer { address: IpAddr },
        }
        let address = IpAddr::from([127, 0, 0, 1]);
        let keys = BTreeMap::from([((1u8, true), f64::INFINITY)]);
        let value = (keys, u128::MAX, Tagged::Peer { address });
        assert_eq!(decode(&encode(&value).unwrap()), Ok(value));
    }
}
