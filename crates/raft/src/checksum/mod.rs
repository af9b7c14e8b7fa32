//! Detects diverged logs with a checksum that is chained through all entries.
//!
//! Raft assumes that two logs are identical up to an entry with the same index and term. That no
//! longer holds once a disk is restored from an old image, because a term can then have two
//! leaders. A message with entries therefore carries the checksum of the sender's log up to its
//! last entry. The receiver computes the checksum that its own log would have with those entries.
//! If the two differ, it rejects the entries before it stores, acknowledges or applies anything.
//!
//! ```text
//! digest(i)   = crc32(digest(i - 1), index, term, command of entry i)
//! checksum(i) = crc32(digest(i), members and lease in force at i)
//! ```
//!
//! Snapshots of every release contain the same digest, so the chain survives compaction and needs
//! no separate record on disk. The digest omits configurations, which is why the checksum adds
//! them. Neither hashes an encoded entry, because an older node drops unknown fields from the
//! entries that it forwards.
//!
//! `spec/Images.tla` models this protocol.

use crate::configuration::Configuration;
use crate::entry::{Entry, Payload};

/// Reads the digest out of a snapshot's data. `None` if the data cannot be read.
pub type DigestReader = fn(&[u8]) -> Option<u32>;

/// Stands for a whole log up to one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Checksum(#[n(0)] pub u32);

impl Checksum {
    pub(crate) fn new(digest: u32, configuration: &Configuration) -> Checksum {
        let mut crc = crc32fast::Hasher::new_with_initial(digest);
        let Configuration {
            voters,
            outgoing,
            learners,
            settings,
            ..
        } = configuration;
        for members in [voters, outgoing, learners] {
            crc.update(&(members.len() as u64).to_be_bytes());
            members
                .keys()
                .for_each(|key| crc.update(&key.0.to_be_bytes()));
        }
        crc.update(&settings.lease_ms.to_be_bytes());
        Checksum(crc.finalize())
    }

    /// Whether two logs are known to differ. A missing checksum proves nothing: older releases send none.
    pub(crate) fn differ(ours: Option<Checksum>, theirs: Option<Checksum>) -> bool {
        ours.zip(theirs)
            .is_some_and(|(ours, theirs)| ours != theirs)
    }
}

impl Entry {
    /// The digest of a log that ends with this entry, given that of the entries before it. An empty log has 0.
    pub fn extend_digest(&self, digest: u32) -> u32 {
        let mut crc = crc32fast::Hasher::new_with_initial(digest);
        let (index, term) = (self.index.0, self.term.0);
        match &self.payload {
            Payload::Command(command) => {
                let head = [index, term, command.client.0, command.request.0];
                crc.update(head.map(u64::to_be_bytes).as_flattened());
                crc.update(&command.data);
            }
            Payload::Noop | Payload::Configuration(..) | Payload::LeaseEpoch(_) => {
                crc.update([index, term].map(u64::to_be_bytes).as_flattened());
            }
        }
        crc.finalize()
    }
}

#[cfg(test)]
mod tests;
