//! A node's retained flag as it stands on the broker: signed JSON.

use bytes::Bytes;
use protocol::channel::keys::KeyRing;
use protocol::wire::Epoch;
use serde::{Deserialize, Serialize};

/// A flag has about 100 bytes.
const MAX_FLAG: usize = 1 << 10;

/// Whether a node has asked to go on alone in an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flag {
    pub(crate) epoch: Epoch,
    pub(crate) is_raised: bool,
}

#[derive(Serialize, Deserialize)]
struct Signed {
    v: u32,
    epoch: String,
    raised: bool,
    tag: String,
}

impl Flag {
    pub(crate) fn clear(epoch: Epoch) -> Flag {
        let is_raised = false;
        Flag { epoch, is_raised }
    }

    pub(crate) fn raised(epoch: Epoch) -> Flag {
        let is_raised = true;
        Flag { epoch, is_raised }
    }

    pub(crate) fn sign(self, ring: &KeyRing, topic: &str) -> Bytes {
        let signed = Signed {
            v: 1,
            epoch: self.epoch_digits(),
            raised: self.is_raised,
            tag: ring.tag(self.tagged(topic).as_bytes()),
        };
        let json = serde_json::to_vec(&signed);
        json.expect("a flag is plain data").into()
    }

    /// `None` for anything but a flag that was signed for this topic.
    pub(crate) fn parse(ring: &KeyRing, topic: &str, payload: &[u8]) -> Option<Flag> {
        if payload.len() > MAX_FLAG {
            return None;
        }
        let signed: Signed = serde_json::from_slice(payload).ok()?;
        let digits = u128::from_str_radix(&signed.epoch, 16).ok()?;
        let flag = Flag {
            epoch: Epoch {
                invited: (digits >> 64) as u64,
                accepted: digits as u64,
            },
            is_raised: signed.raised,
        };
        let is_signed = ring.verify(flag.tagged(topic).as_bytes(), &signed.tag);
        (signed.v == 1 && is_signed).then_some(flag)
    }

    fn epoch_digits(self) -> String {
        format!("{:016x}{:016x}", self.epoch.invited, self.epoch.accepted)
    }

    /// The tag covers the topic, so that one node's flag cannot stand for the other's.
    fn tagged(self, topic: &str) -> String {
        format!("flag\n{topic}\n{}\n{}", self.epoch_digits(), self.is_raised)
    }
}
