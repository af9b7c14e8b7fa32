//! Arguments of a node.

use clap::Args;

use crate::settings::NodeFlags;

#[derive(Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    pub(crate) flags: NodeFlags,
    /// Shuts down when stdin ends, so that a child process never outlives its parent.
    #[arg(long, hide = true)]
    pub(crate) until_stdin_closes: bool,
}
