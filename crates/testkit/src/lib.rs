//! Fixtures for tests and benchmarks: brokers, certificates, networks and legacy nodes.
//!
//! The product must work with third-party brokers, so tests start a real Mosquitto, RabbitMQ or
//! NATS, which they can kill and restart. Each has its own loopback ports and directory. If
//! Mosquitto is not installed, the embedded broker replaces it. The `program` feature adds fixtures
//! that run `mqraft`.
//!
//! Fixtures wait for conditions instead of sleeping for a fixed time. [`Broker::start`] returns
//! once every listener accepts connections, and [`wait_for`] polls until a deadline. This crate is
//! only a dev-dependency, so it panics on errors, which fails the test.
//!
//! ```no_run
//! let broker = testkit::Broker::builder().nodelay(true).start();
//! println!("{}", broker.url());
//! ```

#![forbid(unsafe_code)]

mod broker;
mod budget;
mod cable;
mod certificates;
mod executable;
mod http_proxy;
mod lan;
mod legacy;
mod namespace;
mod nats;
pub mod packet;
mod plain_client;
mod port;
#[cfg(all(unix, feature = "program"))]
mod program;
mod proxy;
mod rabbitmq;
mod rerun;
mod server;
mod skip;
mod slow_disk;
mod sys;
mod text;
mod turn;
mod wait;

use std::path::PathBuf;

pub use broker::{Broker, Builder, mosquitto_or_skip, persistence_plugin};
pub use budget::{Budget, lanes, seed};
pub use cable::Cable;
pub use certificates::{Certificates, KeyPair};
pub use executable::{copy_program, write_script};
pub use fastrand::Rng;
pub use http_proxy::HttpProxy;
pub use lan::Lan;
pub use legacy::{DEFAULT_METRIC, LegacyNode, LegacyProcess, LegacyState};
pub use namespace::Namespace;
pub use nats::{Nats, nats_or_skip};
pub use plain_client::{Message, PlainClient};
pub use port::free_port;
#[cfg(all(unix, feature = "program"))]
pub use program::*;
pub use proxy::SlowPath;
pub use rabbitmq::{RabbitMq, rabbitmq_or_skip};
pub use rerun::{rerun_with_empty_network, rerun_with_hosts, rerun_with_mounts};
pub use skip::{mosquitto_clients_or_skip, node_js_or_skip, program_or_skip, python_or_skip, skip};
pub use slow_disk::{late_disk, slow_disk};
pub use tempfile::TempDir;
pub use testsize::{is_full, sample, sized};
pub use text::Text;
pub use turn::{Turn, time_limit};
pub use wait::{PATIENCE, wait_for, wait_for_answer, wait_for_async};

/// The directory in which Cargo puts the programs and examples of the running test's build, such as `target/debug`.
///
/// # Panics
///
/// If the test program was moved out of that directory.
pub fn build_dir() -> PathBuf {
    // How deep a test program lies below it depends on Cargo's version.
    let test = std::env::current_exe().expect("the test program");
    let dir = test
        .ancestors()
        .find(|dir| dir.join(".cargo-lock").exists());
    dir.expect("a test runs where Cargo built it").to_owned()
}

/// A fresh directory, removed on drop.
///
/// # Panics
///
/// If the system's temporary directory is not writable.
pub fn temp_dir() -> TempDir {
    tempfile::Builder::new()
        .prefix("mqraft-test-")
        .tempdir()
        .expect("create a temporary directory")
}

/// A runtime on the calling thread.
pub fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime")
}

/// The number in an environment variable, such as a seed or a count of rounds; `default` if it is not set.
pub fn number_from_env(name: &str, default: u64) -> u64 {
    let parse = |text: String| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is no number"))
    };
    std::env::var(name).map_or(default, parse)
}
