//! Commands for keys and prefixes: `put`, `get`, `delete`, `cas`, `list` and `add`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Span};
use raft_over_mqtt::kv::{
    Action, ActionResult, KeyRange, Kv, LeaseId, MAX_VALUE, RangeReading, RangeRequest, Reading,
    Transaction, Write, Written,
};
use raft_over_mqtt::{Bytes, Error};
use serde_json::{Map, Value, json};

use super::export::{Export, Import};
use super::show;
use super::source::{check_key, read_bytes};
use crate::context::Context;
use crate::output::{self, Format};

/// How many keys one transaction of `delete --all` removes.
const DELETED_AT_ONCE: u32 = 1_000;

/// The help of each is the doc comment of its arguments.
#[derive(Subcommand)]
pub(crate) enum KeysCommand {
    Put(Put),
    Get(Get),
    Delete(Delete),
    Cas(Cas),
    List(List),
    Add(Add),
    Export(Export),
    Import(Import),
}

impl KeysCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            KeysCommand::Put(args) => args.run(context).await,
            KeysCommand::Get(args) => args.run(context).await,
            KeysCommand::Delete(args) => args.run(context).await,
            KeysCommand::Cas(args) => args.run(context).await,
            KeysCommand::List(args) => args.run(context).await,
            KeysCommand::Add(args) => args.run(context).await,
            KeysCommand::Export(args) => args.run(context).await,
            KeysCommand::Import(args) => args.run(context).await,
        }
    }
}

/// Sets a key; returns once a majority has it on disk.
#[derive(Args)]
pub(crate) struct Put {
    /// The key.
    key: String,
    /// The value.
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Takes the value from a file; `-` is stdin.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Deletes the key when this lease ends; see `lease grant`.
    #[arg(long, value_name = "LEASE")]
    lease: Option<u64>,
    /// Deletes the key after this time, 100ms to 365d; the next `put --ttl` starts it anew.
    #[arg(long, value_name = "TIME", conflicts_with = "lease", value_parser = super::lease::ttl)]
    ttl: Option<Span>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Put {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        // Read before connecting: a slow pipe must not use up the timeout.
        let value = match self.file {
            Some(path) => read_bytes(&path, "a value", MAX_VALUE)?.into(),
            None => bytes(self.value.unwrap_or_default()),
        };
        let put = Write::put_with(self.key.clone(), value.clone(), self.lease.map(LeaseId));
        put.check_size()?;
        let kv = context.kv(self.connection).await?;
        let written = match self.ttl {
            Some(ttl) => kv.put_with_ttl(self.key.clone(), value, ttl.0).await?,
            None => kv.propose(put).await?,
        };
        show_write(&self.key, written, "", context.format)
    }
}

/// Prints the value of a key byte for byte; exit code 1 if the key does not exist.
#[derive(Args)]
pub(crate) struct Get {
    /// The key.
    key: String,
    /// Reads a node's own copy, which may be behind; needs no leader.
    #[arg(long)]
    stale: bool,
    /// The node to ask [default: the first that answers]
    #[arg(long, value_name = "NODE", requires = "stale")]
    from: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Get {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (key, from) = (self.key, self.from.as_deref());
        check_key(&key)?;
        let client = context.client(self.connection).await?;
        if !self.stale {
            let reading = client.kv().read(key.clone()).await?;
            return show_reading(&key, &reading, None, context.format);
        }
        let read = client.get_stale(key.clone(), from).await;
        let (node, reading) = read.map_err(|error| match error {
            Error::TimedOut(timeout) => {
                let whom = from.unwrap_or("any node");
                let message = format!("no answer from {whom} in {timeout:?}: see `mqraft nodes`");
                Failure::new(Exit::NoAnswer, message)
            }
            error => error.into(),
        })?;
        show_reading(&key, &reading, Some(&node), context.format)
    }
}

/// Deletes a key; exit code 1 if it did not exist.
#[derive(Args)]
pub(crate) struct Delete {
    /// The key.
    key: String,
    /// Deletes all keys that begin with KEY, a thousand at a time.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Delete {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        check_key(&self.key)?;
        let kv = context.kv(self.connection).await?;
        if self.all {
            return delete_prefix(&kv, self.key, context.format).await;
        }
        let written = kv.delete(self.key.clone()).await?;
        show_write(&self.key, written, "it was absent", context.format)
    }
}

/// Sets a key if it has the expected value (compare and swap); exit code 1 if it has another value.
#[derive(Args)]
pub(crate) struct Cas {
    /// The key.
    key: String,
    /// The new value.
    #[arg(allow_negative_numbers = true)]
    value: OsString,
    /// The expected value.
    #[arg(
        long,
        value_name = "VALUE",
        required_unless_present = "absent",
        allow_negative_numbers = true
    )]
    expect: Option<OsString>,
    /// Expects that the key does not exist.
    #[arg(long, conflicts_with = "expect")]
    absent: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Cas {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (expected, value) = (self.expect.map(bytes), Some(bytes(self.value)));
        let swap = Write::compare_and_swap(self.key.clone(), expected, value);
        swap.check_size()?;
        let written = context.kv(self.connection).await?.propose(swap).await?;
        show_write(&self.key, written, "it has another value", context.format)
    }
}

/// Lists keys and values, in the order of keys; exit code 1 if there are none.
#[derive(Args)]
pub(crate) struct List {
    /// Key prefix [default: all keys but the cluster's own, which begin with _/]
    #[arg(default_value = "", value_name = "PREFIX")]
    keys: String,
    /// Prints keys without values.
    #[arg(long)]
    keys_only: bool,
    /// Prints only the number of keys.
    #[arg(long, conflicts_with = "keys_only")]
    count: bool,
    /// Maximum number of keys [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl List {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (format, limit) = (context.format, self.limit.filter(|limit| *limit > 0));
        check_key(&self.keys)?;
        let kv = context.kv(self.connection).await?;
        let mut request = RangeRequest {
            keys_only: self.keys_only,
            count_only: self.count,
            limit: limit.unwrap_or(0),
            ..RangeRequest::all(KeyRange::Prefix(self.keys.into()))
        };
        let mut all = kv.range(request.clone()).await?;
        let wanted = limit.map_or(usize::MAX, |limit| limit as usize);
        while all.more
            && all.pairs.len() < wanted
            && let Some(last) = all.pairs.last()
        {
            request.after = Some(raft_over_mqtt::kv::Value(last.key.clone()));
            request.limit = limit.map_or(0, |limit| limit - all.pairs.len() as u32);
            let next = kv.range(request.clone()).await?;
            all.pairs.extend(next.pairs);
            all.more = next.more;
        }
        let RangeReading {
            revision,
            pairs,
            count,
            more,
        } = all;
        let found = count.map_or(!pairs.is_empty(), |count| count > 0);
        match (format, count) {
            (Format::Text, Some(count)) => output::line(&count.to_string())?,
            (Format::Text, None) => pairs
                .iter()
                .try_for_each(|pair| output::line(&show::pair_line(pair, request.keys_only)))?,
            (Format::Json, Some(count)) => {
                output::line(&json!({ "revision": revision, "count": count }).to_string())?;
            }
            (Format::Json, None) => {
                let pairs: Vec<_> = pairs
                    .iter()
                    .map(|pair| show::pair_json(pair, request.keys_only))
                    .collect();
                let answer = json!({ "revision": revision, "pairs": pairs, "more": more });
                output::line(&answer.to_string())?;
            }
        }
        Failure::unless(found)
    }
}

/// Adds to a key that holds a decimal number, and prints the sum; a key that does not exist
/// counts as 0.
#[derive(Args)]
pub(crate) struct Add {
    /// The key.
    key: String,
    /// The number to add.
    #[arg(default_value_t = 1, allow_hyphen_values = true)]
    delta: i64,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Add {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        check_key(&self.key)?;
        let kv = context.kv(self.connection).await?;
        let sum = kv.add(self.key.clone(), self.delta).await?;
        let json = || json!({ "key": self.key, "value": sum });
        output::answer(context.format, || sum.to_string(), json)
    }
}

/// Removes all keys that begin with `prefix`, a thousand at a time.
async fn delete_prefix(kv: &Kv, prefix: String, format: Format) -> Result<(), Failure> {
    let (mut deleted, mut revision) = (0, 0);
    loop {
        let request = RangeRequest {
            keys_only: true,
            limit: DELETED_AT_ONCE,
            ..RangeRequest::all(KeyRange::Prefix(prefix.clone().into()))
        };
        let next = kv.range(request).await?;
        revision = next.revision.max(revision);
        let (Some(first), Some(last)) = (next.pairs.first(), next.pairs.last()) else {
            break;
        };
        // The end is exclusive, and the smallest key after `last` is `last` with a zero byte.
        let beyond = [&last.key[..], &[0]].concat();
        let delete = Action::Delete(KeyRange::Interval {
            from: first.key.clone(),
            to: Some(raft_over_mqtt::kv::Value(beyond.into())),
        });
        let transaction = Transaction::of([delete]);
        let done = kv.transact(transaction).await?;
        revision = done.revision;
        if let Some(ActionResult::Deleted(more)) = done.results.first() {
            deleted += more;
        }
    }
    output::answer(
        format,
        || format!("{deleted} deleted, revision {revision}"),
        || json!({ "deleted": deleted, "revision": revision }),
    )?;
    Failure::unless(deleted > 0)
}

fn bytes(text: OsString) -> Bytes {
    text.into_encoded_bytes().into()
}

/// Prints the result of a write. If it changed nothing, the answer is negative and `why` is the reason.
fn show_write(key: &str, written: Written, why: &str, format: Format) -> Result<(), Failure> {
    let Written { revision, applied } = written;
    output::answer(
        format,
        || match applied {
            true => format!("revision {revision}"),
            false => format!("nothing changed: {why} at revision {revision}"),
        },
        || json!({ "key": key, "applied": applied, "revision": revision }),
    )?;
    Failure::unless(applied)
}

fn show_reading(
    key: &str,
    reading: &Reading,
    node: Option<&str>,
    format: Format,
) -> Result<(), Failure> {
    let value = reading.value.as_ref().map(|value| &value.0);
    match (format, value) {
        (Format::Json, _) => output::line(&reading_json(key, reading, node).to_string())?,
        (Format::Text, Some(value)) => output::bytes(value)?,
        (Format::Text, None) => {}
    }
    Failure::unless(value.is_some())
}

fn reading_json(key: &str, reading: &Reading, node: Option<&str>) -> Value {
    let mut object = Map::new();
    object.insert("key".to_owned(), json!(key));
    match &reading.value {
        Some(value) => output::insert_bytes(&mut object, "value", &value.0),
        None => {
            object.insert("value".to_owned(), Value::Null);
        }
    }
    object.insert("revision".to_owned(), json!(reading.revision));
    let modified = reading.value.as_ref().map(|_| reading.modified);
    object.insert("modified".to_owned(), json!(modified));
    if let Some(node) = node {
        object.insert("node".to_owned(), json!(node));
    }
    Value::Object(object)
}
