//! The socket on which `mqraft config reload` asks a node to reload, and learns the result. A signal has no answer.

use std::io;
use std::path::Path;

use rustix::process::{Signal, getpid, kill_process};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

pub use super::control::Target;
use super::{control, notice};
use crate::exit::{Exit, Failure};

const PURPOSE: &str = "mqraft-reload";

/// A line for each change, or why the file was refused.
pub(super) type Outcome = Result<Vec<String>, String>;

/// The callers that wait for the next reload.
pub(super) struct Callers(mpsc::UnboundedReceiver<UnixStream>);

impl Callers {
    /// Each caller raises SIGHUP in this process, which reloads its keys and certificates too.
    pub(super) fn listen(file: &Path) -> io::Result<Callers> {
        let (listener, (sender, callers)) =
            (control::listen(PURPOSE, file)?, mpsc::unbounded_channel());
        tokio::spawn(async move {
            loop {
                match control::accept(&listener).await {
                    (mut caller, false) => {
                        let refusal = Outcome::Err(
                            "only root and the node's own user may reload it: run the command with sudo".to_owned(),
                        );
                        let _ = notice::send(&mut caller, &refusal).await;
                    }
                    (caller, true) => {
                        let _ = sender.send(caller);
                        let _ = kill_process(getpid(), Signal::HUP);
                    }
                }
            }
        });
        Ok(Callers(callers))
    }

    /// To be called before the file is read: a later caller may have changed it again.
    pub(super) fn take(&mut self) -> Vec<UnixStream> {
        std::iter::from_fn(|| self.0.try_recv().ok()).collect()
    }
}

/// Reloads, and returns a line for each change. `None` if no such node listens.
pub async fn request(target: Target<'_>) -> Result<Option<Vec<String>>, Failure> {
    let mut changes = None;
    for mut node in control::connect(PURPOSE, target).await {
        let outcome: Outcome = control::receive(&mut node).await.ok_or_else(|| {
            Failure::new(
                Exit::OutcomeUnknown,
                "the node has not said whether it has reloaded: see its log",
            )
        })?;
        let lines = outcome
            .map_err(|why| Failure::usage(format!("not reloaded, nothing has changed: {why}")))?;
        changes.get_or_insert_with(Vec::new).extend(lines);
    }
    Ok(changes)
}
