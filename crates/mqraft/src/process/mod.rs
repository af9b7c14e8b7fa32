//! Processes: starting a command, finding all that it has started, and ending them by a deadline.
//!
//! Nothing here knows of clusters, claims or health, or decides when a command is to run.
//!
//! - `watchdog`: the process between mqraft and a command, which keeps the deadlines even if mqraft dies;
//! - `guarded`, `protocol`: mqraft's side of a watchdog, and the records that they exchange;
//! - `descendants`, `conmon`: finding and killing the processes of a command;
//! - `signals`, `attachment`, `parent`: this process's signals, terminal and parent;
//! - `capture`: the pipes for a command's output;
//! - `program`: whether a command can be started;
//! - `user`, `surroundings`, `priority`: the user, the directory, the variables and the priority of commands;
//! - `reexec`: the ways in which mqraft starts itself.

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
