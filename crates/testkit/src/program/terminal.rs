//! A program in the foreground of a terminal of its own.

use std::os::fd::OwnedFd;
use std::process::Command;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::{Bench, Process};

/// Starts the program with a new terminal as its stdin, which lasts as long as the returned descriptor.
pub fn in_terminal(bench: &Bench, words: &str) -> (Process, OwnedFd) {
    command_in_terminal(bench, &bench.command(words))
}

/// [`in_terminal`] for any command.
pub fn command_in_terminal(bench: &Bench, program: &Command) -> (Process, OwnedFd) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let terminal = openpt(flags).expect("a terminal");
    grantpt(&terminal).expect("its other end is ours");
    unlockpt(&terminal).expect("and open");
    let path = ptsname(&terminal, Vec::new()).expect("it has a name");
    let mut command = Command::new("sh");
    command
        // Not as under `nohup`, where the tests may run.
        .args([
            "-c",
            "exec env --default-signal=HUP,INT,TSTP,TTIN setsid --ctty \"$@\" < \"$0\"",
        ])
        .arg(path.to_str().expect("a path"))
        .arg(program.get_program())
        .args(program.get_args());
    for (name, _) in program.get_envs() {
        command.env_remove(name);
    }
    (Process::start(command, bench), terminal)
}
