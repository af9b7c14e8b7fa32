//! `mqraft election`, `barrier` and `work`.

use std::time::Duration;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Reader, Span};
use host::interrupt::interrupted;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::Kv;
use serde_json::{Map, json};

use crate::context::Context;
use crate::output;

/// The default of `--ttl` on a fast link.
const TTL: Duration = Duration::from_secs(10);

/// How long a command that was interrupted may take to end its session.
const GOODBYE: Duration = Duration::from_secs(1);

/// Shows the winner of a named election; exit code 1 if it has none. To take part use `run` or
/// the library.
#[derive(Args)]
pub(crate) struct Election {
    /// The election.
    name: String,
    /// Keeps running and prints each change.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Election {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (format, name) = (context.format, &self.name);
        let kv = context.kv(self.connection).await?;
        let mut changes = kv.watch_election(name).await?;
        let mut shown = None;
        loop {
            let elected = kv.elected(name).await?;
            let found = elected.is_some();
            if shown.as_ref() != Some(&elected) {
                let winner = elected.as_ref();
                output::answer(
                    format,
                    || match winner {
                        Some((value, token)) => {
                            format!("{}\ttoken {token}", output::field(value))
                        }
                        None => "none".to_owned(),
                    },
                    || {
                        let mut object = Map::new();
                        if let Some((value, token)) = winner {
                            output::insert_bytes(&mut object, "value", value);
                            object.insert("token".to_owned(), json!(token.value()));
                        }
                        json!({ "election": name, "winner": winner.map(|_| object) })
                    },
                )?;
                shown = Some(elected);
            }
            if !self.watch {
                return Failure::unless(found);
            }
            changes.next().await?;
        }
    }
}

/// Waits until a number of parties have reached a barrier.
#[derive(Args)]
pub(crate) struct Barrier {
    /// The barrier.
    name: String,
    /// The number of parties.
    #[arg(required_unless_present = "reset")]
    parties: Option<u32>,
    /// Closes the barrier again, without waiting.
    #[arg(long, conflicts_with = "parties")]
    reset: bool,
    /// How long a party still counts after it disappeared [default: 10s, more on a slow link]
    #[arg(long, value_name = "TIME", value_parser = super::lease::ttl)]
    ttl: Option<Span>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Barrier {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (format, name) = (context.format, &self.name);
        let kv = context.kv(self.connection).await?;
        let Some(parties) = self.parties else {
            kv.reset_barrier(name).await?;
            return output::answer(
                format,
                || "closed".to_owned(),
                || json!({ "barrier": name, "open": false }),
            );
        };
        let session = begin(&kv, self.ttl).await?;
        let revision = unless_interrupted(&session, session.barrier(name, parties)).await?;
        output::answer(
            format,
            || format!("open since revision {revision}"),
            || json!({ "barrier": name, "open": true, "revision": revision }),
        )?;
        unless_interrupted(&session, session.clone().end()).await
    }
}

/// Shares a list of shards among all processes in a group, and prints this process's shards
/// whenever they change.
#[derive(Args)]
pub(crate) struct Work {
    /// The group.
    group: String,
    /// The shards, the same list for all.
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', required = true)]
    shards: Vec<String>,
    /// Name of this process in the group [default: MQRAFT_ID, or `id` in the file]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// How long a process still counts after it disappeared [default: 10s, more on a slow link]
    #[arg(long, value_name = "TIME", value_parser = super::lease::ttl)]
    ttl: Option<Span>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Work {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let layer = context.settings(self.connection.layer(), Reader::Client)?;
        daemon::hardware::check(layer.file.as_deref())?;
        let id = self.id.or(layer.id.clone());
        let id =
            id.ok_or_else(|| Failure::usage("--id is required: this process's name in the group"))?;
        let kv = context.connect(&layer).await?.kv();
        let session = begin(&kv, self.ttl).await?;
        let mut work =
            unless_interrupted(&session, session.work(&self.group, &id, self.shards)).await?;
        loop {
            let assignment = unless_interrupted(&session, work.next()).await?;
            output::answer(
                format,
                || {
                    format!(
                        "{}\t{}",
                        assignment.revision,
                        output::field(assignment.mine.join(","))
                    )
                },
                || {
                    json!({
                        "revision": assignment.revision,
                        "mine": assignment.mine,
                        "members": assignment.members,
                    })
                },
            )?;
        }
    }
}

async fn begin(kv: &Kv, ttl: Option<Span>) -> raft_over_mqtt::Result<Session> {
    Session::begin(kv, ttl.map_or(kv.ttl_or_longer(TTL), |span| span.0)).await
}

/// A command that is interrupted ends its session first: others would count it until its lease is over.
async fn unless_interrupted<T>(
    session: &Session,
    result: impl Future<Output = raft_over_mqtt::Result<T>>,
) -> Result<T, Failure> {
    let signal = tokio::select! {
        result = result => return Ok(result?),
        signal = interrupted()? => signal,
    };
    // If this fails, the session expires.
    let goodbye = session
        .kv()
        .clone()
        .with_timeout_or_longer(GOODBYE)
        .timeout();
    let _ = tokio::time::timeout(goodbye, session.clone().end()).await;
    let _ = signal_hook::low_level::emulate_default_handler(signal.as_raw());
    Err(Failure::new(Exit::Stopped, "interrupted"))
}
