//! The watchdog's last act after mqraft was killed: it becomes a client that releases the claim, so that the next
//! machine need not wait for the claim to expire.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, getppid};

use crate::process::reexec::{ORPHANED, OWN_PROGRAM};

/// How long after its socket has closed a process that was killed may still be the parent.
const DYING: Duration = Duration::from_secs(1);

pub(super) struct Releaser {
    token: u64,
    parent: Pid,
    /// mqraft's arguments, which name the broker. On the watchdog's own command line `pkill -f` would find them.
    arguments: Vec<OsString>,
}

impl Releaser {
    /// `None` if mqraft has died already.
    pub(super) fn of_parent(token: u64) -> Option<Releaser> {
        let parent = getppid()?;
        let line = std::fs::read(format!("/proc/{parent}/cmdline")).ok()?;
        let program = |pid: &str| std::fs::read_link(format!("/proc/{pid}/exe")).ok();
        let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0).skip(1);
        let arguments = words.map(|word| OsStr::from_bytes(word).into()).collect();
        (program(&parent.to_string()) == program("self")).then_some(Releaser {
            token,
            parent,
            arguments,
        })
    }

    /// To be called when nothing of the program is left. Returns only if mqraft lives, which may start the program
    /// again under the same claim, or if the client cannot be started.
    pub(super) fn release(self, demotion_code: u8) {
        let give_up_at = Instant::now() + DYING;
        while getppid() == Some(self.parent) {
            if Instant::now() >= give_up_at {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let _ = Command::new(OWN_PROGRAM)
            .arg0("mqraft")
            .args(self.arguments)
            .env(ORPHANED, format!("{},{demotion_code}", self.token))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .exec();
    }
}
