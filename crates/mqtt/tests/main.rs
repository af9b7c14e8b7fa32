//! Tests the MQTT client against real and scripted brokers.

mod alpn;
mod certificates;
mod common;
mod embedded;
mod handshakes;
mod mosquitto;
mod packets;
mod proxy;
mod refusals;
mod scripted;
mod subscriptions;
