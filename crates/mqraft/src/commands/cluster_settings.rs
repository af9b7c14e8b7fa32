//! `mqraft settings`.

use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use daemon::exit::Failure;
use daemon::settings::{ConnectionArgs, Span};
use raft_over_mqtt::__private::LeaseChoice;
use serde_json::json;

use crate::context::Context;
use crate::output;

/// Shows or changes the settings that all members share.
#[derive(Args)]
pub(crate) struct ClusterSettings {
    /// How long a leader may act as the only leader after a majority last confirmed it, 10ms to
    /// 10m; `auto` lets it follow the link and --failover again.
    #[arg(long, value_name = "TIME")]
    lease: Option<LeaseArg>,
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

/// The value of `--lease`.
#[derive(Clone, Copy)]
enum LeaseArg {
    Auto,
    Fixed(Duration),
}

impl FromStr for LeaseArg {
    type Err = String;

    fn from_str(text: &str) -> Result<LeaseArg, String> {
        match text.parse() {
            Ok(Span(lease)) => Ok(LeaseArg::Fixed(lease)),
            Err(_) if text.eq_ignore_ascii_case("auto") => Ok(LeaseArg::Auto),
            Err(error) => Err(format!("{error}; or write auto")),
        }
    }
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
        let mut agreed = client.kv().settings().await?;
        let current = agreed.settings;
        let (mut settings, choice) = match self.lease {
            None => (current, LeaseChoice::Keep),
            Some(LeaseArg::Auto) => (current, LeaseChoice::Automatic),
            Some(LeaseArg::Fixed(lease)) => (current.with_lease(lease), LeaseChoice::Fixed),
        };
        settings.drift_ppm = self.drift.unwrap_or(current.drift_ppm);
        settings.lease_reads = self
            .lease_reads
            .map_or(current.lease_reads, |on| on == OnOff::On);
        let fixes = choice == LeaseChoice::Fixed;
        // A lease of any other length counts as an operator's, so their source need not be recorded.
        let is_ambiguous = settings.has_automatic_lease() || settings.has_failover_lease();
        if settings != current || choice == LeaseChoice::Automatic || (fixes && is_ambiguous) {
            agreed = client.kv().change_settings(settings, choice).await?;
        }
        let (settings, source) = (agreed.settings, agreed.lease_source());
        let lease = settings.lease();
        let source = source.as_str();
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
                    "lease_source": source,
                })
            },
        )
    }
}
