//! Connections to MQTT brokers.
//!
//! A node or client can use several brokers at once. `connection.rs` defines the options that a user sets, and
//! `links.rs` manages the session with each broker. The MQTT client itself is in the `mqtt` crate.

pub(crate) mod client_id;
pub(crate) mod common_name;
pub(crate) mod connection;
pub(crate) mod flag_topics;
pub(crate) mod forbidden_topics;
pub(crate) mod identity;
pub(crate) mod links;
pub(crate) mod session_trial;
pub(crate) mod setup;
pub(crate) mod topic_watch;
