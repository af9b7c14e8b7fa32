//! Tests the MQTT client against scripted brokers, on tokio's paused clock.

#[path = "../common/mod.rs"]
mod common;

mod played;
mod refusals;
mod scripted;
mod subscriptions;
