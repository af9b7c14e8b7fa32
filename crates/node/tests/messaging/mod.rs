//! Tests publishing, subscribing and consumers.

mod client;
mod consumer;
#[cfg(unix)]
mod faults;
#[cfg(unix)]
mod plant;
