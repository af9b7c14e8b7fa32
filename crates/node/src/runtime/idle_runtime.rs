//! Warns if a node was started on a current-thread runtime that the program then leaves idle.
//!
//! Such a runtime runs its tasks only inside `block_on`. No task can report that, so a thread watches the first seconds.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::boxed::boxed;
use crate::log::Log;

/// A runtime that still runs this long after the node's start is taken to keep running.
const PROBE_AFTER: Duration = Duration::from_secs(1);

const WARN_AFTER: Duration = Duration::from_secs(4);

pub(super) fn watch(log: &Log) {
    if Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread
        || mqtt::rt::is_simulated()
    {
        return;
    }
    let (probe, probed) = mpsc::channel::<()>();
    tokio::spawn(boxed(async move {
        tokio::time::sleep(PROBE_AFTER).await;
        drop(probe);
    }));
    let log = log.clone();
    // The node works without this check, so a missing thread is no error.
    let _ = std::thread::Builder::new().spawn(move || {
        if probed.recv_timeout(WARN_AFTER) == Err(RecvTimeoutError::Timeout) {
            log.warn(
                "this node cannot run, because its current-thread tokio runtime is blocked or outside `block_on`: \
                 use `start_blocking`, or a multi-thread runtime",
            );
        }
    });
}
