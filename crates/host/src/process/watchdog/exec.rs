//! The exec stage: a process that asks for the parent-death signal, and then becomes the command.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use rustix::process::{Pid, Signal, getpid, getppid, set_parent_process_death_signal};

use super::args::ExecArgs;
use super::stderr::log_line;
use crate::arguments::{foreign, hidden};
use crate::process::priority;
use crate::process::reexec::{EXEC, OWN_PROGRAM};
use crate::process::surroundings::{directory_flag, try_enter};

/// A shell's exit codes for a command that cannot be run, and for one that does not exist.
pub(super) const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The process that starts `command` through the exec stage.
pub(super) fn stage(command: &[OsString], directory: Option<&Path>) -> Command {
    let mut words = vec![OsString::from(EXEC), getpid().to_string().into()];
    words.extend(directory.map(directory_flag));
    words.push("--".into());
    hidden(&[&words, command].concat())
}

/// Becomes `command`, which dies if its parent, the watchdog, does. Returns only on failure.
pub fn exec(
    ExecArgs {
        parent,
        directory,
        command,
    }: ExecArgs,
) -> ExitCode {
    let bound = set_parent_process_death_signal(Some(Signal::KILL));
    // The watchdog may have died before the signal was asked for.
    if bound.is_err() || getppid() != Pid::from_raw(parent) {
        return ExitCode::from(CANNOT_RUN);
    }
    priority::give_up();
    // Not in the watchdog, which a disk that hangs must not hold up.
    try_enter(directory.as_deref());
    let [program, arguments @ ..] = &command[..] else {
        return ExitCode::from(NOT_FOUND);
    };
    let error = match program == OWN_PROGRAM {
        true => hidden(arguments).exec(),
        false => foreign(program).args(arguments).exec(),
    };
    log_line(&format!("cannot run {}: {error}", program.display()));
    ExitCode::from(match error.kind() {
        ErrorKind::NotFound => NOT_FOUND,
        _ => CANNOT_RUN,
    })
}
