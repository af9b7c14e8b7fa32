//! Controls the processes and the floating addresses of one machine.
//!
//! The crate knows nothing of configuration files, health checks or placement. The `daemon` crate
//! tells it what to hold, and until when.
//!
//! # Promises
//!
//! That a service never runs twice rests on these:
//!
//! - A command and all its descendants are killed by their deadline, even if the process that
//!   started them dies or freezes. A separate watchdog process enforces the deadline.
//! - A floating address has a lifetime in the kernel, so it expires even if all our processes die.
//!
//! # Where to start
//!
//! Read `process::watchdog`, then its handle `process::guarded`, and then `address`. These need
//! Linux. The other modules deal with this process's own arguments, signals and terminal.

#[cfg(target_os = "linux")]
pub mod address;
pub mod arguments;
pub mod escape;
pub mod interrupt;
#[cfg(target_os = "linux")]
pub mod process;
pub mod procfs;

/// Names the service to the processes below a node that write to stderr without a log.
pub const SERVICE_VARIABLE: &str = "_MQRAFT_SERVICE";

/// Variables that systemd has set for this process alone. A child must not answer in its place.
pub const SYSTEMD_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Why a process cannot be started or supervised.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program cannot be started on this machine.
    #[error("{}: {why}", program.display())]
    Program {
        /// The program, as the command names it.
        program: std::ffi::OsString,
        /// The cause.
        why: String,
    },
    /// A signal handler cannot be installed.
    #[error("cannot listen to signals: {0}")]
    Signals(std::io::Error),
    /// The node that started this process has already ended.
    #[error("its node has ended")]
    ParentEnded,
}
