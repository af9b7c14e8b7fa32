//! What runs outside the watchdog's processes: a unit or a container, behind one interface.

use std::time::Duration;

use super::container::Container;
use super::stopping::StopFault;
use super::unit::Sequence;
use crate::service::args::kind::KindArgs;

pub(super) enum Outside {
    Unit(Sequence),
    Container(Container),
}

impl Outside {
    pub(super) fn of(kind: &KindArgs) -> Option<Outside> {
        let unit = (!kind.unit.is_empty()).then(|| Outside::Unit(Sequence::named(&kind.unit)));
        let container = kind.container.as_deref().map(Container::named);
        unit.or(container.map(Outside::Container))
    }

    /// Starts it, and returns its exit code when it has ended. Calls `started` in between.
    pub(super) async fn run(&self, started: impl FnOnce()) -> Result<u8, String> {
        match self {
            Outside::Unit(unit) => unit.run(started).await.map(|()| 0),
            Outside::Container(container) => container.run(started).await,
        }
    }

    /// Ends it in order.
    pub(super) async fn stop(&self, grace_s: u64) -> Result<(), String> {
        match self {
            Outside::Unit(unit) => unit.stop(true).await,
            Outside::Container(container) => container.stop(grace_s).await,
        }
    }

    /// Sends a signal, by its name, to the main process.
    pub(super) async fn signal(&self, signal: &str) -> Result<(), String> {
        match self {
            Outside::Unit(unit) => unit.signal(signal).await,
            Outside::Container(container) => container.signal(signal).await,
        }
    }

    /// Ends it at once. Succeeds only if it is known not to run.
    pub(super) async fn kill(&self, patience: Duration, limit: Duration) -> Result<(), StopFault> {
        match self {
            Outside::Unit(unit) => unit.kill(patience, limit).await,
            Outside::Container(container) => Ok(container.kill().await?),
        }
    }
}
