//! Tests the library's public API against real brokers.

#![cfg_attr(windows, allow(unused, reason = "the helpers of tests that need Unix"))]

mod blocking;
mod bridged;
mod broadcast;
mod brokers;
#[cfg(feature = "broker")]
mod cluster;
mod common;
mod dots;
mod elect;
mod endings;
mod examples;
mod forbidden;
mod former_leader;
mod homeassistant;
mod idle;
mod interface;
mod leadership;
mod legacy;
mod long_names;
mod messaging;
mod packets;
mod reads;
mod released;
mod services;
mod sessions;
#[cfg(feature = "broker")]
mod state;
mod state_machine;
mod testing;
#[cfg(unix)]
mod through_node;
mod two_clusters;
mod watches;
#[cfg(target_os = "linux")]
mod wine;
