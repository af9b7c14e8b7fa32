//! Starts a command, tracks all of its descendants, and stops them by a deadline.
//!
//! This module knows nothing of clusters, claims or health. The `daemon` crate tells it when a
//! command should run.
//!
//! - `watchdog` is a separate process that enforces the deadlines even if mqraft dies. Start there.
//! - `guarded` is mqraft's handle to a watchdog, and `protocol` defines their messages.
//! - `descendants` and `conmon` find and kill a command's processes.
//! - `signals`, `attachment` and `parent` handle this process's signals, terminal and parent.
//! - `capture` collects a command's output.
//! - `program` checks whether a command can be started.
//! - `user`, `surroundings` and `priority` set a command's user, directory, environment and
//!   priority.
//! - `reexec` lists the hidden commands with which mqraft starts itself.

pub mod attachment;
pub mod capture;
pub mod conmon;
pub mod descendants;
pub mod guarded;
pub mod parent;
pub mod priority;
pub mod program;
pub mod protocol;
pub mod reexec;
pub mod signals;
pub mod surroundings;
pub mod user;
pub mod watchdog;

pub use crate::{SERVICE_VARIABLE, SYSTEMD_VARIABLES};
