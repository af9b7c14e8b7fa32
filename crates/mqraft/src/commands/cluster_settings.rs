//! `mqraft settings`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use raft_over_mqtt::Change;
use serde_json::json;

use crate::context::Context;
use crate::exit::Failure;
use crate::output;
use crate::settings::{ConnectionArgs, Span};

/// Shows or changes the settings that all members share.
#[derive(Args)]
pub(crate) struct ClusterSettings {
    /// How long a leader may act as the only leader after a majority last confirmed it, 10ms to
    /// 10m.
    #[arg(long, value_name = "TIME")]
    lease: Option<Span>,
    /// Assumed maximum clock drift of a member in parts per million, below 100000.
    #[arg(long, value_name = "PPM")]
    drift: Option<u32>,
    /// Lets a leader serve reads within its lease without asking a majority; a new leader then
    /// waits for older leases to end before it commits.
    #[arg(long, value_name = "ON|OFF")]
    lease_reads: Option<OnOff>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// A switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnOff {
    On,
    Off,
}

impl ClusterSettings {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = context.client(self.connection).await?.with_one_deadline();
        let current = client.members().await?.settings;
        let mut settings = current;
        if let Some(Span(lease)) = self.lease {
            settings.lease_ms = lease.as_millis().try_into().unwrap_or(u32::MAX);
        }
        settings.drift_ppm = self.drift.unwrap_or(current.drift_ppm);
        settings.lease_reads = self
            .lease_reads
            .map_or(current.lease_reads, |on| on == OnOff::On);
        if settings != current {
            let change = Change {
                members: Vec::new(),
                settings: Some(settings),
            };
            settings = client.change(change).await?.settings;
        }
        let lease = Duration::from_millis(settings.lease_ms.into());
        let reads = if settings.lease_reads { "on" } else { "off" };
        output::answer(
            context.format,
            || {
                format!(
                    "lease        {lease:?}\ndrift        {} ppm\nlease-reads  {reads}",
                    settings.drift_ppm
                )
            },
            || {
                json!({
                    "lease_ms": settings.lease_ms,
                    "drift_ppm": settings.drift_ppm,
                    "lease_reads": settings.lease_reads,
                })
            },
        )
    }
}
