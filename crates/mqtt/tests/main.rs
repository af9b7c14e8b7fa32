//! Sessions with real brokers and scripted ones.

mod alpn;
mod certificates;
mod common;
mod embedded;
mod mosquitto;
mod packets;
mod proxy;
mod refusals;
mod scripted;
mod subscriptions;
