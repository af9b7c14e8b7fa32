//! Signals and process groups. On Windows a process can only be killed.

use std::process::{Child, Command};

#[cfg(unix)]
pub(crate) use rustix::process::Signal;
#[cfg(unix)]
use rustix::process::{Pid, kill_process, kill_process_group};

#[cfg(windows)]
#[allow(clippy::upper_case_acronyms, reason = "named as in rustix")]
pub(crate) enum Signal {
    INT,
    TERM,
}

pub(crate) fn end(child: &mut Child, _signal: Signal) {
    #[cfg(unix)]
    signal(child, _signal);
    #[cfg(windows)]
    let _ = child.kill();
}

#[cfg(unix)]
pub(crate) fn signal(child: &Child, signal: Signal) {
    let _ = kill_process(Pid::from_child(child), signal);
}

pub(crate) fn in_new_group(command: &mut Command) -> &mut Command {
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(command, 0);
    command
}

pub(crate) fn kill_group(leader: &mut Child) {
    #[cfg(unix)]
    let _ = kill_process_group(Pid::from_child(leader), Signal::KILL);
    #[cfg(windows)]
    let _ = leader.kill();
}
