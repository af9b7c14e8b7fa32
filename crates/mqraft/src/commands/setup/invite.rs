//! `mqraft invite`.

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::{self, Layer, Reader};
use serde_json::json;

use super::invitation::Invitation;
use crate::context::Context;
use crate::output;

/// Prints the invitation with which a further machine joins this cluster. It holds the cluster key, so keep it secret.
#[derive(Args)]
pub(crate) struct Invite {}

impl Invite {
    pub(crate) fn run(self, context: &Context) -> Result<(), Failure> {
        let config = settings::config_path(context.config.clone())?;
        let layer = settings::read(Layer::default(), Some(config), Reader::Node)?;
        // Refuses settings with which no machine could connect.
        settings::Connection::resolve(&layer)?;
        let text = Invitation::of(&layer)?.to_text();
        output::answer(
            context.format,
            || text.clone(),
            || json!({ "invitation": text }),
        )
    }
}
