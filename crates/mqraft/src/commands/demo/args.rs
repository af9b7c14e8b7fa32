//! Arguments of `mqraft demo`.

use clap::Args;
use daemon::settings::Span;

use crate::local::Timing;

/// Runs a broker and three nodes on this machine, kills the leader, kills and cuts off the machine of a service, and
/// shows how the others take over.
#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) nodes: u8,
    /// Kills the leader this long after its election, and measures the failover [default: 2s]
    #[arg(long, value_name = "TIME")]
    pub(crate) kill_leader_after: Option<Span>,
    /// Shows only election and presence.
    #[arg(long)]
    pub(crate) no_service: bool,
    /// Ends the demo once the killed nodes are back, instead of waiting for Ctrl-C.
    #[arg(long)]
    pub(crate) exit: bool,
    #[command(flatten)]
    pub(crate) timing: Timing,
}
