//! Lines on their way to stderr. A thread of its own writes them, so that a reader that hangs, a paused
//! terminal or a stuck disk stops neither consensus nor the renewal of a claim.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How many bytes may wait. Beyond, the oldest lines are dropped: the last ones say why a process ended.
const CAPACITY: usize = 1 << 20;

/// How long the end of the process waits for a reader that takes no line.
const PATIENCE: Duration = Duration::from_secs(1);

/// How often to try a full stream that another process has made non-blocking.
const RETRY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Lines that were dropped and not reported yet.
    dropped: u64,
    /// Lines that the thread has taken, and those of them that it is done with.
    taken: u64,
    written: u64,
}

impl Queue {
    /// Starts the thread. `report` gets the number of dropped lines once `stream` takes lines again.
    pub(super) fn start(
        mut stream: impl Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let shared = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("mqraft-log".to_owned());
        thread.spawn(move || {
            loop {
                write_line(&mut stream, &shared.take());
                if let Some(dropped) = shared.take_dropped() {
                    report(dropped);
                }
                shared.lock().written += 1;
                shared.changed.notify_all();
            }
        })?;
        Ok(queue)
    }

    /// Never waits for the stream.
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        while state.bytes + line.len() > CAPACITY && state.pop().is_some() {
            state.dropped += 1;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        drop(state);
        self.changed.notify_all();
    }

    /// Waits until all lines are written, or the stream has taken none for [`PATIENCE`].
    pub(super) fn flush(&self) {
        let mut state = self.lock();
        while !state.lines.is_empty() || state.written < state.taken {
            let before = state.written;
            let waited = self
                .changed
                .wait_timeout_while(state, PATIENCE, |state| state.written == before);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.written == before {
                return;
            }
        }
    }

    fn take(&self) -> Vec<u8> {
        let waited = self
            .changed
            .wait_while(self.lock(), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.taken += 1;
        state.pop().unwrap_or_default()
    }

    /// Only where there is room again, so that the report does not push out more lines.
    fn take_dropped(&self) -> Option<u64> {
        let mut state = self.lock();
        (state.dropped > 0 && state.bytes <= CAPACITY / 2)
            .then(|| std::mem::take(&mut state.dropped))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }
}

/// A line that the stream refuses is lost: there is no other place to say so.
pub(super) fn write_line(stream: &mut impl Write, mut line: &[u8]) {
    while !line.is_empty() {
        match stream.write(line) {
            Ok(count @ 1..) => line = &line[count..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY),
            Ok(0) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_reader_that_hangs_gets_the_newest_lines_and_the_number_of_the_others() {
        const LINES: u64 = 3_000;
        let (reader, writer) = io::pipe().expect("a pipe");
        let (report, reports) = mpsc::channel();
        let queue = Queue::start(writer, move |dropped| report.send(dropped).expect("heard"));
        let queue = queue.expect("a thread");
        for number in 1..=LINES {
            queue.push(format!("{number:1000}\n").as_bytes());
        }
        assert!(queue.lock().bytes <= CAPACITY);
        // Returns although nothing is read.
        queue.flush();

        let lines = BufReader::new(reader).lines();
        let numbers = lines.map(|line| line.expect("text").trim().parse().expect("a whole line"));
        let read: Vec<u64> = numbers.take_while(|number| *number < LINES).collect();
        assert!(read.is_sorted());
        assert_eq!(
            reports.try_iter().sum::<u64>(),
            LINES - 1 - read.len() as u64
        );
        assert!(read.len() < 2_500, "{}", read.len());
    }
}
