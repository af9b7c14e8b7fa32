//! `mqraft forget`.

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use serde_json::json;

use super::question::require_yes;
use crate::context::Context;
use crate::output;
use crate::status::report::fitted;

/// The remedy for a site in which every machine waits to join another.
pub(super) const NO_FOUNDER: &str = "Machines from `mqraft join` create no cluster. If only such machines are left and all data directories are lost, run `mqraft setup --start-anew` on one of them.";

/// Clears the broker's retained messages of a cluster or a node that is gone for good. It refuses while that is running.
#[derive(Args)]
pub(crate) struct Forget {
    /// The node [default: the whole cluster]
    node: Option<String>,
    /// Does not ask.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Forget {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, node) = (context.client(self.connection).await?, self.node.as_deref());
        client.clone().close().await;
        if node.is_none() && !self.yes {
            require_yes(
                "New nodes will create an empty cluster. Are the data directories of all old ones lost?",
            )?;
        }
        client.forget(node).await?;
        output::answer(
            context.format,
            || match node {
                Some(node) => format!("the broker has forgotten {node}"),
                None => format!(
                    "the broker has forgotten the cluster\n{}",
                    fitted(NO_FOUNDER)
                ),
            },
            || json!({ "node": node }),
        )
    }
}
