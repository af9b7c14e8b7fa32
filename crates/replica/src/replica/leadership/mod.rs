//! Decides which node should lead, and when leadership should move.
//!
//! The `raft` crate runs elections and transfers, and this module supplies the policy. `rank.rs`
//! orders the candidates. `hand_over.rs` moves leadership to a node with a better metric,
//! `transfer.rs` tracks transfers, and `leaving.rs` hands over before a shutdown. `pace.rs` extends
//! timeouts on a slow link or disk, and `stalls.rs` decides whether the lease should outlast stalls.

pub(super) mod advantage;
pub(super) mod availability;
mod clear_change;

pub(super) mod hand_over;
mod leaving;

mod rank;

pub(super) mod transfer;
