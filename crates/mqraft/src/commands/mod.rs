//! The subcommands of `mqraft`.
//!
//! Each command has a clap type for its arguments, with a `run` method. The doc comments of that
//! type are the command's help text. `crate::cli` lists the commands, and `crate::help` adds their
//! examples.

pub(crate) mod cluster_settings;
pub(crate) mod config;
#[cfg(feature = "demo")]
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod forget;
pub(crate) mod homeassistant;
pub(crate) mod init;
pub(crate) mod key;
pub(crate) mod keygen;
pub(crate) mod leader;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod nodes;
mod prompt;
mod question;
pub(crate) mod service;
mod service_add;
mod service_choice;
mod service_drill;
mod service_file;
#[cfg(unix)]
mod service_files;
mod service_history;
mod service_logs;
mod service_maintenance;
mod service_order;
mod service_remove;
mod service_set;
pub(crate) mod setup;
pub(crate) mod snapshot;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod take_over;
pub(crate) mod transfer;
#[cfg(feature = "http")]
pub(crate) mod ui;
