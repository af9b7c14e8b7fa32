//! The recent output of one service, on a machine where the node does not log to the journal.
//!
//! The output is kept in a ring buffer in an in-memory file, so a flood neither fills a disk nor competes with the Raft
//! log. The node keeps the file and reads it. The service's `mqraft run` gets it as its stdout, and writes to it.
//!
//! ```text
//!  0          8                                    8 + CAPACITY
//!  │ position │ the text, each byte at its position modulo CAPACITY │
//! ```
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "services run only on Linux")
)]

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use serde::{Deserialize, Serialize};

const CAPACITY: u64 = 256 * 1024;
const HEADER: u64 = 8;

/// How much is shown of a line that is longer than the buffer, in bytes.
const LONG_LINE_TAIL: usize = 1024;

pub(crate) struct Buffer(pub(crate) File);

/// A part of the output.
#[derive(Serialize, Deserialize)]
pub struct Piece {
    /// The output that was read.
    pub text: String,
    /// The position after it.
    pub next: u64,
    /// Older output has been overwritten.
    pub has_gap: bool,
}

impl Buffer {
    #[cfg(target_os = "linux")]
    pub(crate) fn create() -> io::Result<Buffer> {
        let file = rustix::fs::memfd_create("mqraft-output", rustix::fs::MemfdFlags::CLOEXEC)?;
        Ok(Buffer(file.into()))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn create() -> io::Result<Buffer> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = self.position().wrapping_add(bytes.len() as u64);
        let bytes = &bytes[bytes.len().saturating_sub(CAPACITY as usize)..];
        let (offset, fitting) = place(end.wrapping_sub(bytes.len() as u64), bytes.len());
        self.0.write_all_at(&bytes[..fitting], offset)?;
        self.0.write_all_at(&bytes[fitting..], HEADER)?;
        self.0.write_all_at(&end.to_le_bytes(), 0)
    }

    /// The whole lines after this position.
    pub(crate) fn read(&self, from: u64) -> io::Result<Piece> {
        let end = self.position();
        let start = from.clamp(end.saturating_sub(CAPACITY), end);
        let mut bytes = vec![0; (end - start) as usize];
        let (offset, fitting) = place(start, bytes.len());
        self.0.read_exact_at(&mut bytes[..fitting], offset)?;
        self.0.read_exact_at(&mut bytes[fitting..], HEADER)?;
        let is_line_end = |byte: &u8| *byte == b'\n';
        let last = bytes.iter().rposition(is_line_end).map_or(0, |at| at + 1);
        let first = bytes
            .iter()
            .position(is_line_end)
            .filter(|_| start > from)
            .map_or(0, |at| at + 1);
        // A line that has filled the buffer would otherwise hide all output.
        if first == last && end - start == CAPACITY {
            let tail = String::from_utf8_lossy(&bytes[bytes.len() - LONG_LINE_TAIL..]);
            let text = format!("…{}\n", tail.trim_end());
            return Ok(Piece {
                text,
                next: end,
                has_gap: true,
            });
        }
        Ok(Piece {
            text: String::from_utf8_lossy(&bytes[first..last]).into_owned(),
            next: start + last as u64,
            has_gap: start > from,
        })
    }

    fn position(&self) -> u64 {
        let mut header = [0; HEADER as usize];
        // A new file is empty.
        let _ = self.0.read_exact_at(&mut header, 0);
        u64::from_le_bytes(header)
    }
}

/// The offset of a position in the file, and how many of `length` bytes fit before the ring wraps.
fn place(position: u64, length: usize) -> (u64, usize) {
    let offset = position % CAPACITY;
    (HEADER + offset, length.min((CAPACITY - offset) as usize))
}

#[cfg(target_os = "linux")]
#[test]
fn the_newest_whole_lines_are_kept() {
    let mut buffer = Buffer::create().unwrap();
    buffer.append(b"one\ntw").unwrap();
    let first = buffer.read(0).unwrap();
    assert_eq!((&*first.text, first.has_gap), ("one\n", false));
    buffer.append(b"o\n").unwrap();
    assert_eq!(buffer.read(first.next).unwrap().text, "two\n");

    buffer
        .append(("flood\n".repeat(99_999) + "end\n").as_bytes())
        .unwrap();
    let last = buffer.read(first.next).unwrap();
    assert!(
        last.has_gap && last.text.starts_with("flood\n") && last.text.ends_with("flood\nend\n")
    );
    assert_eq!(buffer.0.metadata().unwrap().len(), HEADER + CAPACITY);

    buffer.append(&[b'x'; 300_000]).unwrap();
    assert!(buffer.read(0).unwrap().text.starts_with("…xxx"));
}
