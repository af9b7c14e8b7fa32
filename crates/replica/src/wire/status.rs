//! How a node is, and the proof that it is alive.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::NodeKey;

use crate::channel::keys::Incarnation;
use crate::name::Metric;

/// How a node is, as it says itself.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct NodeStatus {
    /// Its name.
    #[n(0)]
    pub node: String,
    /// Its key.
    #[n(1)]
    pub key: NodeKey,
    /// Its role, as `status` JSON spells it.
    #[n(2)]
    pub role: String,
    /// Its term.
    #[n(3)]
    pub term: u64,
    /// The leader that it follows.
    #[n(4)]
    pub leader: Option<String>,
    /// Its metric: `0.0` where none was set, `-0.0` where 0 was. See [`NodeStatus::metric_if_set`].
    #[n(5)]
    pub metric: f64,
    /// Where its log ends.
    #[n(6)]
    pub last_index: u64,
    /// How far it knows the log to be committed.
    #[n(7)]
    pub commit_index: u64,
    /// How far its state machine has come.
    #[n(8)]
    pub applied_index: u64,
    /// A checksum over everything that it has applied.
    #[n(9)]
    pub applied_digest: u32,
    /// The store's revision.
    #[n(10)]
    pub revision: u64,
    /// The names of the voters it knows.
    #[n(11)]
    pub voters: Vec<String>,
    /// Whether it is the only leader for certain, at the moment of answering.
    #[n(12)]
    pub is_leader: bool,
    /// The version of the program.
    #[n(13)]
    pub version: String,
    /// Its process.
    #[cbor(n(14), with = "minicbor::bytes")]
    pub incarnation: [u8; 16],
    /// What an operator has to look at, in words.
    #[n(15)]
    pub trouble: Option<String>,
    /// The ids of the cluster keys that it accepts; the first is the one that it seals with. None:
    /// insecure, or of a version that does not say.
    #[n(20)]
    pub keys: Option<Vec<u8>>,
}

impl NodeStatus {
    /// Its process.
    pub fn process(&self) -> Incarnation {
        Incarnation(self.incarnation)
    }

    /// Its metric, if one was set. A node of the first release does not tell 0 from none.
    pub fn metric_if_set(&self) -> Option<f64> {
        let metric = Metric::received(self.metric).ok()?;
        metric.is_set().then(|| metric.value())
    }
}

/// Asks one node, or all, to prove that they live; see `replica/members/roll_call.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RollCall {
    /// A number that the answer is to contain.
    #[n(0)]
    pub(crate) challenge: u64,
    /// Within how many milliseconds to answer, at a random moment.
    #[n(1)]
    pub(crate) window_ms: u32,
}

/// Proves that a node lives, and repeats what it last said of itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RollAnswer {
    /// The number that was asked for.
    #[n(0)]
    pub(crate) echo: u64,
    /// Its birth, as it stands under `nodes/`.
    #[cbor(n(1), with = "raft::codec")]
    pub(crate) birth: Bytes,
}
