//! Podman's monitor of a container. Podman has no daemon, so the monitor and the container are our descendants. If the
//! monitor is killed before it has recorded the container's end, Podman can neither stop nor start that container again.

use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::procfs;

/// How long a monitor has to end by itself, once its container is killed.
const RECORDING_TIME: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// False once the process has ended, or has become Podman's command for cleaning up.
pub fn is_monitor(pid: Pid) -> bool {
    let records_exit = || {
        let words = procfs::command_line(pid).unwrap_or_default();
        words.iter().any(|word| word == "--exit-dir")
    };
    procfs::name(pid).is_some_and(|name| name == "conmon") && records_exit()
}

/// Blocks until these monitors have ended, or their time is over.
pub(crate) fn await_end(monitors: &[Pid]) {
    let end = Instant::now() + RECORDING_TIME;
    while monitors.iter().copied().any(is_monitor) && Instant::now() < end {
        std::thread::sleep(POLL_INTERVAL);
    }
}
