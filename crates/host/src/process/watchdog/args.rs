//! The hidden commands by which `run` starts its watchdog, and the watchdog starts the program.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// The process between `run` or `lock` and the program.
#[derive(Args)]
pub struct WatchdogArgs {
    /// The command for the demotion.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) on_demote: Option<OsString>,
    /// The words of a command that ends what is no process of the program, and then runs the words after it.
    #[arg(long)]
    pub(crate) before_demotion: Vec<OsString>,
    /// How long the demotion may take, in microseconds.
    #[arg(long, default_value_t = 0)]
    pub(crate) grace_us: u64,
    /// The fencing token of a claim to release if mqraft is killed.
    #[arg(long)]
    pub(crate) release: Option<u64>,
    /// A program that puts itself into the background counts as running.
    #[arg(long)]
    pub(crate) follow_daemon: bool,
    /// The process group that the program joins, instead of getting its own.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) group: Option<i32>,
    /// How many of the descriptors in the first record are for the program's stderr and stdout.
    #[arg(long, default_value_t = 0)]
    pub(crate) outputs: usize,
    /// The working directory of each command.
    #[arg(long)]
    pub(crate) directory: Option<PathBuf>,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// The step between the watchdog and the program.
#[derive(Args)]
pub struct ExecArgs {
    pub(super) parent: i32,
    #[arg(long)]
    pub(super) directory: Option<PathBuf>,
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
}
