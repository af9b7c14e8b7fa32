//! `mqraft lease`.

use std::time::Duration;

use clap::Subcommand;
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Span};
use raft_over_mqtt::__private::reserved::LOCK_HOLDERS;
use raft_over_mqtt::Error;
use raft_over_mqtt::kv::{Granted, Kv, LEASE_TTL_MS, LeaseId};
use serde_json::json;

use crate::context::Context;
use crate::output::{self, Format};

/// Manages leases; keys attached to a lease are deleted when it expires.
#[derive(Subcommand)]
pub(crate) enum LeaseCommand {
    /// Creates a lease and prints its number.
    Grant {
        /// Time to live without a keep-alive, 100ms to 365d.
        #[arg(value_parser = ttl)]
        ttl: Span,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Keeps a lease alive until interrupted; exit code 1 when it has expired.
    KeepAlive {
        /// The lease.
        lease: u64,
        /// Sends one keep-alive and ends.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Ends a lease and deletes its keys.
    Revoke {
        /// The lease.
        lease: u64,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Shows a lease: its time left, its keys, and the machine that holds a lock under it.
    Show {
        /// The lease.
        lease: u64,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Lists all leases.
    List {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

impl LeaseCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        match self {
            LeaseCommand::Grant { ttl, connection } => {
                let kv = context.kv(connection).await?;
                let granted = kv.grant(ttl.0).await?;
                show(&granted, format)?;
            }
            LeaseCommand::KeepAlive {
                lease,
                once,
                connection,
            } => {
                let kv = context.kv(connection).await?;
                return keep_alive(&kv, LeaseId(lease), once, format).await;
            }
            LeaseCommand::Revoke { lease, connection } => {
                let kv = context.kv(connection).await?;
                let written = kv.revoke(LeaseId(lease)).await.map_err(gone(lease))?;
                let revision = written.revision;
                output::answer(
                    format,
                    || format!("revision {revision}"),
                    || json!({ "lease": lease, "revision": revision }),
                )?;
            }
            LeaseCommand::Show { lease, connection } => {
                let kv = context.kv(connection).await?;
                let status = kv.lease(LeaseId(lease)).await.map_err(gone(lease))?;
                let holder = kv.get(format!("{LOCK_HOLDERS}{lease}")).await?;
                let holder = holder.map(|name| String::from_utf8_lossy(&name.value).into_owned());
                let time = |ms| Duration::from_millis(ms);
                output::answer(
                    format,
                    || {
                        let (ttl, left) = (time(status.ttl_ms), time(status.remaining_ms));
                        let of = holder
                            .as_ref()
                            .map(|name| format!("; it holds a lock for {name:?}"));
                        format!(
                            "ends in {left:?} of {ttl:?}, with {} keys{}",
                            status.keys,
                            of.unwrap_or_default()
                        )
                    },
                    || {
                        json!({
                            "lease": lease,
                            "ttl_ms": status.ttl_ms,
                            "remaining_ms": status.remaining_ms,
                            "keys": status.keys,
                            "holder": holder,
                        })
                    },
                )?;
            }
            LeaseCommand::List { connection } => {
                let kv = context.kv(connection).await?;
                let leases = kv.leases().await?;
                match format {
                    Format::Text => leases
                        .iter()
                        .try_for_each(|lease| output::line(&lease.to_string()))?,
                    Format::Json => {
                        let leases: Vec<u64> = leases.iter().map(|lease| lease.0).collect();
                        output::line(&json!({ "leases": leases }).to_string())?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Parses a time to live. The cluster would take the nearest bound for one beyond them.
pub(super) fn ttl(text: &str) -> Result<Span, String> {
    let span = text.parse::<Span>().map_err(|error| error.to_string())?;
    match u64::try_from(span.0.as_millis()) {
        Ok(ms) if LEASE_TTL_MS.contains(&ms) => Ok(span),
        _ => Err("a time to live is 100ms to 365d".to_owned()),
    }
}

/// Keeps a lease alive three times in its time to live, until it ends.
async fn keep_alive(kv: &Kv, lease: LeaseId, once: bool, format: Format) -> Result<(), Failure> {
    let mut until = None;
    loop {
        match kv.keep_alive(lease).await {
            Ok(granted) => {
                show(&granted, format)?;
                if once {
                    return Ok(());
                }
                until = Some(granted.until());
                // The time that the answer took counts.
                let left = granted.until().since(raft_over_mqtt::coordination::now());
                let ttl = Duration::from_millis(granted.grant.ttl_ms);
                tokio::time::sleep(left.saturating_sub(ttl * 2 / 3).max(ttl / 12)).await;
            }
            // While the lease may be alive, the next try may reach a leader.
            Err(Error::TimedOut(_) | Error::Busy)
                if until.is_some_and(|until| raft_over_mqtt::coordination::now() < until) => {}
            Err(error) => return Err(gone(lease.0)(error)),
        }
    }
}

fn show(granted: &Granted, format: Format) -> Result<(), Failure> {
    let (lease, ttl_ms) = (granted.lease().0, granted.grant.ttl_ms);
    output::answer(
        format,
        || lease.to_string(),
        || json!({ "lease": lease, "ttl_ms": ttl_ms }),
    )
}

fn gone(lease: u64) -> impl Fn(Error) -> Failure {
    move |error| match error {
        Error::NoSuchLease => Failure::new(
            Exit::Negative,
            format!("there is no lease {lease}: it has ended or never existed"),
        ),
        error => error.into(),
    }
}
