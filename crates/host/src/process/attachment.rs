//! How the program is attached to mqraft's stdin and terminal.
//!
//! Only the foreground process group may read a terminal. So where mqraft is a job of a terminal, the
//! program joins mqraft's group, as under `flock`: prompts, pipelines, Ctrl-Z and `fg` then work with no
//! help from mqraft. Elsewhere the program gets a group of its own, which one call can signal.

use std::io;

use rustix::process::Pid;
use rustix::termios::tcgetpgrp;

use super::descendants;
use crate::interrupt::Terminal;

/// How a command shares this process's terminal and stdin.
#[derive(Clone, Copy, Debug)]
pub struct Attachment {
    /// The program reads mqraft's stdin; otherwise `/dev/null`.
    pub(crate) has_stdin: bool,
    /// mqraft's process group, where the program is to join it.
    pub shared_group: Option<Pid>,
}

impl Attachment {
    /// Chooses the attachment for a command that this process starts.
    pub fn choose(terminal: Terminal, is_single_run: bool, keeps_stdin: bool) -> Attachment {
        // Fails for all but the controlling terminal: a serial line knows no foreground.
        let stdin_is_terminal = tcgetpgrp(io::stdin()).is_ok();
        // A read from the background stops the whole job. A single run can wait for `fg`, but a service
        // and its node must go on.
        let may_wait = stdin_is_terminal && is_single_run;
        let shared_group = descendants::own()
            .and_then(|own| own.group)
            .filter(|_| terminal.is_ours() || may_wait);
        let is_readable = !stdin_is_terminal || shared_group.is_some();
        Attachment {
            has_stdin: is_readable && !keeps_stdin,
            shared_group,
        }
    }

    /// Whether Ctrl-Z would stop the program with no shell to continue it: the shared group is the session
    /// leader's, as under `ssh -t` or `docker run -it`. The kernel ignores Ctrl-Z for such a group only as long
    /// as no member has a parent in another group of the session, and the watchdog is such a parent.
    pub fn lacks_job_control(self) -> bool {
        let session = descendants::own().and_then(|own| own.session);
        self.shared_group.is_some() && self.shared_group == session
    }
}
