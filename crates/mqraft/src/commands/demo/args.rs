//! Arguments of `mqraft demo`.

use clap::Args;
use clap::builder::ArgPredicate;

use crate::local::Timing;
use crate::settings::Span;

/// Runs a broker and three nodes on this machine; with --kill-leader-after shows how fast another node takes over.
#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) nodes: u8,
    /// Kills the leader this long after its election, and measures the failover [default with --exit: 2s]
    #[arg(
        long,
        value_name = "TIME",
        default_value_if("exit", ArgPredicate::IsPresent, "2s"),
        hide_default_value = true
    )]
    pub(crate) kill_leader_after: Option<Span>,
    /// Kills the leader, and ends the demo once that node is back.
    #[arg(long)]
    pub(crate) exit: bool,
    #[command(flatten)]
    pub(crate) timing: Timing,
}
