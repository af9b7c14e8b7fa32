//! The secure channel between the processes of a cluster.
//!
//! Messages travel through the broker in *frames*. This module *seals* (encrypts and authenticates)
//! frames with the cluster key, rejects replayed ones, and splits messages that exceed a broker's
//! packet limit. The `wire` module defines what the frames contain.
//!
//! Start with `endpoint.rs`, which sends and receives frames. `frame.rs` has their format, and
//! `peers.rs` checks that a sender is a live process and not a recording.

pub(crate) mod endpoint;
pub(crate) mod frame;
pub(crate) mod keys;
pub(crate) mod link;
pub(crate) mod parts;
pub(crate) mod peers;
pub(crate) mod refused;
pub(crate) mod speaker;
pub(crate) mod window;
