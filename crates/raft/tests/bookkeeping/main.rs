//! Tests Raft's bookkeeping in isolation.
//!
//! Quorums and membership changes are tested with tables. The leader's counters and the catch-up
//! window are compared with simple models that recompute everything from scratch.

mod change;
mod leading;
mod quorum;
mod streaming;
