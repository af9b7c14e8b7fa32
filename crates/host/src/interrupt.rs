//! Signals, the terminal and stdin: the events that end a long-running command.

use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::oneshot;

use crate::Error;
use crate::procfs::{self, Stat};

/// SIGINT, SIGTERM or SIGHUP, also one that comes before this is awaited. Under `nohup` SIGHUP ends nothing.
pub fn interrupted() -> Result<impl Future<Output = Signal>, Error> {
    let hang_up_ends = !ignores_hang_up();
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hang_up = listen(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => Signal::INT,
            _ = terminate.recv() => Signal::TERM,
            _ = hang_up.recv(), if hang_up_ends => Signal::HUP,
        }
    })
}

/// Begins to catch a signal.
pub fn listen(kind: SignalKind) -> Result<unix::Signal, Error> {
    signal(kind).map_err(Error::Signals)
}

/// Completes when stdin ends. It uses a thread, since tokio would wait at shutdown for the read to return.
pub fn watch_stdin() -> oneshot::Receiver<()> {
    let (closed, is_closed) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        let _ = closed.send(());
    });
    is_closed
}

/// Whether SIGHUP was ignored when this process started, as `nohup` has it. Call it before
/// listening to the signal, since that changes what the system says.
pub fn ignores_hang_up() -> bool {
    static IGNORED: OnceLock<bool> = OnceLock::new();
    *IGNORED.get_or_init(procfs::is_hang_up_ignored)
}

/// The terminal in whose foreground this process was started, if it was.
#[derive(Clone, Copy, Debug)]
pub struct Terminal {
    is_ours: bool,
}

impl Terminal {
    /// Call it at the start. Under `nohup` none is ours.
    pub fn at_start() -> Terminal {
        let stat = Terminal::stat();
        let is_ours = !ignores_hang_up() && stat.is_some_and(|(tty, ours)| tty && ours);
        Terminal { is_ours }
    }

    /// Whether this process was started in the foreground of a terminal.
    #[cfg(target_os = "linux")]
    pub(crate) fn is_ours(self) -> bool {
        self.is_ours
    }

    /// Whether the terminal has gone, because its window was closed or its connection lost: this tells the
    /// kernel's SIGHUP from one that a user sent.
    pub async fn has_gone(self) -> bool {
        if !self.is_ours {
            return false;
        }
        let has_gone = || Terminal::stat().is_some_and(|(tty, _)| !tty);
        // Where the shell has died, the signal comes just before.
        if !has_gone() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        has_gone()
    }

    fn stat() -> Option<(bool, bool)> {
        procfs::own_stat().as_ref().map(terminal_of)
    }
}

/// Whether a process has a terminal, and whether its group is in the foreground there.
fn terminal_of(stat: &Stat) -> (bool, bool) {
    (stat.tty_nr != 0, stat.pgrp == stat.tpgid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_foreground_is_told_from_the_background() {
        for (stat, expected) in [
            ("7 (mqraft) S 1 7 5 34816 7", (true, true)),
            ("7 (a) S 1 (b) R 1 7 5 34816 5", (true, false)),
            ("7 (mqraft) S 1 7 7 0 -1", (false, false)),
        ] {
            let parsed = procfs::tests::stat_beginning(stat.as_bytes());
            assert_eq!(terminal_of(&parsed), expected, "{stat:?}");
        }
    }
}
