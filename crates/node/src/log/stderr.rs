//! Prints warnings to stderr for a program that has installed no logger, so that a node never fails silently.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use tracing::subscriber::NoSubscriber;

use crate::clock;
use crate::log::history::LogLine;
use crate::log::repeats::Repeats;
use crate::mutex::lock;

/// How many lines may wait for a reader that is slow. Further ones are dropped.
const QUEUED_LINES: usize = 32;

/// One node's output to stderr. The default is off.
#[derive(Default)]
pub(crate) struct Stderr {
    is_on: AtomicBool,
    limit: Mutex<WarningLimit>,
    printer: Mutex<Option<SyncSender<String>>>,
}

impl Stderr {
    pub(crate) fn set_on(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Prints a warning, unless `tracing` has a subscriber or the rate limit is reached.
    pub(super) fn warn(&self, node: &str, line: &LogLine) {
        let has_no_subscriber = tracing::dispatcher::get_default(|it| it.is::<NoSubscriber>());
        if !(has_no_subscriber && self.is_on.load(Ordering::Relaxed)) {
            return;
        }
        let Some(warning) = lock(&self.limit).format_line(node, line) else {
            return;
        };
        let mut printer = lock(&self.printer);
        let printer = printer.get_or_insert_with(start_printer);
        let _ = printer.try_send(format!("raft-over-mqtt: {warning}"));
    }
}

/// The rate limit of warnings on stderr. The packages for other languages use it too.
#[derive(Debug, Default)]
pub struct WarningLimit(Repeats);

impl WarningLimit {
    /// Returns the line to print, or `None` if there have been too many.
    pub fn format(&mut self, node: &str, message: &str) -> Option<String> {
        self.format_kind("", node, message)
    }

    /// The same with a limit for each kind of line, so that a frequent one cannot silence another.
    pub fn format_line(&mut self, node: &str, line: &LogLine) -> Option<String> {
        let kind = format!("{} {}", line.origin, line.kind);
        self.format_kind(&kind, node, &line.message)
    }

    fn format_kind(&mut self, kind: &str, node: &str, message: &str) -> Option<String> {
        let message = self.0.bounded(kind, message, clock::now())?;
        // Brokers and peers supply parts of a message, and must not control the terminal.
        Some(format!(
            "{node}: {}",
            message.replace(char::is_control, " ")
        ))
    }
}

/// Prints on a separate thread, because a write to a full pipe would block the node.
fn start_printer() -> SyncSender<String> {
    let (sender, lines) = sync_channel::<String>(QUEUED_LINES);
    let thread = std::thread::Builder::new().name("mqraft-stderr".to_owned());
    // Without a thread the channel is closed, and the lines are dropped.
    let _ = thread.spawn(move || lines.iter().for_each(|line| eprintln!("{line}")));
    sender
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Log;

    #[test]
    fn one_kind_of_warning_does_not_silence_another() {
        let (log, mut limit) = (Log::default(), WarningLimit::default());
        (0..100).for_each(|number| log.warn(&format!("failure {number}")));
        log.warn("loss");
        let lines = log.history.after(0).into_iter();
        let printed = Vec::from_iter(lines.filter_map(|it| limit.format_line("a", &it)));
        assert_eq!((printed.len(), &*printed[30]), (31, "a: loss"));
    }
}
