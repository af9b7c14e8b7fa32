//! `mqraft export` and `mqraft import`.

use std::path::PathBuf;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::ConnectionArgs;
use integrations::{Imported, KeyLine};
use raft_over_mqtt::Error;
use raft_over_mqtt::kv::KeyRange;
use serde_json::json;

use super::source::{self, check_key};
use crate::context::Context;
use crate::output;

/// The longest file: a full state, if JSON escapes each of its bytes.
const MAX_FILE: usize = 384 << 20;

/// Prints keys and values as JSON Lines, which `import` reads.
#[derive(Args)]
pub(crate) struct Export {
    /// Key prefix [default: all keys but the cluster's own, which begin with _/]
    #[arg(default_value = "", value_name = "PREFIX")]
    keys: String,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Export {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        check_key(&self.keys)?;
        let kv = context.kv(self.connection).await?;
        // All is read first, so that a failure leaves no file that looks complete.
        let lines = integrations::export(&kv, KeyRange::Prefix(self.keys.into())).await?;
        lines
            .iter()
            .try_for_each(|line| output::line(&line.to_json()))
    }
}

/// Writes the keys of a file of JSON Lines, as `export` prints it; exit code 1 if that would
/// overwrite a key.
#[derive(Args)]
pub(crate) struct Import {
    /// The file, with lines such as {"key":"door","value":"open"}; `-` is stdin.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Replaces keys that exist with another value.
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Import {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        // Read before connecting: a slow pipe must not use up the timeout.
        let text = source::read_text(&self.file, "a file of keys", MAX_FILE)?;
        let lines = KeyLine::parse_all(&text).map_err(|error| {
            let name = source::name(&self.file);
            Failure::usage(format!("{name}, {error}; nothing was imported"))
        })?;
        let kv = context.kv(self.connection).await?;
        let mut done = Imported::default();
        let imported = integrations::import(&kv, &lines, self.overwrite, &mut done).await;
        imported.map_err(|error| self::failure(error, &done, self.overwrite))?;
        let Imported {
            created,
            replaced,
            unchanged,
            revision,
            ..
        } = done;
        output::answer(
            context.format,
            || {
                format!(
                    "{created} created, {replaced} replaced, {unchanged} unchanged, revision {revision}"
                )
            },
            || json!({ "created": created, "replaced": replaced, "unchanged": unchanged, "revision": revision }),
        )
    }
}

fn failure(error: Error, done: &Imported, overwrite: bool) -> Failure {
    let mut failure = Failure::from(&error);
    let written = done.created + done.replaced;
    if written > 0 || failure.exit == Exit::OutcomeUnknown {
        failure.message += &format!(
            "; {written} keys were written before, and the same command goes on from there"
        );
        // Exit code 4 would say that nothing was changed.
        if failure.exit == Exit::NoAnswer {
            failure.exit = Exit::OutcomeUnknown;
        }
    } else if matches!(error, Error::Refused(_)) && !overwrite {
        failure.message += "; nothing was imported, and --overwrite replaces existing keys";
    }
    failure
}
