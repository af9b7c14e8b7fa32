//! Arguments of `mqraft run` and `mqraft lock`.

use std::ffi::OsString;

use clap::Args;

use super::NodeArgs;
use crate::settings::Span;

/// What to run on one site at a time.
#[derive(Args)]
#[command(next_help_heading = "Program")]
pub(crate) struct RunArgs {
    /// Name of the election; sites with the same name exclude each other.
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) name: String,
    /// Takes part in the cluster as a node, with the settings in the environment and in --config.
    #[arg(long)]
    pub(crate) node: bool,
    /// Shell command that runs here after the program and before another site may start, when this
    /// site gives up the election, cannot renew it or is killed; its time is limited by --grace.
    #[arg(long, value_name = "CMD")]
    pub(crate) on_demote: Option<OsString>,
    /// Time for the program to end after SIGTERM, before it is killed.
    #[arg(long, value_name = "TIME", default_value = "5s")]
    pub(crate) grace: Span,
    /// How long the others wait at most for a site that disappeared [default: 14.5s with a grace of 5s,
    /// 22s with --on-demote]
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<Span>,
    /// Ends when the program ends, with its exit code; otherwise the program is started again.
    #[arg(long)]
    pub(crate) once: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// What to run under a lock.
#[derive(Args)]
#[command(next_help_heading = "Program")]
pub(crate) struct LockArgs {
    /// Name of the lock.
    pub(crate) name: String,
    /// How many may hold the lock at once; all must give the same number.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) permits: u32,
    /// Does not wait: exit code 1 if the lock is held.
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Time for the program to end after SIGTERM, before it is killed.
    #[arg(long, value_name = "TIME", default_value = "5s")]
    pub(crate) grace: Span,
    /// How long the lock outlives a holder that disappeared [default: 14.5s with a grace of 5s]
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<Span>,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// What `run` and `lock` tell their watchdog on its command line.
#[cfg(target_os = "linux")]
#[derive(Args, Clone)]
pub(crate) struct WatchdogArgs {
    /// The command for the demotion.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) on_demote: Option<OsString>,
    /// How long the demotion may take, in microseconds.
    #[arg(long, default_value_t = 0)]
    pub(crate) grace_us: u64,
    /// A program that puts itself into the background counts as running.
    #[arg(long)]
    pub(crate) follow_daemon: bool,
    /// The process group that the program joins, instead of getting its own.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) group: Option<i32>,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// What a process that runs a program is in the cluster.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    /// A client of nodes elsewhere.
    Client,
    /// A node as well.
    Node { until_stdin_closes: bool },
}

impl RunArgs {
    /// It is a node with `--node`, or with a flag that only a node has. The environment and the file do not
    /// count: they may be those of a node that runs beside.
    pub(crate) fn part(&self, node: &mut NodeArgs) -> Part {
        match self.node || node.flags.describes_node() || node.until_stdin_closes {
            true => Part::Node {
                until_stdin_closes: node.until_stdin_closes,
            },
            false => Part::Client,
        }
    }
}

/// What is run when something is ours.
pub(crate) enum Program {
    Run(RunArgs),
    Lock(LockArgs),
}
