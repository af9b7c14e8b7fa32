//! Runs a program while this machine holds a *claim*, which is a won election or a lock.
//!
//! This module implements `mqraft run`, `mqraft lock` and a node's `[service.NAME]` sections. It
//! does the I/O, and the `service` crate makes the decisions. Start with `runner`, the event loop
//! that connects the two.
//!
//! ```text
//!   claim ── Granted, Renewed, Lost ──▶ ┌────────┐ ── Spawn, Stop, Demote ──▶ promotion ──▶ host::process
//!   check ── Healthy, Unhealthy ──────▶ │ runner │ ◀── Exited, Gone ─────────────┘
//!                                       └───┬────┘
//!                                  crates/service decides
//! ```
//!
//! - `command`, `args`, `config` and `settings` read a service's definition. `parent` and `revision` receive
//!   changes to it.
//! - `account`, `env_file` and `resolver` determine its user, directory and environment.
//! - `ownership` checks who can modify a file, and `secrets` keeps the node's secrets from other
//!   users.
//! - `contact`, `claim`, `holder` and `release` connect to the cluster, and acquire and release the
//!   claim.
//! - `check` runs health checks.
//! - `on_event` runs the notification command, and `output` captures the program's output.
//! - `readiness` checks that the service could start here, and `comparison` lets machines compare
//!   their definitions.
//! - `kind` and `steps` support units, containers and `--on-promote`.
//! - `resources` moves the directory and the IP addresses with the service.

#[cfg(target_os = "linux")]
mod account;
pub mod args;
#[cfg(target_os = "linux")]
pub mod check;
#[cfg(target_os = "linux")]
mod claim;
pub mod command;
#[cfg(target_os = "linux")]
mod comparison;
pub mod config;
#[cfg(target_os = "linux")]
mod contact;
mod env_file;
#[cfg(target_os = "linux")]
mod holder;
#[cfg(target_os = "linux")]
pub mod kind;
#[cfg(target_os = "linux")]
mod on_event;
#[cfg(target_os = "linux")]
mod output;
#[cfg(target_os = "linux")]
mod ownership;
#[cfg(target_os = "linux")]
mod parent;
#[cfg(target_os = "linux")]
mod promotion;
#[cfg(target_os = "linux")]
mod readiness;
#[cfg(target_os = "linux")]
mod release;
#[cfg(target_os = "linux")]
mod resolver;
#[cfg(target_os = "linux")]
mod resources;
#[cfg(target_os = "linux")]
mod revision;
#[cfg(target_os = "linux")]
mod runner;
#[cfg(target_os = "linux")]
mod secrets;
#[cfg(target_os = "linux")]
mod settings;
#[cfg(target_os = "linux")]
mod steps;

#[cfg(target_os = "linux")]
pub(crate) use {
    args::resources::ResourceArgs,
    readiness::{await_found, await_usable, examine},
    release::Orphaned,
    resolver::Resolver,
    runner::{as_client, as_node},
    settings::{Settings, Wanted},
};
