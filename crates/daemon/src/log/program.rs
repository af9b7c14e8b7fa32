//! Where the captured output of a program goes: to stderr, and into the service's [`Buffer`] if it has one.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use host::escape;

use super::buffer::Buffer;
use super::{queue, stderr_file};

static KEPT: OnceLock<Mutex<Kept>> = OnceLock::new();

struct Kept {
    buffer: Buffer,
    /// The program's last line has no end yet.
    is_in_line: bool,
}

/// Takes stdout for the buffer. From now on it gets the lines of the log too.
pub(crate) fn keep_in_stdout() {
    if let Ok(stdout) = io::stdout().as_fd().try_clone_to_owned() {
        let buffer = Buffer(File::from(stdout));
        let _ = KEPT.set(Mutex::new(Kept {
            buffer,
            is_in_line: false,
        }));
    }
}

/// Whether stdout is the buffer, and thus nothing to write to.
pub(crate) fn has_buffer() -> bool {
    KEPT.get().is_some()
}

/// The function that takes the program's output. It blocks for as long as stderr does.
pub(crate) fn sink() -> io::Result<impl FnMut(&[u8]) + Send + 'static> {
    let mut stderr = stderr_file()?;
    let is_terminal = stderr.is_terminal();
    Ok(move |bytes: &[u8]| {
        keep(|kept| kept.with_times(bytes));
        match is_terminal {
            true => queue::write_line(
                &mut stderr,
                escape::lines(&service::without_colours(&String::from_utf8_lossy(bytes)))
                    .as_bytes(),
            ),
            false => queue::write_line(&mut stderr, bytes),
        }
    })
}

pub(super) fn keep_own_lines(lines: &str) {
    keep(|kept| {
        let line_end = if std::mem::take(&mut kept.is_in_line) {
            "\n"
        } else {
            ""
        };
        [line_end, lines].concat().into_bytes()
    });
}

fn keep(text: impl FnOnce(&mut Kept) -> Vec<u8>) {
    if let Some(kept) = KEPT.get() {
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        let text = text(&mut kept);
        // Stderr has it all the same.
        let _ = kept.buffer.append(&text);
    }
}

impl Kept {
    /// The output with the time before each line.
    fn with_times(&mut self, bytes: &[u8]) -> Vec<u8> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let (time, mut text) = (
            raft_over_mqtt::__private::utc(now.as_secs()) + " | ",
            Vec::new(),
        );
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !std::mem::replace(&mut self.is_in_line, !line.ends_with(b"\n")) {
                text.extend_from_slice(time.as_bytes());
            }
            text.extend_from_slice(line);
        }
        text
    }
}
