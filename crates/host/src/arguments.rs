//! Arguments that are kept off the command line.
//!
//! A check such as `pgrep -f nginx` would otherwise find the processes that supervise nginx, and pass for ever. Such a
//! process shows as `mqraft COMMAND ...`, and has each argument in a variable of its own, which needs no quoting and has
//! the same limit of size.
// Most callers supervise services, which exist only on Linux.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "parts of it serve only Linux")
)]

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::Pid;

use crate::procfs;

/// This program, even if its file has been replaced meanwhile.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// Followed by the number of the argument, from 1.
const VARIABLE: &str = "_MQRAFT_ARG_";

/// Stands on the command line in place of the arguments.
const ELLIPSIS: &str = "...";

/// The process that runs mqraft with these arguments, and shows only the first, which is its command.
pub fn hidden(arguments: &[impl AsRef<OsStr>]) -> Command {
    let first = arguments.first().map(AsRef::as_ref);
    shown_as(first.unwrap_or_default(), arguments)
}

/// As [`hidden`], for arguments that may begin with a flag.
pub(crate) fn shown_as(name: impl AsRef<OsStr>, arguments: &[impl AsRef<OsStr>]) -> Command {
    let mut command = foreign(OWN_PROGRAM);
    command.arg0("mqraft").arg(name).arg(ELLIPSIS);
    command.envs((1..).map(variable).zip(arguments));
    command
}

/// The process for another program, which does not inherit the arguments of this one.
pub fn foreign(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let is_set = |name: &String| std::env::var_os(name).is_some();
    for name in (1..).map(variable).take_while(is_set) {
        command.env_remove(name);
    }
    command
}

/// Starts this process anew as `mqraft NAME ...`, with the same id. Returns if that has been done, or fails.
pub fn hide_own(name: &str) -> io::Result<()> {
    let whole = own();
    if std::env::args_os().eq(whole.iter().cloned()) {
        return Err(shown_as(name, &whole[1..]).exec());
    }
    // The name for `top` and `pkill`, which would otherwise be that of `/proc/self/exe`.
    let _ = std::fs::write("/proc/thread-self/comm", "mqraft");
    Ok(())
}

/// The name and the arguments of this process, hidden or not.
pub fn own() -> Vec<OsString> {
    complete(std::env::args_os().collect(), std::env::var_os)
}

/// As [`own`], of another process of mqraft; `None` once that has ended.
pub(crate) fn of(pid: Pid) -> Option<Vec<OsString>> {
    let mut environment = procfs::environment(pid);
    let shown = procfs::command_line(pid)?;
    Some(complete(shown, |name| environment.remove(&name)))
}

fn complete(shown: Vec<OsString>, value: impl FnMut(String) -> Option<OsString>) -> Vec<OsString> {
    let hidden: Vec<OsString> = (1..).map(variable).map_while(value).collect();
    match &shown[..] {
        [name, _, last] if last == ELLIPSIS && !hidden.is_empty() => {
            [vec![name.clone()], hidden].concat()
        }
        _ => shown,
    }
}

fn variable(number: usize) -> String {
    format!("{VARIABLE}{number}")
}
