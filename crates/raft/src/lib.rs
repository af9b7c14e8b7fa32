//! The Raft consensus algorithm, adapted to a broadcast medium such as an MQTT broker.
//!
//! [`Raft`] is the state machine of one node. Create it with [`Raft::new`] from the state that was
//! recovered from disk. Pass each [`Input`] and the current time to [`Raft::step`], and carry out
//! the resulting [`Effect`]s in order. [`Raft::next_deadline`] says when to step again if no input
//! arrives.
//!
//! The crate does no I/O and has no clock, thread or source of randomness. The same seed and inputs
//! always produce the same output, so the simulator runs the same code as production.
//!
//! # Differences from standard Raft
//!
//! This is Raft with PreVote, CheckQuorum, ReadIndex and a no-op entry at the start of each term.
//! The main difference is that the leader publishes each append **once**, to all nodes, and cannot
//! tailor it to each follower. As a result:
//!
//! - Each follower checks `(prev_index, prev_term)` and tracks how far it has *verified* its log
//!   against the current leader's. It never commits beyond that point.
//! - A member whose log does not match an append reports that once. The leader updates it over a
//!   unicast *catch-up stream*. Messages of an earlier stream are ignored.
//! - An *observer*, which follows the log without being a member, fetches missed entries from
//!   another voter and puts no load on the leader.
//!
//! # Where to start
//!
//! Read [`Input`], [`Effect`] and [`message`] first. `raft.rs` dispatches the inputs, and
//! `election.rs`, `follow.rs` and `lead.rs` implement the roles. The other files each add one
//! feature, such as leases, reads or membership changes.
//!
//! Node names, topics, encryption, presence and the key-value store belong to the `replica` crate.
//! So do metrics: this crate sees only a node's rank among the candidates.

mod alone;
mod catch_up;
mod checksum;
pub mod codec;
mod configuration;
mod earlier_leases;
mod effect;
mod election;
mod entry;
mod fetch;
#[cfg(test)]
mod fixture;
mod follow;
mod id;
mod lead;
mod lease;
mod lease_source;
mod log;
pub mod message;
mod outage;
mod pace;
mod raft;
mod reads;
mod reconfigure;
mod rng;
mod round_trip;
mod sessions;
mod transfer;

pub use checksum::{Checksum, DigestReader};
pub use configuration::{ChangeError, Configuration, MemberChange, Members, Settings};
pub use effect::{
    ChangeRefusal, Durable, Effect, Input, Persist, Refusal, Rejection, SaveSnapshot,
    TransferRefusal,
};
pub use entry::{Command, Entry, HardState, Payload, Snapshot, SnapshotMeta};
pub use id::{
    ChangeId, ClientId, Index, LeadershipToken, LeaseEpoch, LogPosition, NodeKey, PersistSeq,
    ReadId, RequestNumber, Round, SessionId, StreamId, Term, Time,
};
pub use lease_source::{AgreedSettings, LeaseSource};
pub use message::Message;
pub use pace::Measured;
pub use raft::{Follower, Lease, Options, Raft, Role};
pub use rng::Rng;
pub use sessions::Sessions;
