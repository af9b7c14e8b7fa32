//! What runs outside the watchdog's processes: a unit or a container, behind one interface.

use std::io;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::process::Command;

use super::container::Container;
use super::stopping::StopFault;
use super::unit::Sequence;
use crate::service::args::kind::KindArgs;

/// How long the report of a failure waits for the output.
const LOG_LIMIT: Duration = Duration::from_millis(500);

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

    /// Writes the end of its output since this time to stderr, where a program's would be, so that the history gets it.
    pub(super) async fn repeat_last_output(&self, since: SystemTime) {
        let since = since
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let words = match self {
            Outside::Unit(units) => {
                let own = ["journalctl", "--quiet", "--output=cat", "--lines=8"].map(str::to_owned);
                let units = units
                    .0
                    .iter()
                    .map(|unit| format!("_SYSTEMD_UNIT={}", unit.name));
                own.into_iter()
                    .chain([format!("--since=@{since}")])
                    .chain(units)
                    .collect()
            }
            Outside::Container(container) => {
                container.logs(&["--tail=8".to_owned(), format!("--since={since}")])
            }
        };
        let mut tool = Command::new(&words[0]);
        // A container's stdout is left out, as a program's is.
        let stdout = match self {
            Outside::Unit(_) => Stdio::from(io::stderr()),
            Outside::Container(_) => Stdio::null(),
        };
        let tool = tool
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(stdout)
            .kill_on_drop(true);
        let _ = tokio::time::timeout(LOG_LIMIT, tool.status()).await;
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
