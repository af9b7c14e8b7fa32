//! The formats that nodes share: their messages, the encryption, and the replicated state.
//!
//! The crate does no I/O and has no clock, thread or source of randomness. It says what a message
//! or a log entry means. When to send one is decided by the `replica` crate.
//!
//! # Promises
//!
//! - Nodes of the last release work beside today's, and the stored data of every release stays
//!   readable. Fields are numbered, and unknown ones are skipped. The golden files in
//!   `replica/testdata` guard this.
//! - No input from a peer, a broker or a file causes a panic, and all buffers are bounded.
//! - With a cluster key, frames that were changed or replayed are rejected.
//! - The same log entries produce the same state on every node.
//!
//! # Where to start
//!
//! [`wire`] defines the messages. [`channel`] turns them into frames on a [`topic`], and back.
//! [`state`] applies committed entries to the keys and leases, and writes snapshots.

pub mod channel;
pub mod hash;
pub mod leader_record;
mod map;
pub mod name;
pub mod state;
pub mod tags;
pub mod topic;
pub mod wire;

pub use map::map_of;
