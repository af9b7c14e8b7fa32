//! How the program is attached to mqraft's stdin and terminal.
//!
//! Only the foreground process group may read a terminal. So where mqraft is a job of a terminal, the
//! program joins mqraft's group, as under `flock`: prompts, pipelines, Ctrl-Z and `fg` then work with no
//! help from mqraft. Elsewhere the program gets a group of its own, which one call can signal.

use std::io;

use rustix::process::Pid;
use rustix::termios::tcgetpgrp;

use super::family;
use super::settings::Settings;
use super::supervisor::Repeat;
use crate::interrupt::Terminal;

#[derive(Clone, Copy, Debug)]
pub(super) struct Attachment {
    /// The program reads mqraft's stdin; otherwise `/dev/null`.
    pub(super) has_stdin: bool,
    /// mqraft's process group, where the program is to join it.
    pub(super) shared_group: Option<Pid>,
}

impl Attachment {
    pub(super) fn choose(settings: &Settings, terminal: Terminal) -> Attachment {
        // Fails for all but the controlling terminal: a serial line knows no foreground.
        let stdin_is_terminal = tcgetpgrp(io::stdin()).is_ok();
        // A read from the background stops the whole job. A single run can wait for `fg`, but a service
        // and its node must go on.
        let may_wait = stdin_is_terminal && settings.repeat != Repeat::Always;
        let shared_group = family::own()
            .and_then(|own| own.group)
            .filter(|_| terminal.is_ours() || may_wait);
        let is_readable = !stdin_is_terminal || shared_group.is_some();
        Attachment {
            has_stdin: is_readable && !settings.until_stdin_closes,
            shared_group,
        }
    }

    /// Whether Ctrl-Z would stop the program with no shell to continue it: the shared group is the session
    /// leader's, as under `ssh -t` or `docker run -it`. The kernel ignores Ctrl-Z for such a group only as long
    /// as no member has a parent in another group of the session, and the watchdog is such a parent.
    pub(super) fn lacks_job_control(self) -> bool {
        let session = family::own().and_then(|own| own.session);
        self.shared_group.is_some() && self.shared_group == session
    }
}
