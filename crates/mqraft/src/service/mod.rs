//! A program under a claim: `mqraft run`, `mqraft lock`, and the sections `[service.NAME]` of a node.
//!
//! ```text
//!   claim ── Granted, Renewed, Lost ──▶ ┌────────┐ ── Spawn, Stop, Demote ──▶ promotion ──▶ crate::process
//!   check ── Healthy, Unhealthy ──────▶ │ runner │ ◀── Exited, Gone ─────────────┘
//!                                       └───┬────┘
//!                                  crates/service decides
//! ```
//!
//! - `args`, `config`, `settings`, `parent`, `revision`: a service's definition, from flags or from a section, and its changes;
//! - `account`, `env_file`, `resolver`: the user, the directory and the variables of a section;
//! - `ownership`, `secrets`: who can change a file, and what another user must not see;
//! - `contact`, `claim`, `holder`, `release`: reaching the cluster, and getting and giving up the claim;
//! - `check`: the probes of the program and of the machine;
//! - `on_event`, `output`: the command that tells an operator, and what the program writes;
//! - `readiness`, `comparison`: whether a start would work here, and whether the other machines would start the same;
//! - `kind`, `steps`: units, containers and `--on-promote`;
//! - `resources`, `address`: the directory and the addresses that follow the service.

#[cfg(target_os = "linux")]
mod account;
#[cfg(target_os = "linux")]
mod address;
pub(crate) mod args;
#[cfg(target_os = "linux")]
pub(crate) mod check;
#[cfg(target_os = "linux")]
mod claim;
#[cfg(target_os = "linux")]
mod comparison;
pub(crate) mod config;
#[cfg(target_os = "linux")]
mod contact;
mod env_file;
#[cfg(target_os = "linux")]
mod holder;
#[cfg(target_os = "linux")]
pub(crate) mod kind;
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
    address::{own_addresses, source_for},
    args::resources::ResourceArgs,
    readiness::{await_found, await_usable, examine},
    release::Orphaned,
    resolver::Resolver,
    runner::{as_client, as_node},
    settings::{Settings, Wanted},
};
