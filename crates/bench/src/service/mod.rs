//! Benchmarks of services: failover time, stability, traffic, file syncing and scaling.
//!
//! `site.rs` builds the network of machines, and `work.rs` records where the service ran and when
//! it was down.

pub(crate) mod everyday;
pub(crate) mod files;
pub(crate) mod keepalived;
pub(crate) mod many;
pub(crate) mod metered;
mod site;
pub(crate) mod speed;
pub(crate) mod steady;
pub(crate) mod upkeep;
mod work;

use std::process::ExitCode;

/// Prints the promises that were not kept, and fails if there is one.
fn verdict(broken: &[String]) -> ExitCode {
    for promise in broken {
        println!("FAILED: {promise}");
    }
    match broken.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// The machine's load of the last minute.
fn load() -> String {
    let loads = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    loads.split(' ').next().unwrap_or_default().to_owned()
}
