//! Tests the unmodified files of `contrib/recipes` with the real programs.
//!
//! The machines are network namespaces, and use `--failover 2s`.
//!
//! ```text
//!  gw-1 ──┐
//!         ├── switch ── machine 0: the witness, devices and clients
//!  gw-2 ──┘
//! ```
//!
//! The ignored tests need `MQRAFT_RECIPES`, a directory that `install.sh` or `install-home-assistant.sh` has filled:
//! `.ci/release recipes homeassistant`.

#![cfg(target_os = "linux")]

mod addresses;
mod faults;
mod home_assistant;
mod litestream;
mod modbus;
mod mosquitto;
mod node_red;
mod site;
mod zigbee2mqtt;
