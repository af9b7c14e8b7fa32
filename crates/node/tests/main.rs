//! Tests the library's public API against real brokers.

mod blocking;
mod bridged;
mod broadcast;
mod brokers;
#[cfg(feature = "broker")]
mod cluster;
mod common;
mod dots;
mod elect;
mod examples;
mod forbidden;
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
#[cfg(feature = "broker")]
mod state;
mod state_machine;
mod testing;
mod through_node;
mod two_clusters;
mod watches;
