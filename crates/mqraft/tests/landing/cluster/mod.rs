//! How a cluster is founded, changed and recovered.

mod auto;
mod boot;
mod direct;
mod failover;
mod lone_machine;
mod members;
mod new_disks;
mod operations;
mod take_over;
mod tiebreaker;
mod two_machines;
mod witness;
