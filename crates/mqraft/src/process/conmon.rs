//! Podman's monitor of a container. Podman has no daemon, so the monitor and the container are our descendants. If the
//! monitor is killed before it has recorded the container's end, Podman can neither stop nor start that container again.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Pid;

/// How long a monitor has to end by itself, once its container is killed.
const RECORDING_TIME: Duration = Duration::from_millis(500);
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// False once the process has ended, or has become Podman's command for cleaning up.
pub(crate) fn is_monitor(pid: Pid) -> bool {
    let records_exit = || {
        let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut words = words.split(|byte| *byte == 0);
        words.any(|word| word == b"--exit-dir")
    };
    let name = fs::read(format!("/proc/{pid}/comm")).unwrap_or_default();
    name == b"conmon\n" && records_exit()
}

/// Blocks until these monitors have ended, or their time is over.
pub(crate) fn await_end(monitors: &[Pid]) {
    let end = Instant::now() + RECORDING_TIME;
    while monitors.iter().copied().any(is_monitor) && Instant::now() < end {
        std::thread::sleep(LOOK_INTERVAL);
    }
}
