//! The units of one service, which start in their order and stop in reverse.
//!
//! Each has its own guard and record, as if it were alone. The service has started when the last one has, and has ended
//! when any one has.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use service::Timing;
use tokio::sync::oneshot;

use super::properties::{names, show_with_parts};
use super::{Control, Unit};
use crate::service::kind::stopping::StopFault;

pub(crate) struct Sequence(pub(in crate::service::kind) Vec<Unit>);

impl Sequence {
    pub(crate) fn named(names: &[String]) -> Sequence {
        Sequence(names.iter().map(|name| Unit::named(name)).collect())
    }

    /// The units under their own names. Fails with the remedy if one cannot be used, or is a part of another.
    pub(crate) async fn find(given: &[String]) -> Result<Sequence, String> {
        let (mut units, mut owners) = (Vec::new(), BTreeMap::new());
        for name in given {
            let unit = Unit::find(name).await?;
            if given.len() > 1 {
                for part in names(&show_with_parts(&unit.name).await?) {
                    if let Some(other) = owners.insert(part.clone(), name) {
                        return Err(format!(
                            "--unit {name} and --unit {other} both stand for {part}: remove one"
                        ));
                    }
                }
            }
            units.push(unit);
        }
        Ok(Sequence(units))
    }

    /// Stops and binds all units, or none.
    pub(crate) async fn take_over(
        self,
        timing: Timing,
        grace: Option<Duration>,
    ) -> Result<Vec<Control>, String> {
        let mut controls: Vec<Control> = Vec::new();
        for unit in self.0.into_iter().rev() {
            match unit.take_over(timing, grace).await {
                Ok(control) => controls.push(control),
                Err(why) => {
                    for control in controls {
                        // The first error is the one to report.
                        let _ = control.give_back().await;
                    }
                    return Err(why);
                }
            }
        }
        Ok(controls)
    }

    /// Starts each unit once the one before it has started. Returns when any has ended.
    pub(crate) async fn run(&self, started: impl FnOnce()) -> Result<(), String> {
        run_all(&self.0, started).await
    }

    /// Stops each unit once the one after it has stopped, or has failed to.
    pub(crate) async fn stop(&self, is_requested: bool) -> Result<(), String> {
        let mut stopped = Ok(());
        for unit in self.0.iter().rev() {
            stopped = stopped.and(unit.stop(is_requested).await);
        }
        stopped
    }

    pub(crate) async fn signal(&self, signal: &str) -> Result<(), String> {
        let mut signalled = Ok(());
        for unit in &self.0 {
            signalled = signalled.and(unit.signal(signal).await);
        }
        signalled
    }

    /// Kills all at once: the claim has no time for one after the other.
    pub(crate) async fn kill(&self, patience: Duration, limit: Duration) -> Result<(), StopFault> {
        kill_all(&self.0, patience, limit).await
    }
}

async fn run_all(units: &[Unit], started: impl FnOnce()) -> Result<(), String> {
    let [first, rest @ ..] = units else {
        started();
        return pending().await;
    };
    let (sender, has_started) = oneshot::channel();
    let then_rest = async {
        match has_started.await {
            Ok(()) => Box::pin(run_all(rest, started)).await,
            Err(_) => pending().await,
        }
    };
    tokio::select! {
        biased;
        ended = first.run(|| sender.send(()).unwrap_or_default()) => ended,
        ended = then_rest => ended,
    }
}

/// A unit that may still be at work outweighs a stop command that has failed.
async fn kill_all(units: &[Unit], patience: Duration, limit: Duration) -> Result<(), StopFault> {
    let [first, rest @ ..] = units else {
        return Ok(());
    };
    match tokio::join!(
        first.kill(patience, limit),
        Box::pin(kill_all(rest, patience, limit))
    ) {
        (_, worse @ Err(StopFault::Unconfirmed(_))) => worse,
        (first, rest) => first.and(rest),
    }
}
