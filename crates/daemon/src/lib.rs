//! Runs a node and its services: the long-running part of `mqraft`.
//!
//! The pure `service` crate decides when a program starts, stops or moves, and the `host` crate
//! enforces the deadlines. This crate connects the two to the cluster, the configuration and
//! systemd. The commands with which people administer a cluster are in the `mqraft` crate.
//!
//! # Promises
//!
//! - A program starts only under a claim, and its watchdog's deadline never lies beyond that claim.
//! - A blocked stderr never delays the node or a claim's renewal.
//! - The flags, variables, configuration keys, exit codes and log targets that the last release
//!   documents keep their meaning.
//!
//! # Where to start
//!
//! [`node`] starts a node, and [`service`] supervises its programs. [`settings`] merges flags,
//! variables and the configuration file, and [`exit`] defines how a process ends.

// Services run only on Linux, so other systems leave parts of the shared code unused.
#![cfg_attr(not(target_os = "linux"), allow(unused, unreachable_pub))]

pub mod exit;
pub mod hardware;
#[cfg(feature = "http")]
pub mod http;
pub mod key_file;
pub mod log;
pub mod node;
pub mod node_socket;
pub mod service;
pub mod settings;
pub mod systemd;
