//! `mqraft transfer`.

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use serde_json::json;

use crate::context::Context;
use crate::output;

/// Transfers leadership to another voter; programs that run under the old leadership stop
/// first.
#[derive(Args)]
pub(crate) struct Transfer {
    /// The new leader [default: the voter with the best metric]
    node: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Transfer {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = context.client(self.connection).await?.with_one_deadline();
        let leader = client.admin().transfer(self.node.as_deref()).await?;
        output::answer(
            context.format,
            || format!("{leader} is leader"),
            || json!({ "leader": leader }),
        )
    }
}
