//! A node's newest log lines: where leadership went, and why.

use std::collections::VecDeque;
use std::panic::Location;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use tokio::sync::watch;

/// How many lines are kept.
const MAX_LINES: usize = 256;

/// A line of a node's log, at level `info` or above.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct LogLine {
    /// The line's number, counted from 1 at the node's start.
    pub number: u64,
    /// The time when it was logged.
    pub at: SystemTime,
    /// `error`, `warn` or `info`.
    pub level: &'static str,
    /// The subject, such as `leader`, `transfer`, `voter`, `claim`, `members` or `problem`.
    pub kind: String,
    /// The message.
    pub message: String,
    /// The term that the line refers to.
    pub term: Option<u64>,
    /// The leader that the line refers to.
    pub leader: Option<String>,
    /// The other node that the line refers to.
    pub peer: Option<String>,
    /// The reason for a `transfer`, or `stopped` for a `voter` that shut down cleanly.
    pub reason: Option<String>,
    /// The place in the code that has logged it.
    pub(super) origin: &'static Location<'static>,
}

/// The newest lines.
#[derive(Debug)]
pub(crate) struct History {
    lines: Mutex<VecDeque<LogLine>>,
    last: watch::Sender<u64>,
}

impl Default for History {
    fn default() -> History {
        History {
            lines: Mutex::default(),
            last: watch::Sender::new(0),
        }
    }
}

impl History {
    /// Adds a line; its number and time are set here.
    pub(crate) fn add(&self, line: LogLine) {
        let number = {
            let mut lines = self.lines();
            let number = lines.back().map_or(0, |last| last.number) + 1;
            if lines.len() >= MAX_LINES {
                lines.pop_front();
            }
            lines.push_back(LogLine {
                number,
                at: crate::clock::wall(),
                ..line
            });
            number
        };
        self.last.send_replace(number);
    }

    pub(crate) fn after(&self, number: u64) -> Vec<LogLine> {
        let lines = self.lines();
        lines
            .iter()
            .filter(|line| line.number > number)
            .cloned()
            .collect()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.last.subscribe()
    }

    fn lines(&self) -> MutexGuard<'_, VecDeque<LogLine>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
