//! Starts a command, tracks all of its descendants, and stops them by a deadline.
//!
//! This module knows nothing of clusters, claims or health. `crate::service` tells it when a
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

pub(crate) mod attachment;
pub(crate) mod capture;
pub(crate) mod conmon;
pub(crate) mod descendants;
pub(crate) mod guarded;
pub(crate) mod parent;
pub(crate) mod priority;
pub(crate) mod program;
pub(crate) mod protocol;
pub(crate) mod reexec;
pub(crate) mod signals;
pub(crate) mod surroundings;
pub(crate) mod user;
pub(crate) mod watchdog;
