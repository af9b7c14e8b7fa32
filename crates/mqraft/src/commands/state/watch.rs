//! `mqraft watch`.

use std::ffi::OsString;
use std::process::Stdio;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::{self, ConnectionArgs};
use raft_over_mqtt::kv::{KeyEvent, KeyRange};
use raft_over_mqtt::{Bytes, Error};
use tokio::io::AsyncWriteExt;

use super::show;
use super::source::check_key;
use crate::context::Context;
use crate::output::{self, Format};

/// Prints every change of keys, in order and without gaps, or runs a command for each change.
#[derive(Args)]
pub(crate) struct Watch {
    /// Key prefix.
    #[arg(value_name = "PREFIX")]
    keys: String,
    /// Watches this one key, not a prefix.
    #[arg(long)]
    exact: bool,
    /// First revision to print [default: from now on]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    /// Prints the existing keys first.
    #[arg(long, conflicts_with = "from")]
    initial: bool,
    /// Ends after this number of changes.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    connection: ConnectionArgs,
    /// A command and its arguments, run for one change after the other: MQRAFT_EVENT (put or
    /// delete), MQRAFT_EVENT_KEY, MQRAFT_REVISION, and the value on stdin.
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

impl Watch {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        check_key(&self.keys)?;
        let kv = context.kv(self.connection).await?;
        let range = match self.exact {
            true => KeyRange::Key(self.keys.into()),
            false => KeyRange::Prefix(self.keys.into()),
        };
        let mut left = self.count;
        let mut watch = match self.from {
            Some(revision) => kv.watch(range, revision),
            None => {
                let (pairs, watch) = kv.list_and_watch(range).await?;
                let existing = pairs.into_iter().filter(|_| self.initial);
                for pair in existing {
                    if !deliver(&KeyEvent::Put(pair), &self.command, &mut left, format).await? {
                        return Ok(());
                    }
                }
                watch
            }
        };
        loop {
            let event = watch.next().await.map_err(|error| match error {
            Error::Compacted { oldest } => Failure::new(
                Exit::Negative,
                format!("the changes before revision {oldest} are no longer kept: watch from that revision, or with --initial"),
            ),
            error => error.into(),
        })?;
            if !deliver(&event, &self.command, &mut left, format).await? {
                return Ok(());
            }
        }
    }
}

/// Prints a change or runs the command for it. Returns whether `--count` allows more.
async fn deliver(
    event: &KeyEvent,
    command: &[OsString],
    left: &mut Option<u64>,
    format: Format,
) -> Result<bool, Failure> {
    if *left == Some(0) {
        return Ok(false);
    }
    match command.split_first() {
        None => output::answer(
            format,
            || show::event_line(event),
            || show::event_json(event),
        )?,
        Some((program, arguments)) => run_command(event, program, arguments).await?,
    }
    if let Some(left) = left {
        *left -= 1;
    }
    Ok(*left != Some(0))
}

/// Runs a command for one change and waits for its end. A failure is logged, and the command is not repeated.
async fn run_command(
    event: &KeyEvent,
    program: &OsString,
    arguments: &[OsString],
) -> Result<(), Failure> {
    if event.key().contains(&0) {
        let (key, revision) = (String::from_utf8_lossy(event.key()), event.revision());
        tracing::error!(
            "the command is not run for revision {revision}: the key {key:?} holds a NUL byte, which no environment variable can hold"
        );
        return Ok(());
    }
    let (kind, value) = match event {
        KeyEvent::Put(pair) => ("put", pair.value.clone()),
        KeyEvent::Delete { .. } => ("delete", Bytes::new()),
    };
    let cannot = |error: std::io::Error| {
        let program = program.to_string_lossy();
        Failure::usage(format!("cannot run {program}: {error}"))
    };
    let key = String::from_utf8_lossy(event.key());
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .env("MQRAFT_EVENT", kind)
        .env("MQRAFT_EVENT_KEY", key.as_ref())
        // Scripts for 0.6.0 read the key here. It also names a setting, so the next line preserves that one.
        .env("MQRAFT_KEY", key.as_ref())
        .envs(settings::cert_key().map(|file| ("MQRAFT_CERT_KEY", file)))
        .env("MQRAFT_REVISION", event.revision().to_string())
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot)?;
    if let Some(mut stdin) = child.stdin.take() {
        // The command need not read the value.
        let _ = stdin.write_all(&value).await;
    }
    let status = child.wait().await.map_err(cannot)?;
    if !status.success() {
        tracing::error!(
            "the command ended with {status} at revision {}",
            event.revision()
        );
    }
    Ok(())
}
