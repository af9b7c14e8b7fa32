//! The watchdog's last act after mqraft was killed: it becomes a client that releases the claim, so that the next
//! machine need not wait for the claim to expire.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, getppid};

use crate::arguments;
use crate::process::reexec::ORPHANED;
use crate::procfs;

/// How long after its socket has closed a process that was killed may still be the parent.
const DYING: Duration = Duration::from_secs(1);

pub(super) struct Releaser {
    token: u64,
    parent: Pid,
    /// mqraft's arguments, which name the broker.
    arguments: Vec<OsString>,
}

impl Releaser {
    /// `None` if mqraft has died already.
    pub(super) fn of_parent(token: u64) -> Option<Releaser> {
        let parent = getppid()?;
        let arguments = arguments::of(parent)?.into_iter().skip(1).collect();
        procfs::runs_own_program(parent).then_some(Releaser {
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
        let _ = arguments::shown_as("run", &self.arguments)
            .env(ORPHANED, format!("{},{demotion_code}", self.token))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .exec();
    }
}
