//! The messages by which processes with `replicas` count each other and back one leader.
//!
//! They pass through the lobby, because they concern processes of any cluster, or of none.

use minicbor::{Decode, Encode};
use raft::{Term, Time};

/// Asks all processes to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BackingPoll {
    /// The sender's clock.
    #[n(0)]
    pub sent_at: Time,
    /// The sender's term.
    #[n(1)]
    pub term: Term,
    /// How long the sender wants to be backed as leader. With zero, it only counts the answers.
    #[n(2)]
    pub lease_ms: u32,
}

/// The answer to a [`BackingPoll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BackingReply {
    /// The process that asked.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub to: [u8; 16],
    /// The `sent_at` of its poll.
    #[n(1)]
    pub asked_at: Time,
    /// How long after that time the sender backs it. Zero is a refusal.
    #[n(2)]
    pub lease_ms: u32,
    /// Identifies the sender's process, which keeps this number when it joins another cluster as a new node.
    #[n(3)]
    pub backer: u64,
    /// The sender's number of replicas, if it has one.
    #[n(4)]
    pub replicas: Option<u8>,
    /// The sender has backed another leader in this term, and backs only higher ones.
    #[n(5)]
    pub taken_term: Option<Term>,
}
