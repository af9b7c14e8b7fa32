//! Tests a cluster of Raft nodes with golden scripts and a seeded stress test.
//!
//! Both run in the same [`world`], which checks Raft's invariants after every step.

#![expect(
    clippy::disallowed_methods,
    reason = "which script and which seeds to run are chosen by the environment"
)]

mod hostile;
mod script;
mod stress;
mod table;
mod world;
