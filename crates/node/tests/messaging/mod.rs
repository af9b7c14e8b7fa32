//! Tests publishing, subscribing and consumers.

mod client;
mod consumer;
mod faults;
mod plant;
