//! `mqraft leave`.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::places::{self, CLUSTER_KEY};
use daemon::settings::{self, Layer};
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::{Member, MemberOperation};
use serde_json::json;

use super::machine::{Machine, data_dir, named_files};
use super::membership::connect;
use super::transcript::Transcript;
use crate::commands::init::paths::{cannot, for_shell};
use crate::commands::member::{change, full_name, retire};
use crate::commands::question::require_yes;
use crate::context::Context;
use crate::status::statuses::ask_all;

/// The start of the name of a folder with files that were set aside. A node ignores hidden folders.
const SET_ASIDE: &str = ".left-";

/// Takes this machine out of its cluster: hands its services over, stops the node, and sets its configuration and data
/// aside. On the last machine, it also clears the cluster's retained messages.
#[derive(Args)]
pub(crate) struct Leave {
    /// Does not ask.
    #[arg(short, long)]
    yes: bool,
    /// Resets only this machine, and contacts neither the cluster nor the broker.
    #[arg(long)]
    force: bool,
    /// The directory of the configuration, if `setup` or `join` was given one.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl Leave {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let named = context
            .config
            .clone()
            .or_else(|| std::env::var_os("MQRAFT_CONFIG").map(PathBuf::from));
        let is_default = self.dir.is_none();
        let machine = Machine::find(self.dir, false, false)?;
        if named
            .is_some_and(|file| std::path::absolute(file).ok().as_ref() != Some(&machine.config))
        {
            return Err(Failure::usage(
                "name the configuration by its directory: `mqraft leave --dir DIR`",
            ));
        }
        let mut transcript = Transcript::new(context.format);
        let is_set_up = machine
            .config
            .try_exists()
            .map_err(cannot("read", &machine.config))?;
        if !is_set_up && !is_default {
            return Err(Failure::usage(format!(
                "there is no {}",
                machine.config.display()
            )));
        }
        let layer = match is_set_up {
            true => match settings::read_file(&machine.config) {
                Ok(layer) => layer,
                // With --dir, the default data directory may be another node's.
                Err(failure) if !is_default => return Err(failure),
                Err(failure) if self.force => {
                    transcript.say(format!(
                        "warning: {}; using the default data directory",
                        failure.message
                    ))?;
                    Layer::default()
                }
                Err(mut failure) => {
                    failure.message += "\nTo reset this machine anyway, run `mqraft leave --force`";
                    return Err(failure);
                }
            },
            false => Layer::default(),
        };
        // A clone would remove its original from the cluster.
        let is_clone = machine.original(&layer).is_some();
        if is_clone {
            transcript.say("this disk was set up on another machine, which stays a member")?;
        }
        let departure = match is_set_up && !self.force && !is_clone {
            true => Some(Departure::plan(&layer).await.map_err(|mut failure| {
                failure.message += &format!(
                    "\nNothing was changed. To reset this machine anyway, run `{} --force`",
                    machine.in_dir("leave")
                );
                failure
            })?),
            false => None,
        };
        for warning in departure.iter().flat_map(|it| &it.warnings) {
            transcript.say(format!("warning: {warning}"))?;
        }
        if !self.yes {
            require_yes(
                "Stop this machine's node and services, and set its configuration and data aside?",
            )?;
        }
        match departure {
            Some(departure) => {
                departure
                    .carry_out(&machine, &layer, &mut transcript)
                    .await?
            }
            None => machine.stop().await?,
        }
        let folders = reset(&machine, &layer, &Layer::default(), &mut transcript)?;
        transcript.say("this machine is ready for `mqraft setup` or `mqraft join`")?;
        transcript.finish(json!({ "set_aside": folders }))
    }
}

/// Sets the data and the configuration aside, except for files that `next` names. Returns the new folders.
pub(super) fn reset(
    machine: &Machine,
    layer: &Layer,
    next: &Layer,
    transcript: &mut Transcript,
) -> Result<Vec<PathBuf>, Failure> {
    let mut config = config_files(machine, layer);
    for needed in named_files(next)
        .into_iter()
        .filter_map(|(_, file)| file.as_ref())
    {
        config.retain(|file| file.canonicalize().ok() != needed.canonicalize().ok());
    }
    let mut folders = Vec::new();
    let data = data_dir(layer);
    for (dir, files) in [(&data, data_files(&data)?), (&machine.dir, config)] {
        if let Some(folder) = set_aside(dir, &files)? {
            transcript.say(format!(
                "moved the files of {} to {}",
                dir.display(),
                folder.display()
            ))?;
            folders.push(folder);
        }
    }
    Ok(folders)
}

/// The cluster's side of leaving.
struct Departure {
    client: Client,
    id: String,
    /// The members of this name. A machine that has lost a disk may have several.
    own: Vec<Member>,
    is_last: bool,
    warnings: Vec<String>,
}

impl Departure {
    /// Fails unless the cluster works, and has a machine that can continue it, or no other at all.
    async fn plan(layer: &Layer) -> Result<Departure, Failure> {
        let (client, id) = (
            connect(layer).await?,
            layer.id.clone().unwrap_or_else(places::host_name),
        );
        let members = client.admin().members().await?.members;
        let (own, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|it| it.name == id);
        if let Some(other) = others
            .first()
            .filter(|_| !others.iter().any(|it| it.heard && !it.witness))
        {
            let name = for_shell(&other.name);
            return Err(Failure::new(
                Exit::Negative,
                match other.heard {
                    true => format!(
                        "the witness {name} cannot continue the cluster: first run `mqraft leave` there"
                    ),
                    false => format!(
                        "{name} is offline, and cannot continue the cluster: switch it on, or if it is gone for good, run `mqraft member remove {name}`"
                    ),
                },
            ));
        }
        let is_last = others.is_empty();
        let mut warnings = Vec::from_iter(
            is_last.then(|| "this is the last machine, so the cluster ends".to_owned()),
        );
        for service in client.kv().watch_services().await?.list() {
            if service.machine.as_ref() == Some(&id) && service.survives == 0 {
                warnings.push(format!(
                    "the service {} will stop, because no other machine is ready for it",
                    service.name
                ));
            }
        }
        Ok(Departure {
            client,
            id,
            own,
            is_last,
            warnings,
        })
    }

    async fn carry_out(
        self,
        machine: &Machine,
        layer: &Layer,
        transcript: &mut Transcript,
    ) -> Result<(), Failure> {
        let (client, id) = (&self.client, &self.id);
        let each = |operation: fn(String) -> MemberOperation| {
            self.own.iter().map(full_name).map(operation).collect()
        };
        let is_member = !self.is_last && !self.own.is_empty();
        // With a list of voters, a node that stops keeps its vote, which the others may need.
        if is_member && layer.is_told_voters() {
            change(client, each(MemberOperation::Demote)).await?;
        }
        machine.stop().await?;
        transcript.say("stopped the node and its services")?;
        if ask_all(client)
            .await
            .unwrap_or_default()
            .iter()
            .any(|it| it.node == *id)
        {
            return Err(Failure::new(
                Exit::Negative,
                format!(
                    "a node called {id} is still running: stop it, and run this again. If this machine is a copy of that one, run `{} --force`",
                    machine.in_dir("leave")
                ),
            ));
        }
        if is_member {
            let members = change(client, each(MemberOperation::Remove)).await?;
            retire(client, id, &members).await?;
            transcript.say(format!("{id} has left the cluster"))?;
        }
        client.clone().close().await;
        match client.forget((!self.is_last).then_some(id)).await {
            Ok(()) if self.is_last => transcript.say("cleared the cluster's retained messages"),
            Err(error) if layer.broker_count() > 0 => transcript.say(format!("warning: {error}")),
            _ => Ok(()),
        }
    }
}

/// The entries of a data directory. There are none if no node has used it.
fn data_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(cannot("read", dir))?,
    };
    let mut names: Vec<String> = entries
        .flatten()
        .filter_map(|it| it.file_name().into_string().ok())
        .collect();
    let is_used = names
        .iter()
        .any(|name| name == "identity" || name.starts_with("wal-"));
    names.retain(|name| is_used && !name.starts_with(SET_ASIDE) && name != "lost+found");
    Ok(names.iter().map(|name| dir.join(name)).collect())
}

/// The configuration and its hardware record come last, so that an interrupted command can be repeated.
fn config_files(machine: &Machine, layer: &Layer) -> Vec<PathBuf> {
    let named = named_files(layer)
        .into_iter()
        .filter_map(|(_, file)| file.clone());
    let all = named.chain([
        machine.dir.join(CLUSTER_KEY),
        machine.config.clone(),
        daemon::hardware::record_path(&machine.config),
    ]);
    all.filter(|file| file.parent() == Some(&machine.dir))
        .collect()
}

/// Moves files of `dir` into a new folder within it. `dir` may be a mount point, and has to keep its owner.
fn set_aside(dir: &Path, files: &[PathBuf]) -> Result<Option<PathBuf>, Failure> {
    let exists = |path: &Path| path.symlink_metadata().is_ok();
    let free = (1..u32::MAX)
        .map(|number| dir.join(format!("{SET_ASIDE}{number}")))
        .find(|it| !exists(it));
    let Some(folder) = free.filter(|_| files.iter().any(|file| exists(file))) else {
        return Ok(None);
    };
    DirBuilder::new()
        .mode(0o700)
        .create(&folder)
        .map_err(cannot("make", &folder))?;
    for file in files.iter().filter(|file| exists(file)) {
        fs::rename(file, folder.join(file.file_name().unwrap_or_default()))
            .map_err(cannot("move", file))?;
    }
    Ok(Some(folder))
}
