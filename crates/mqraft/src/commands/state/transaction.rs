//! `mqraft txn`.

use std::path::{Path, PathBuf};

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use integrations::TransactionDocument;
use raft_over_mqtt::__private::input;
use raft_over_mqtt::kv::{ActionResult, Transaction};
use serde_json::{Value, json};

use super::show;
use super::source::read_text;
use crate::context::Context;
use crate::output;

/// Reads a document's file, or stdin for `-`.
fn read(path: &Path) -> Result<Transaction, Failure> {
    let text = read_text(
        path,
        "the document of a transaction",
        input::MAX_FILE as usize,
    )?;
    let transaction = TransactionDocument::parse(text.as_bytes())
        .map_err(|error| Failure::usage(format!("the transaction: {error}")))?;
    transaction.check_size()?;
    Ok(transaction)
}

/// Runs a transaction from a JSON document; exit code 1 if its conditions did not hold.
#[derive(Args)]
pub(crate) struct Txn {
    /// The file with the document; `-` is stdin.
    #[arg(default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Txn {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        // Read before connecting: a slow pipe must not use up the timeout.
        let transaction = read(&self.file)?;
        let kv = context.kv(self.connection).await?;
        let done = kv.transact(transaction).await?;
        let results: Vec<Value> = done.results.iter().map(result_json).collect();
        output::answer(
            context.format,
            || {
                let branch = if done.succeeded { "then" } else { "else" };
                let lines = done.results.iter().map(result_line);
                let head = format!("{branch}, revision {}", done.revision);
                std::iter::once(head)
                    .chain(lines)
                    .collect::<Vec<_>>()
                    .join("\n")
            },
            || {
                json!({
                    "succeeded": done.succeeded,
                    "revision": done.revision,
                    "results": results,
                })
            },
        )?;
        Failure::unless(done.succeeded)
    }
}

fn result_json(result: &ActionResult) -> Value {
    match result {
        ActionResult::Put => json!({ "put": true }),
        ActionResult::Deleted(count) => json!({ "deleted": count }),
        ActionResult::Got(pairs) => {
            let pairs: Vec<Value> = pairs
                .iter()
                .map(|pair| show::pair_json(pair, false))
                .collect();
            json!({ "pairs": pairs })
        }
        ActionResult::Sum(sum) => json!({ "value": sum }),
    }
}

fn result_line(result: &ActionResult) -> String {
    match result {
        ActionResult::Put => "put".to_owned(),
        ActionResult::Deleted(count) => format!("{count} deleted"),
        ActionResult::Got(pairs) => {
            let lines = pairs.iter().map(|pair| show::pair_line(pair, false));
            lines.collect::<Vec<_>>().join("\n")
        }
        ActionResult::Sum(sum) => sum.to_string(),
    }
}
