//! A `mqraft run` that a node has started for a section of its configuration.

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::Error;

/// From now on this process gets SIGTERM when the node dies, and so stops its program in order.
pub fn end_with(node: i32) -> Result<(), Error> {
    // The name for `top`, which would otherwise be that of `/proc/self/exe`.
    let _ = std::fs::write("/proc/self/comm", "mqraft-run");
    let bound = set_parent_process_death_signal(Some(Signal::TERM));
    // The node may have died before the signal was asked for.
    match bound.is_ok() && getppid() == Pid::from_raw(node) {
        true => Ok(()),
        false => Err(Error::ParentEnded),
    }
}
