//! The secure channel between the processes of a cluster.
//!
//! Messages travel through the broker in *frames*. This module *seals* (encrypts and authenticates)
//! frames with the cluster key, rejects replayed ones, and splits messages that exceed a broker's
//! packet limit. The `wire` module defines what the frames contain.
//!
//! Start with `endpoint.rs`, which sends and receives frames. `frame.rs` has their format, and
//! `peers.rs` checks that a sender is a live process and not a recording.

pub mod endpoint;
pub mod frame;
pub mod keys;
pub mod link;
pub mod parts;
pub mod peers;
pub mod refused;
pub mod speaker;
pub(crate) mod window;
