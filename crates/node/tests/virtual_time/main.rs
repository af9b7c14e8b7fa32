//! Tests the library's public API on tokio's paused clock.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "only the tests in real time use some helpers")]
mod common;

mod broadcast;
mod brokers;
mod cluster;
mod elect;
mod faults;
mod former_leader;
mod homeassistant;
mod idle;
mod interface;
mod leadership;
mod long_names;
mod messaging;
mod services;
mod setup;
mod state;
mod state_machine;
mod watches;
