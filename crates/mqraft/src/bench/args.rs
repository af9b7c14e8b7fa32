//! Arguments of `mqraft bench`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use daemon::settings::{BrokerArgs, ConnectionArgs, Span};
use serde::Serialize;

use crate::local::Timing;

/// The hidden command by which `bench` starts observers that it can kill.
pub(crate) const OBSERVERS: &str = "__observers";

/// Observers for `bench`, until stdin ends.
#[derive(Args)]
pub(crate) struct Observers {
    /// The number of observers.
    #[arg(long)]
    pub(super) count: u32,
    /// The prefix of their names.
    #[arg(long)]
    pub(super) name: String,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// Measures a broker, and a temporary cluster of processes on this machine that uses it.
/// Without a broker in --broker, MQRAFT_BROKER or --config it starts its own.
#[derive(Subcommand, Serialize)]
#[serde(tag = "bench", rename_all = "lowercase")]
pub(crate) enum BenchCommand {
    /// Measures sequential puts: at the leader, at a follower, and over MQTT.
    Latency {
        /// Number of puts of each kind.
        #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = count(100_000))]
        puts: u32,
        #[command(flatten)]
        #[serde(flatten)]
        value: ValueArgs,
        #[command(flatten)]
        #[serde(skip)]
        common: BenchArgs,
    },
    /// Measures puts per second of many clients, at the leader and over MQTT.
    Throughput {
        /// Number of clients, each with one put under way.
        #[arg(long, value_name = "N", default_value_t = 64, value_parser = count(4_096))]
        clients: u32,
        /// Duration of each measurement.
        #[arg(long, value_name = "N", default_value_t = 5, value_parser = count(600))]
        seconds: u32,
        #[command(flatten)]
        #[serde(flatten)]
        value: ValueArgs,
        #[command(flatten)]
        #[serde(skip)]
        common: BenchArgs,
    },
    /// Measures the time until another node leads: after kill -9, a transfer, or SIGTERM.
    Failover {
        /// How often the leader is killed.
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = count(10_000))]
        kills: u32,
        /// How often leadership is transferred.
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=10_000))]
        transfers: u32,
        /// How often the leader is stopped with SIGTERM.
        #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000))]
        stops: u32,
        #[command(flatten)]
        #[serde(skip)]
        common: BenchArgs,
    },
    /// Measures the time until the last of many watchers has seen a put, and what the leader
    /// publishes for it.
    Fanout {
        /// Number of watchers: observers that hold the state, all in this process.
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = count(1_000))]
        watchers: u32,
        /// Number of sequential puts.
        #[arg(long, value_name = "N", default_value_t = 200, value_parser = count(100_000))]
        puts: u32,
        #[command(flatten)]
        #[serde(flatten)]
        value: ValueArgs,
        #[command(flatten)]
        #[serde(skip)]
        common: BenchArgs,
    },
    /// Measures the time until the cluster agrees that observers are online, and that one is gone.
    Presence {
        /// Number of observers without state. Up to 500 share a process.
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = count(10_000))]
        observers: u32,
        /// How often a further observer is started and killed.
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = count(1_000))]
        kills: u32,
        #[command(flatten)]
        #[serde(skip)]
        common: BenchArgs,
    },
}

impl BenchCommand {
    /// Only a measurement that kills the leader has to know which node it is.
    pub(crate) fn kills_leader(&self) -> bool {
        matches!(self, BenchCommand::Failover { .. })
    }

    /// Takes the arguments of the cluster out of the command.
    pub(crate) fn take_common(&mut self) -> BenchArgs {
        let (BenchCommand::Latency { common, .. }
        | BenchCommand::Throughput { common, .. }
        | BenchCommand::Failover { common, .. }
        | BenchCommand::Fanout { common, .. }
        | BenchCommand::Presence { common, .. }) = self;
        std::mem::take(common)
    }
}

/// The value of each put.
#[derive(Args, Serialize)]
pub(crate) struct ValueArgs {
    /// Bytes of a value.
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = count(65_536))]
    pub(crate) size: u32,
}

/// The temporary cluster that is measured.
#[derive(Args, Default)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct BenchArgs {
    /// Number of voters: 1, 3, 5, 7 or 9.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = voters)]
    pub(crate) voters: u8,
    /// Directory for the nodes' temporary data, on the disk that is to be measured
    /// [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// First part of every topic, before the cluster's name [default: a random one]
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    #[command(flatten)]
    pub(crate) timing: Timing,
    /// How long to wait for the broker, or for an answer [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub(crate) timeout: Option<Span>,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

/// A number from 1.
fn count(most: i64) -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=most)
}

fn voters(text: &str) -> Result<u8, String> {
    match text.parse() {
        Ok(number @ (1 | 3 | 5 | 7 | 9)) => Ok(number),
        _ => Err("1, 3, 5, 7 or 9".to_owned()),
    }
}
