//! `mqraft service remove --here`: undoes `mqraft service add` on this machine.

use std::time::Duration;

use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Reader, editing, places};
use raft_over_mqtt::service::Departure;
use serde_json::json;

use super::init::paths::for_shell;
use super::service_file::{ConfigFile, with_next};
use crate::context::Context;
use crate::output::{self, printable};

/// How long the program may take to end before the command gives up waiting.
const PATIENCE: Duration = Duration::from_mins(2);

pub(super) async fn remove_here(
    context: &Context,
    name: &str,
    connection: ConnectionArgs,
) -> Result<(), Failure> {
    let file = ConfigFile::open(context)?;
    let (node, path) = (file.settings()?, file.path.clone());
    let has_section = node.services.iter().any(|it| it.name == name);
    if has_section {
        let text = editing::remove(&file.text, name).map_err(|why| file.wrong(&why))?;
        file.apply(&text, false, "the service is not removed")
            .await?;
    }
    drop(file);
    let machine = node.id.unwrap_or_else(places::host_name);
    let leave = async {
        let layer = daemon::settings::read(connection.layer(), Some(path.clone()), Reader::Client)?;
        let kv = context.connect(&layer).await?.kv();
        let departure = tokio::time::timeout(PATIENCE, kv.leave_service(name, &machine)).await;
        let departure = departure.map_err(|_| {
            Failure::new(
                Exit::OutcomeUnknown,
                format!("{machine} still offers it after {PATIENCE:?}"),
            )
        })??;
        if departure == Departure::LastMachine {
            kv.remove_service(name).await?;
        }
        Ok::<_, Failure>(departure)
    };
    let departure = leave.await.map_err(|failure| {
        let why = format!(
            "{} no longer has service {name:?}, but the cluster may still list it, so repeat this command later: {}",
            path.display(),
            failure.message
        );
        Failure::new(failure.exit, why)
    })?;
    if !has_section && departure == Departure::NotListed {
        return Err(Failure::new(
            Exit::Negative,
            format!("{} has no service {name:?}", path.display()),
        ));
    }
    let next = (departure == Departure::Forgotten)
        .then(|| format!("mqraft service remove {} --here", for_shell(name)));
    let text = || {
        let removed = format!("removed service {name:?} from {}", path.display());
        match &next {
            Some(next) => with_next(
                vec![removed],
                "To remove it from the other machines too, run this on each:",
                next,
            ),
            None if departure == Departure::NotListed => printable(&removed),
            None => printable(&format!(
                "{removed}; no other machine has it, so its history and the cluster's copy of its files are deleted"
            )),
        }
    };
    let json = || json!({ "config": path, "removed": machine, "was_last": departure == Departure::LastMachine, "next": next });
    output::answer(context.format, text, json)
}
