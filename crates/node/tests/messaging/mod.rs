//! Tests publishing, subscribing and consumers.

mod client;
mod consumer;
#[cfg(unix)]
pub(crate) mod counter;
#[cfg(unix)]
mod faults;
#[cfg(unix)]
mod limits;
#[cfg(unix)]
mod load;
#[cfg(unix)]
mod losses;
#[cfg(unix)]
mod options;
#[cfg(unix)]
mod plant;
