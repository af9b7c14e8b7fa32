//! Implements `mqraft bench`, which measures a cluster's performance on a given broker.
//!
//! Each benchmark starts a temporary cluster (`stage.rs`) and removes it afterwards. Its results
//! are printed next to the *floor*: the cost of the broker and the disk without a cluster
//! (`floor.rs`). The help of each subcommand explains its rows.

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

pub(crate) use args::{BenchCommand, OBSERVERS, Observers};

use daemon::exit::Failure;
use daemon::settings::{Connection, Reader};
use host::interrupt::interrupted;

use crate::context::Context;
use stage::Stage;

impl BenchCommand {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let interrupted = interrupted()?;
        let mut stage = Stage::set(&mut self, context.config.clone(), context.format).await?;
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
