//! `mqraft service files`.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::service::{StoredFile, StoredFileKind, StoredFiles};
use serde_json::{Map, Value, json};

use super::service_choice::ChoiceArgs;
use crate::context::Context;
use crate::output::{self, printable};
use crate::status::service_table::{ago, now_ms};

/// Lists or fetches the stored copy of a service's --sync-dir.
#[derive(Args)]
pub(crate) struct FilesArgs {
    /// The service.
    name: String,
    /// Writes the files into this directory, which must be empty or missing.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Takes the copy as it was before the service last moved to another machine.
    #[arg(long)]
    previous: bool,
    #[command(flatten)]
    choosing: ChoiceArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl FilesArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (cluster, name) = (context.client(self.connection).await?.into(), &self.name);
        if self.choosing.choice.is_some() {
            return self.choosing.run(context, &cluster, name).await;
        }
        let copy = match &self.to {
            to if self.previous => StoredFiles::previous(&cluster, name, to.as_deref()).await?,
            Some(to) => StoredFiles::fetch(&cluster, name, to).await?,
            None => StoredFiles::list(&cluster, name).await?,
        };
        let Some(StoredFiles {
            machine,
            taken,
            files,
            ..
        }) = copy
        else {
            let why = match cluster.kv().service(name).await? {
                Some(_) if self.previous => format!(
                    "service {name:?} has no previous copy: it has not started on a stored one, or the room was needed"
                ),
                Some(_) => format!(
                    "service {name:?} has no stored files: it needs --sync-dir, and a file there"
                ),
                None => format!("there is no service {name:?}: see `mqraft service list`"),
            };
            return Err(Failure::new(Exit::Negative, why));
        };
        let taken_ms = u64::try_from(
            taken
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis(),
        )
        .unwrap_or(u64::MAX);
        let bytes: u64 = files.iter().filter_map(|file| parts(file).1).sum();
        let summary = printable(&format!(
            "{bytes} bytes, stored by {machine} {}",
            ago(taken_ms, now_ms())
        ));
        let text = || match &self.to {
            Some(to) => format!("wrote {}: {summary}", shown(to)),
            None => {
                let head = ["mode", "size", "path"].map(str::to_owned).to_vec();
                let rows: Vec<_> = [head].into_iter().chain(files.iter().map(row)).collect();
                format!("{}\n{summary}", output::table(&rows))
            }
        };
        output::answer(context.format, text, || {
            let files: Vec<Value> = files.iter().map(to_json).collect();
            json!({ "machine": machine, "taken_ms": taken_ms, "bytes": bytes, "files": files })
        })
    }
}

/// The name of an entry's kind, its size, and the target of a link.
fn parts(file: &StoredFile) -> (&'static str, Option<u64>, Option<&Path>) {
    match &file.kind {
        StoredFileKind::Folder => ("folder", None, None),
        StoredFileKind::File(size) => ("file", Some(*size), None),
        StoredFileKind::Symlink(target) => ("symlink", None, Some(target)),
        StoredFileKind::HardLink(first) => ("hard-link", None, Some(first)),
    }
}

fn row(file: &StoredFile) -> Vec<String> {
    let (kind, size, target) = parts(file);
    let target = target.map_or(String::new(), |target| format!(" -> {}", shown(target)));
    vec![
        format!("{:04o}", file.mode),
        size.map_or(kind.to_owned(), |size| size.to_string()),
        shown(&file.path) + &target,
    ]
}

fn to_json(file: &StoredFile) -> Value {
    let ((kind, size, target), mut object) = (parts(file), Map::new());
    object.extend(
        [
            ("kind", json!(kind)),
            ("mode", json!(file.mode)),
            ("size", json!(size)),
        ]
        .map(|(name, value)| (name.to_owned(), value)),
    );
    output::insert_bytes(&mut object, "path", file.path.as_os_str().as_bytes());
    if let Some(target) = target {
        output::insert_bytes(&mut object, "target", target.as_os_str().as_bytes());
    }
    object.into()
}

fn shown(path: &Path) -> String {
    printable(&path.to_string_lossy())
}
