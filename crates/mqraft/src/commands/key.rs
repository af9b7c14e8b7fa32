//! `mqraft key`: replaces the cluster key step by step while the cluster runs.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, read_key_file};
use raft_over_mqtt::__private::input;
use raft_over_mqtt::KeyFile;
use raft_over_mqtt::admin::NodeStatus;
use raft_over_mqtt::error::KeyFileError;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{self, Format};
use crate::status::statuses::ask_all_listed;

/// Rotates the cluster key while the cluster runs.
#[derive(Subcommand)]
pub(crate) enum KeyCommand {
    /// Takes one step of a rotation in the file with the cluster key. Copy the file to every node and client before the
    /// next step.
    Rotate {
        /// The file with the cluster key.
        #[arg(long, alias = "key-file", value_name = "FILE")]
        cluster_key_file: PathBuf,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Shows which cluster key each node encrypts with, and which ones it accepts.
    Status(ConnectionArgs),
}

/// The flags that choose the step.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub(crate) struct StepArgs {
    /// First step: adds a new cluster key, accepted beside the one in use.
    #[arg(long)]
    add: bool,
    /// Second step: uses the new cluster key, and still accepts the old one.
    #[arg(long)]
    promote: bool,
    /// Last step: stops accepting the old cluster key.
    #[arg(long)]
    finish: bool,
}

/// A step of a rotation.
#[derive(Clone, Copy)]
enum Step {
    Add,
    Promote,
    Finish,
}

impl StepArgs {
    fn step(&self) -> Step {
        match (self.add, self.promote) {
            (true, _) => Step::Add,
            (_, true) => Step::Promote,
            _ => Step::Finish,
        }
    }
}

impl KeyCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            KeyCommand::Rotate {
                cluster_key_file,
                step,
            } => rotate(&cluster_key_file, step.step(), context.format),
            KeyCommand::Status(connection) => status(
                &ask_all_listed(&context.client(connection).await?).await?.0,
                context.format,
            ),
        }
    }
}

/// Takes one step of a rotation in a key file.
fn rotate(path: &Path, step: Step, format: Format) -> Result<(), Failure> {
    // Replace the file itself, not a link to it.
    let path = path.canonicalize().map_err(|error| {
        let why = input::why_unreadable(&error);
        Failure::usage(format!("cannot read {}: {why}", path.display()))
    })?;
    let file = read_key_file(&path)?;
    let taken = match step {
        Step::Add => add_next(&file)?,
        Step::Promote => file.promote(),
        Step::Finish => file.finish(),
    };
    let file = taken
        .map_err(|error| Failure::new(Exit::Negative, format!("{}: {error}", path.display())))?;
    raft_over_mqtt::__private::replace_file(&path, file.to_text().as_bytes())?;
    let ids = file.ring().ids();
    let shown = path.display().to_string();
    output::answer(
        format,
        || format!("{shown}: {}\n{}", meaning(&ids), next(step)),
        || json!({ "key_file": shown, "keys": hex_all(&ids) }),
    )
}

/// Draws cluster keys until the new one's id differs from the old one's.
fn add_next(file: &KeyFile) -> Result<Result<KeyFile, KeyFileError>, Failure> {
    loop {
        let added = file
            .clone()
            .add_next(raft_over_mqtt::generate_cluster_key()?);
        if !matches!(added, Err(KeyFileError::SameId)) {
            return Ok(added);
        }
    }
}

fn next(step: Step) -> &'static str {
    match step {
        Step::Add => {
            "Copy it to every node and client. Once `mqraft key status` shows the new cluster key on every node,\n\
             go on with --promote."
        }
        Step::Promote => {
            "Copy it to every node and client. Once `mqraft key status` shows that every node seals with\n\
             the new cluster key, go on with --finish."
        }
        Step::Finish => {
            "Copy it to every node and client. After that the old cluster key is no longer accepted."
        }
    }
}

/// Shows which key each node seals with, and which it accepts.
fn status(statuses: &[NodeStatus], format: Format) -> Result<(), Failure> {
    output::answer(
        format,
        || {
            let head = ["node", "seals with", "accepts"]
                .map(str::to_owned)
                .to_vec();
            let row = |status: &NodeStatus| {
                let ids = status.keys.clone().unwrap_or_default();
                let seals = ids.first().map_or("-".to_owned(), |id| hex(*id));
                vec![status.node.clone(), seals, hex_all(&ids).join(", ")]
            };
            let rows = std::iter::once(head).chain(statuses.iter().map(row));
            output::table(&rows.collect::<Vec<_>>())
        },
        || {
            let node = |status: &NodeStatus| {
                let ids = status.keys.clone().unwrap_or_default();
                json!({ "node": status.node, "keys": hex_all(&ids) })
            };
            let nodes: Vec<Value> = statuses.iter().map(node).collect();
            json!({ "nodes": nodes })
        },
    )
}

fn meaning(ids: &[u8]) -> String {
    match ids {
        [seals, accepted] => format!("seals with {}, accepts {} too", hex(*seals), hex(*accepted)),
        ids => format!("seals with {}, accepts no other", hex_all(ids).join(", ")),
    }
}

fn hex(id: u8) -> String {
    format!("{id:02x}")
}

fn hex_all(ids: &[u8]) -> Vec<String> {
    ids.iter().map(|id| hex(*id)).collect()
}
