//! Tests of creating a cluster, changing its members, and recovering it after failures.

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
