//! Tests the library's public API in real time, with real brokers, threads and processes.
//!
//! A test that needs none of those belongs in `virtual_time`.

#![cfg_attr(windows, allow(unused, reason = "the helpers of tests that need Unix"))]

mod blocking;
mod bridged;
#[cfg(unix)]
mod brokers;
mod common;
mod dots;
mod elect;
mod endings;
mod examples;
mod forbidden;
mod interface;
#[cfg(unix)]
mod leadership;
mod legacy;
mod messaging;
mod packets;
mod reads;
mod released;
mod sessions;
mod state_machine;
mod testing;
#[cfg(unix)]
mod through_node;
mod two_clusters;
mod watches;
#[cfg(target_os = "linux")]
mod wine;
