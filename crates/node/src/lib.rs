//! Leader election, presence and replicated state over the MQTT broker that you already have.
//!
//! Run one [`RaftNode`] on each machine. The nodes elect a leader, see which of them are online, and share a small
//! amount of state. They agree by Raft, and need no open port and no address except the broker's.
//!
//! # Example
//!
//! Start several copies of this program, each with its own name. The work runs on one of them at a time, and moves
//! to another when that one fails.
//!
//! ```no_run
//! use std::time::Duration;
//! use raft_over_mqtt::RaftNode;
//!
//! #[tokio::main]
//! async fn main() -> raft_over_mqtt::Result<()> {
//!     let node = RaftNode::elect("mqtt://127.0.0.1", "gw-1")?
//!         .cluster("poller") // one name for each program
//!         .metric(10.0) // optional: the lowest metric leads
//!         .start()
//!         .await?;
//!
//!     // The future is dropped before another node starts its own.
//!     node.try_lead(async |leadership| loop {
//!         println!("polling, with fencing token {}", leadership.token());
//!         tokio::time::sleep(Duration::from_secs(1)).await;
//!     })
//!     .await
//! }
//! ```
//!
//! A broker on another machine also needs a [cluster key](NodeBuilder::cluster_key), and a clustered or bridged one needs
//! [`replicas`](NodeBuilder::replicas).
//!
#![doc = include_str!("node/exclusive_work.md")]
//!
//! # Where to go next
//!
//! | To | See |
//! |---|---|
//! | connect with TLS, a password or a cluster key | [`Mqtt`], [`NodeBuilder`], [`config`] |
//! | publish and subscribe | [`messaging`] |
//! | see which nodes are online | [`presence`] |
//! | store and watch keys | [`kv`] |
//! | replicate your own data type | [`state_machine`] |
//! | use locks, named elections, barriers or shards | [`coordination`] |
//! | use the cluster from a process that is not a node | [`Client`] |
//! | do without async | [`blocking`] |
//! | test what your program does when nodes fail | `testing` |
//! | change members, back up, or read metrics | [`admin`] |
//!
//! # Cargo features
//!
//! | Feature | Adds |
//! |---|---|
//! | `client` (default) | `Client` and `Cluster`, for a process that is not a node |
//! | `consumers` (default) | `RaftNode::consume` and its variants |
//! | `coordination` (default) | the module `coordination` |
//! | `state-machine` (default) | the module `state_machine`; implies `coordination` |
//! | `services` (default) | the module `service`, with failover by priority and health; implies `coordination` |
//! | `websocket` (default) | brokers at `ws://` and `wss://` |
//! | `lenient-certificates` (default) | certificates that OpenSSL accepts and rustls does not, such as those of X.509 version 1 |
//! | `testing` | the module `testing`, with a cluster for unit tests; implies `broker` and `client` |
//! | `broker` | the module `broker`, with an MQTT broker inside the process |
//! | `sync-dir` | `service::SyncedDir`, a directory that moves with its service (Unix only); implies `services` and `client` |
//!
//! Paths such as `docs/cli.md` refer to the manual in this crate's repository.

#![warn(missing_debug_implementations, unnameable_types)]
#![cfg_attr(
    windows,
    allow(
        dead_code,
        reason = "clients through a node and synced directories need Unix"
    )
)]
#![cfg_attr(
    not(all(feature = "client", feature = "consumers", feature = "state-machine")),
    allow(
        dead_code,
        unnameable_types,
        unreachable_pub,
        unused_imports,
        reason = "the core defines helpers and errors for the optional modules"
    )
)]

// The API reference lists a type's methods in the order of their modules. The blank lines keep rustfmt from sorting these.
mod node;
mod runtime;

pub mod kv;

#[cfg(feature = "consumers")]
mod consumer;
#[cfg(feature = "coordination")]
pub mod coordination;

#[doc(hidden)]
pub mod __private;
pub mod admin;
pub mod blocking;
pub mod config;
pub mod error;
pub mod messaging;
pub mod presence;
#[cfg(feature = "services")]
pub mod service;
#[cfg(feature = "state-machine")]
pub mod state_machine;
#[cfg(feature = "testing")]
pub mod testing;

mod background;
mod boxed;
mod brokers;
#[cfg(feature = "client")]
mod client;
mod clock;
#[cfg(feature = "client")]
mod cluster;
mod direct;
mod fence_command;
mod files;
mod legacy;
#[cfg(all(unix, feature = "client"))]
mod local_socket;
mod log;
mod metrics;
mod mutex;
mod settings;
mod sys;
mod tenure;
mod terms;
mod timeout;
mod watchdog;

pub use brokers::connection::Mqtt;
#[doc(no_inline)]
pub use bytes::Bytes;
#[cfg(feature = "client")]
pub use client::Client;
#[cfg(feature = "client")]
pub use cluster::{Cluster, Leader};
#[doc(inline)]
pub use error::{Error, ErrorKind, Result};
pub use files::key_file::KeyFile;
#[cfg(feature = "broker")]
#[doc(inline)]
pub use mqtt::broker;
pub use node::RaftNode;
pub use node::builder::NodeBuilder;
pub use node::leadership::Leadership;
pub use node::status::Status;
#[doc(inline)]
pub use raft::{LeadershipToken, Role};
#[doc(inline)]
pub use replica::ClusterKey;

/// Generates a new cluster key from the operating system's random source.
///
/// # Errors
/// Fails if the operating system provides no random bytes.
pub fn generate_cluster_key() -> Result<ClusterKey> {
    Ok(ClusterKey::from_bytes(brokers::setup::random()?))
}

/// Runs the code blocks of the manual as doctests.
#[cfg(all(doctest, feature = "testing"))]
#[doc = include_str!("../../../docs/library.md")]
struct LibraryPage;

/// Runs the code blocks of the messaging guide as doctests.
#[cfg(all(doctest, unix))]
#[doc = include_str!("../../../docs/messaging.md")]
struct MessagingPage;

/// Compiles the program of the production guide.
#[cfg(all(doctest, unix))]
#[doc = include_str!("../../../docs/production.md")]
struct ProductionPage;

/// Runs the Rust example of the migration guide as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/legacy.md")]
struct LegacyPage;
