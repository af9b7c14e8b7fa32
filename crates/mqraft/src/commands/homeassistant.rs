//! `mqraft homeassistant remove`.

use clap::Subcommand;
use daemon::exit::Failure;
use daemon::settings::{Connection, ConnectionArgs, DISCOVERY_PREFIX, Reader};
use integrations::remove_from_home_assistant;
use raft_over_mqtt::config::Timeout;
use serde_json::json;

use crate::context::Context;
use crate::output::{self, Format};

/// Removes the cluster's device from Home Assistant.
#[derive(Subcommand)]
pub(crate) enum HomeAssistantCommand {
    /// Removes the device. Running nodes do not announce it again until they are restarted; restart
    /// them without --homeassistant-prefix.
    Remove {
        /// Home Assistant's discovery prefix [default: homeassistant]
        #[arg(long, value_name = "PREFIX")]
        homeassistant_prefix: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

impl HomeAssistantCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let HomeAssistantCommand::Remove {
            homeassistant_prefix,
            connection,
        } = self;
        let layer = context.settings(connection.layer(), Reader::Client)?;
        let prefix = homeassistant_prefix.or(layer.homeassistant_prefix.clone());
        let prefix = prefix.as_deref().unwrap_or(DISCOVERY_PREFIX);
        remove(Connection::resolve(&layer)?, prefix, context.format).await
    }
}

/// Removes the cluster's device from Home Assistant, at each broker separately, so that a broker that is
/// down does not stop the others.
async fn remove(
    connection: Connection,
    discovery_prefix: &str,
    format: Format,
) -> Result<(), Failure> {
    let Connection {
        mqtt,
        prefix,
        cluster,
        timeout,
        ..
    } = connection;
    let brokers: Vec<_> = mqtt.split().collect();
    let (mut done, mut failed) = (Vec::new(), Vec::new());
    for (place, broker) in brokers.iter().enumerate() {
        let others = u32::try_from(brokers.len() - place - 1).unwrap_or(u32::MAX);
        let timeout = match others {
            0 => timeout,
            // A broker that is down leaves the others their share of the time.
            others => Timeout::overall(timeout.left() / (others + 1)),
        };
        let removed = remove_from_home_assistant(
            broker.clone(),
            &prefix,
            &cluster,
            discovery_prefix,
            timeout,
        );
        match removed.await {
            Ok(()) => done.push(broker.url()),
            Err(error) => failed.push((broker.url(), Failure::from(error))),
        }
    }
    let Some((_, first)) = failed.first() else {
        return output::answer(
            format,
            || format!("{cluster} is removed from Home Assistant"),
            || json!({ "removed": cluster }),
        );
    };
    if done.is_empty() && failed.len() == 1 {
        return Err(first.clone());
    }
    let remains: Vec<String> = { failed.iter() }
        .map(|(url, failure)| format!("{url} ({})", failure.message))
        .collect();
    let removed = match done.as_slice() {
        [] => String::new(),
        done => format!("removed at {}; ", done.join(", ")),
    };
    let remains = remains.join(", ");
    let message =
        format!("{removed}the device remains at {remains}: run this again once that is fixed");
    Err(Failure::new(first.exit, message))
}
