//! `mqraft bench`: what a broker takes, and what a cluster takes on it, measured in one run.
//!
//! Each measure starts a throw-away cluster of its own (`stage.rs`), prints what the broker and the disk
//! take without a cluster (`floor.rs`) beside what the cluster takes, and leaves nothing behind. What
//! the figures mean, and what to compare, is in docs/bench.md.

mod args;
mod failover;
mod fanout;
mod floor;
mod latency;
mod presence;
mod report;
mod samples;
mod stage;
mod thread;
mod throughput;
mod view;

use std::time::Duration;

use serde_json::json;

pub(crate) use args::{BenchCommand, OBSERVERS, Observers};

use crate::context::Context;
use crate::exit::Failure;
use crate::interrupt::interrupted;
use crate::settings::{Connection, Reader};
use args::ValueArgs;
use report::Report;
use stage::Stage;

/// The fewest voters of which one can die.
const MIN_VOTERS: u8 = 3;

impl BenchCommand {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let interrupted = interrupted()?;
        let args = self.take_common();
        let kills = matches!(self, BenchCommand::Failover { .. });
        if kills && args.voters < MIN_VOTERS {
            return Err(Failure::usage(
                "a single voter cannot be killed, since a majority must remain: use --voters 3 or more",
            ));
        }
        // Only a measurement that kills the leader has to know which node it is.
        let mut stage = Stage::set(
            self.name(),
            args,
            context.config.clone(),
            kills,
            context.format,
        )
        .await?;
        describe(&self, &mut stage.report);
        let complete = tokio::select! {
            measured = measure(&mut stage, self) => measured.map(|()| true),
            _ = interrupted => Ok(false),
        };
        let struck = stage.strike(complete.as_ref().ok().copied()).await;
        complete.and(struck)
    }
}

impl Observers {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let layer = context.settings(self.connection.layer(), Reader::Client)?;
        presence::observers(self.count, &self.name, Connection::resolve(&layer)?).await
    }
}

/// Says in the answer how much is measured.
fn describe(command: &BenchCommand, report: &mut Report) {
    let size = |value: &ValueArgs| ("size", value.size);
    let numbers = match command {
        BenchCommand::Latency { puts, value, .. } => vec![("puts", *puts), size(value)],
        BenchCommand::Throughput {
            clients,
            seconds,
            value,
            ..
        } => vec![("clients", *clients), ("seconds", *seconds), size(value)],
        BenchCommand::Failover {
            kills,
            transfers,
            stops,
            ..
        } => vec![
            ("kills", *kills),
            ("transfers", *transfers),
            ("stops", *stops),
        ],
        BenchCommand::Fanout {
            watchers,
            puts,
            value,
            ..
        } => vec![("watchers", *watchers), ("puts", *puts), size(value)],
        BenchCommand::Presence {
            observers, kills, ..
        } => vec![("observers", *observers), ("kills", *kills)],
    };
    let settings = numbers.into_iter();
    let settings = settings.map(|(name, number)| (name.to_owned(), json!(number)));
    report.setting.extend(settings);
}

async fn measure(stage: &mut Stage, command: BenchCommand) -> Result<(), Failure> {
    match command {
        BenchCommand::Latency { puts, value, .. } => {
            latency::measure(stage, puts, value.size as usize).await
        }
        BenchCommand::Throughput {
            clients,
            seconds,
            value,
            ..
        } => {
            let time = Duration::from_secs(seconds.into());
            throughput::measure(stage, clients as usize, value.size as usize, time).await
        }
        BenchCommand::Failover {
            kills,
            transfers,
            stops,
            ..
        } => failover::measure(stage, kills, transfers, stops).await,
        BenchCommand::Fanout {
            watchers,
            puts,
            value,
            ..
        } => fanout::measure(stage, watchers, puts, value.size as usize).await,
        BenchCommand::Presence {
            observers, kills, ..
        } => presence::measure(stage, observers, kills).await,
    }
}
