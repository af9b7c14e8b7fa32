//! The hidden commands, flags and variables with which mqraft starts itself.

pub use crate::arguments::OWN_PROGRAM;

/// The command of a watchdog.
pub const WATCHDOG: &str = "__watchdog";

/// The command that ties itself to its parent's life, and then becomes the user's program.
pub const EXEC: &str = "__exec";

/// The command of the helper that runs shell checks.
pub const CHECK: &str = "__check";

/// The command that runs `--on-promote` and starts a unit or a container.
pub const START: &str = "__start";

/// The command that stops a unit or a container before `--on-demote`.
pub const STOP: &str = "__stop";

/// The command that systemd runs as root for a service that needs more rights than its node has.
pub const LAUNCH: &str = "__launch";

/// Set by the watchdog, which then starts mqraft's command line again: the fencing token, a comma, and the exit code
/// of the demotion.
pub const ORPHANED: &str = "_MQRAFT_ORPHANED_CLAIM";
