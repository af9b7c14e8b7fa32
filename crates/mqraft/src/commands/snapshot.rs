//! `mqraft snapshot` and `mqraft recover`: the state as a file, and a new cluster from that or from one node's data.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use daemon::exit::{Exit, Failure};
use daemon::settings::ConnectionArgs;
use data_encoding::HEXLOWER;
use raft_over_mqtt::admin::{NewCluster, Recovery, SavedSnapshot};
use raft_over_mqtt::{Client, Error};
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{self, Format};

/// The message of `recover` without `--unsafe`.
const REFUSED: &str = "\
recover makes a new cluster from the data of one node. Every write that only the other nodes had is lost,
even if acknowledged, and writes that were never acknowledged may come back. If a majority of the
voters can still be started, or will be, start them instead. If they are gone for good, stop what is
left of the old cluster and add --unsafe";

/// Saves the cluster's state to a file, and makes a new cluster from such a file.
#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Saves the state of a running cluster, including every write that has been acknowledged so far.
    Save {
        /// The file; it appears when it is complete, and replaces only a snapshot. `-` is stdout.
        file: PathBuf,
        /// The node to copy from [default: an up-to-date node other than the leader, if there is one]
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// Saves the node's own copy, which may be behind; needs no leader.
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Checks a snapshot file and prints what it contains.
    Inspect {
        /// The file; `-` is stdin.
        file: PathBuf,
    },
    /// Creates a data directory from a snapshot: a new cluster with one voter.
    Restore {
        /// The file; `-` is stdin.
        file: PathBuf,
        /// The new cluster's data directory: empty, or not there yet.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The name of its only voter.
        #[arg(long, value_name = "NAME")]
        id: String,
        /// The new cluster's name [default: the name in the snapshot]
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
    },
}

impl SnapshotCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        match self {
            SnapshotCommand::Save {
                file,
                from,
                stale,
                connection,
            } => {
                check_target(&file)?;
                let client = context.client(connection).await?.with_one_deadline();
                save(&client, file, from, stale, format).await
            }
            SnapshotCommand::Inspect { file } => inspect(&file, format),
            SnapshotCommand::Restore {
                file,
                data_dir,
                id,
                cluster,
            } => restore(&file, &data_dir, &id, cluster.as_deref(), format),
        }
    }
}

fn is_dash(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Refuses a place where a snapshot would do harm, before anything is fetched.
fn check_target(file: &Path) -> Result<(), Failure> {
    match is_dash(file) {
        true if io::stdout().is_terminal() => Err(Failure::usage(
            "a snapshot is binary, and stdout is a terminal: name a file, or redirect the output",
        )),
        true => Ok(()),
        false => Ok(raft_over_mqtt::__private::check_snapshot_path(file)?),
    }
}

fn read(file: &Path) -> Result<SavedSnapshot, Failure> {
    let stdin = Path::new("/dev/stdin");
    Ok(raft_over_mqtt::admin::read_snapshot(if is_dash(file) {
        stdin
    } else {
        file
    })?)
}

async fn save(
    client: &Client,
    file: PathBuf,
    from: Option<String>,
    stale: bool,
    format: Format,
) -> Result<(), Failure> {
    let saved = client.save_snapshot(from.as_deref(), stale).await;
    let saved = saved.map_err(|error| match (error, &from) {
        (Error::Busy, _) => Failure::new(
            Exit::NoAnswer,
            "the node is still making a copy, or keeps an older copy for another client: try again, or name another node with --from",
        ),
        (Error::TimedOut(timeout), Some(node)) => Failure::new(
            Exit::NoAnswer,
            format!("no copy from {node} in {timeout:?}: check that it is online and up to date with `mqraft status`"),
        ),
        (error, _) => error.into(),
    })?;
    if is_dash(&file) {
        return output::bytes(&saved.to_bytes());
    }
    if stale {
        refuse_to_replace_newer(&file, &saved)?;
    }
    let bytes = raft_over_mqtt::admin::write_snapshot(&file, &saved)?;
    if file.metadata().is_ok_and(|there| !there.is_file()) {
        // A pipe, perhaps our own output, which must hold nothing but the snapshot.
        return Ok(());
    }
    let shown = file.display().to_string();
    let meta = saved.meta();
    output::answer(
        format,
        || {
            format!(
                "wrote {shown}: {bytes} bytes, revision {}, index {}, from {}",
                meta.revision, meta.index, meta.node
            )
        },
        || {
            let mut fields = description(&saved);
            fields.extend([("file", json!(shown)), ("bytes", json!(bytes))]);
            object(fields)
        },
    )
}

/// A node that was restarted holds no more than its last snapshot until there is a leader.
fn refuse_to_replace_newer(file: &Path, saved: &SavedSnapshot) -> Result<(), Failure> {
    if !file.is_file() {
        return Ok(());
    }
    let Ok(there) = raft_over_mqtt::admin::read_snapshot(file) else {
        return Ok(());
    };
    let (old, new) = (there.meta(), saved.meta());
    if old.formation.digest() != new.formation.digest() || old.revision <= new.revision {
        return Ok(());
    }
    let (file, node) = (file.display(), &new.node);
    let why = format!(
        "{file} has revision {}, and {node} holds only {}: nothing was written. Choose another file name; \
         without a majority, `mqraft recover` reads a whole data directory",
        old.revision, new.revision
    );
    Err(Failure::new(Exit::Negative, why))
}

fn inspect(file: &Path, format: Format) -> Result<(), Failure> {
    let saved = read(file)?;
    output::answer(
        format,
        || {
            let shown = |value: &Value| match value {
                Value::String(text) => text.clone(),
                Value::Array(items) => {
                    let items = items.iter().filter_map(Value::as_str);
                    items.collect::<Vec<_>>().join(", ")
                }
                value => value.to_string(),
            };
            let row = |(name, value): (&str, Value)| vec![name.replace('_', " "), shown(&value)];
            let mut rows = vec![vec!["checksum".to_owned(), "right".to_owned()]];
            rows.extend(description(&saved).into_iter().map(row));
            output::table(&rows)
        },
        || object(description(&saved)),
    )
}

/// The facts about a snapshot that commands print.
fn description(saved: &SavedSnapshot) -> Vec<(&'static str, Value)> {
    let meta = saved.meta();
    let store = saved.store();
    let voters: std::collections::BTreeSet<&String> = meta.configuration.voters.values().collect();
    vec![
        ("cluster", json!(meta.cluster())),
        ("cluster_id", json!(meta.cluster_id().to_string())),
        (
            "formation",
            json!(HEXLOWER.encode(&meta.formation.digest())),
        ),
        ("node", json!(meta.node)),
        ("complete", json!(meta.complete)),
        ("index", json!(meta.index.0)),
        ("term", json!(meta.term.0)),
        ("revision", json!(meta.revision)),
        ("keys", json!(store.iter().count())),
        ("state_bytes", json!(saved.state_bytes())),
        ("applied_digest", json!(store.digest())),
        ("voters", json!(voters)),
    ]
}

fn object(fields: Vec<(&'static str, Value)>) -> Value {
    let owned = fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    Value::Object(owned.collect())
}

fn restore(
    file: &Path,
    data_dir: &Path,
    id: &str,
    cluster: Option<&str>,
    format: Format,
) -> Result<(), Failure> {
    let saved = read(file)?;
    let new = raft_over_mqtt::admin::restore_snapshot(&saved, data_dir, id, cluster)?;
    let was = saved.meta().formation.digest();
    output::answer(
        format,
        || next_steps(&new, &was, data_dir),
        || new_json(&new, &was, data_dir),
    )
}

/// Makes a new cluster from the data of one node, after a majority was lost for good.
#[derive(Args)]
pub(crate) struct Recover {
    /// Accepts that acknowledged writes may be lost and deleted ones may return.
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    /// The surviving node's data directory; it is only read.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The new cluster's data directory: empty, or not there yet.
    #[arg(long, value_name = "NEWDIR")]
    to: PathBuf,
    /// The name of its only voter [default: the surviving node's]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
}

impl Recover {
    pub(crate) fn run(self, context: &Context) -> Result<(), Failure> {
        let (data_dir, to, id) = (&self.data_dir, &self.to, self.id.as_deref());
        if !self.is_unsafe {
            return Err(Failure::usage(REFUSED));
        }
        let recovery = raft_over_mqtt::admin::recover(data_dir, to, id)?;
        output::answer(
            context.format,
            || {
                let new = next_steps(&recovery.new, &recovery.formation, to);
                format!("{}\n\n{new}", statement(&recovery))
            },
            || {
                json!({
                    "node": recovery.node,
                    "was_voter": recovery.was_voter,
                    "voters": recovery.voters,
                    "term": recovery.term,
                    "last_index": recovery.last_index,
                    "last_term": recovery.last_term,
                    "committed_index": recovery.committed_index,
                    "revision": recovery.revision,
                    "keys": recovery.keys,
                    "torn": recovery.torn,
                    "new": new_json(&recovery.new, &recovery.formation, to),
                })
            },
        )
    }
}

/// Describes which writes may be lost and which may come back.
fn statement(recovery: &Recovery) -> String {
    let Recovery {
        node,
        voters,
        term,
        last_index,
        last_term,
        committed_index,
        keys,
        revision,
        ..
    } = recovery;
    let part = match recovery.was_voter {
        true => "a voter",
        false => "without a vote",
    };
    let uncertain = last_index - committed_index;
    let mut lines = vec![
        format!("recovered from {node}, {part} among {}", voters.join(", ")),
        format!("  last entry          {last_index} of term {last_term}; newest term {term}"),
        format!("  known as committed  {committed_index}"),
        format!("  recovered           {keys} keys, revision {revision}"),
    ];
    if recovery.torn {
        lines.push("  left out            a write that a power cut had left unfinished".to_owned());
    }
    let alone = recovery.was_voter && voters.len() == 1;
    match alone {
        true => lines.push("nothing acknowledged is lost: this node was the only voter".to_owned()),
        false => {
            lines.push(format!(
                "may be lost: every write after entry {last_index} that a majority without {node} acknowledged"
            ));
            if uncertain > 0 {
                lines.push(format!(
                    "may have come back: any of the last {uncertain} entries that were never acknowledged, or that the other nodes had replaced"
                ));
            }
        }
    }
    lines.join("\n")
}

fn next_steps(new: &NewCluster, was: &[u8; 32], data_dir: &Path) -> String {
    let NewCluster {
        id,
        cluster,
        term,
        index,
        revision,
        ..
    } = new;
    let (formation, was) = (
        &HEXLOWER.encode(&new.formation)[..16],
        &HEXLOWER.encode(was)[..16],
    );
    format!(
        "{}: a new cluster {cluster} with {id} as its only voter\n\
         \x20 formation           {formation}, from {was}\n\
         \x20 begins at           term {term}, index {index}, revision {revision}\n\
         Stop every node of the old cluster for good if it has the same name, then start {id} with --data-dir {}.\n\
         Other nodes start with empty data directories and without --voters; then, unless all run with --auto: mqraft member add NAME",
        data_dir.display(),
        data_dir.display(),
    )
}

fn new_json(new: &NewCluster, was: &[u8; 32], data_dir: &Path) -> Value {
    json!({
        "data_dir": data_dir.display().to_string(),
        "id": new.id,
        "cluster": new.cluster,
        "formation": HEXLOWER.encode(&new.formation),
        "origin": HEXLOWER.encode(was),
        "term": new.term,
        "index": new.index,
        "revision": new.revision,
    })
}
