//! Tests the MQTT client against real brokers, in real time.

mod addresses;
mod alpn;
mod certificates;
mod common;
mod embedded;
mod handshakes;
mod mosquitto;
mod packets;
mod proxy;
