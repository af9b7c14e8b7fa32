//! Implements `mqraft demo`, which starts a local cluster and shows it surviving failures.
//!
//! The demo kills the leader, then kills the machine that runs the service, and then disconnects
//! the next one. This file has that script. `stage` manages the processes, and `view` prints the
//! output.

mod args;
mod cable;
mod counter;
pub(super) mod sensor;
mod stage;
mod view;

use std::time::Duration;

use daemon::exit::Failure;
use host::interrupt::interrupted;

use crate::context::Context;
pub(crate) use args::DemoArgs;
use stage::Stage;

/// The fewest nodes of which one can die.
const MIN_NODES: u8 = 3;

/// The default of `--kill-leader-after`.
const BEFORE_THE_KILL: Duration = Duration::from_secs(2);

/// How far the service counts before the kill, and again after it: enough to tell going on from starting over.
const COUNTS: u64 = 3;

impl DemoArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        if (self.exit || self.kill_leader_after.is_some()) && !self.can_lose_a_node() {
            return Err(Failure::usage(format!(
                "a cluster of {} cannot lose a node and keep its majority: use --nodes 3 or more",
                self.nodes
            )));
        }
        let interrupted = interrupted()?;
        let mut stage = Stage::set(&self, context.format).await?;
        let result = tokio::select! {
            played = self.play(&mut stage) => played,
            _ = interrupted => Ok(()),
        };
        stage.strike().await;
        result
    }

    fn can_lose_a_node(&self) -> bool {
        self.nodes >= MIN_NODES
    }

    async fn play(&self, stage: &mut Stage) -> Result<(), Failure> {
        self.show_election(stage).await?;
        if cfg!(target_os = "linux") && !self.no_service {
            self.show_service(stage).await?;
        }
        if self.exit {
            return Ok(());
        }
        stage.invite();
        loop {
            stage.turn().await?;
        }
    }

    async fn show_election(&self, stage: &mut Stage) -> Result<(), Failure> {
        stage.heading("Nodes come and go, and the one with the best (lowest) metric leads.");
        stage.settle().await?;
        if self.can_lose_a_node() {
            let readings = stage.start_sensor().await?;
            let after = self.kill_leader_after;
            stage
                .watch(after.map_or(BEFORE_THE_KILL, |span| span.0))
                .await?;
            stage.kill_leader().await?;
            stage.count_readings(readings).await?;
            stage.settle().await?;
        }
        Ok(())
    }

    async fn show_service(&self, stage: &mut Stage) -> Result<(), Failure> {
        stage.heading("A service counts in a file, which moves with it (mqraft run --sync-dir).");
        stage.start_counter(COUNTS).await?;
        if self.can_lose_a_node() {
            stage.kill_counter(COUNTS).await?;
            stage.settle().await?;
            stage.heading(
                "A machine that is cut off stops the service before another one starts it.",
            );
            stage.cut_counter_off(COUNTS).await?;
        }
        stage.settle().await
    }
}
