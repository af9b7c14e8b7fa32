//! Pipes for a program's output, which is passed on and whose end is kept.
//!
//! A thread of its own does the copying. So a flood or a reader that hangs holds up the program, as it would without
//! mqraft, and never the renewal of a claim.

use std::collections::VecDeque;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};

/// How much of the end of stderr is kept, in bytes. Java's longest stack traces have 1,024 lines.
const TAIL: usize = 128 * 1024;

/// Reading pauses while this many bytes are waiting to be forwarded.
const MOST_WAITING: usize = 256 * 1024;

/// How long the end of this process waits for a reader that hangs.
const PATIENCE: Duration = Duration::from_secs(1);

/// Dropped, it passes on what is left in the pipes.
pub struct Capture {
    /// The program's stderr, and then its stdout if that is captured too.
    writers: Arc<Vec<OwnedFd>>,
    pipes: Arc<Mutex<Pipes>>,
    /// A byte wakes the thread, and the end of the stream ends it.
    wake: UnixStream,
    ended: mpsc::Receiver<()>,
}

struct Pipes {
    readers: Arc<Vec<PipeReader>>,
    waiting: Vec<u8>,
    tail: VecDeque<u8>,
}

impl Capture {
    /// `pass_on` gets all output, and may block.
    pub fn start(
        with_stdout: bool,
        mut pass_on: impl FnMut(&[u8]) + Send + 'static,
    ) -> io::Result<Capture> {
        let pairs = (0..=usize::from(with_stdout)).map(|_| io::pipe());
        let (readers, writers): (Vec<_>, Vec<_>) =
            pairs.collect::<io::Result<Vec<_>>>()?.into_iter().unzip();
        let readers = Arc::new(readers);
        let pipes = Arc::new(Mutex::new(Pipes {
            readers: Arc::clone(&readers),
            waiting: Vec::new(),
            tail: VecDeque::new(),
        }));
        let ((wake, woken), (ending, ended), shared) =
            (UnixStream::pair()?, mpsc::channel(), Arc::clone(&pipes));
        wake.set_nonblocking(true)?;
        std::thread::Builder::new()
            .name("mqraft-output".to_owned())
            .spawn(move || {
                let mut goes_on = true;
                while goes_on {
                    goes_on = wait(&readers, &woken);
                    let bytes = std::mem::take(&mut read(&shared).waiting);
                    pass_on(&bytes);
                }
                drop::<mpsc::Sender<()>>(ending);
            })?;
        let writers = Arc::new(writers.into_iter().map(OwnedFd::from).collect());
        Ok(Capture {
            writers,
            pipes,
            wake,
            ended,
        })
    }

    /// Returns the descriptors to which the command writes.
    pub fn writers(&self) -> Arc<Vec<OwnedFd>> {
        Arc::clone(&self.writers)
    }

    /// The end of all that was written to stderr since the last call, also if it has not been passed on yet.
    pub fn take_tail(&self) -> String {
        let tail = Vec::from(std::mem::take(&mut read(&self.pipes).tail));
        let _ = (&self.wake).write(&[0]);
        // A line that has lost its beginning may have a part of a secret, which would not be recognised.
        let first_end = tail.iter().position(|byte| *byte == b'\n');
        let cut = first_end.filter(|at| tail.len() == TAIL && at + 1 < TAIL);
        String::from_utf8_lossy(&tail[cut.unwrap_or(0)..]).into_owned()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let _ = self.wake.shutdown(std::net::Shutdown::Write);
        let _ = self.ended.recv_timeout(PATIENCE);
    }
}

/// Waits for output or a wake-up. Returns false once the thread is to end.
fn wait(readers: &[PipeReader], mut woken: &UnixStream) -> bool {
    let mut sources = vec![PollFd::from_borrowed_fd(
        std::os::fd::AsFd::as_fd(woken),
        PollFlags::IN,
    )];
    sources.extend(
        readers
            .iter()
            .map(|reader| PollFd::new(reader, PollFlags::IN)),
    );
    let _ = poll(&mut sources, None);
    sources[0].revents().is_empty() || !matches!(woken.read(&mut [0; 64]), Ok(0))
}

/// Reads what the pipes hold. It never blocks, since only the holder of the lock reads.
fn read(pipes: &Mutex<Pipes>) -> MutexGuard<'_, Pipes> {
    let mut guard = pipes.lock().unwrap_or_else(PoisonError::into_inner);
    let Pipes {
        readers,
        waiting,
        tail,
    } = &mut *guard;
    // An error message follows the output before it.
    for (at, mut reader) in readers.iter().enumerate().rev() {
        let (start, count) = (
            waiting.len(),
            rustix::io::ioctl_fionread(reader).unwrap_or(0) as usize,
        );
        if count == 0 || start >= MOST_WAITING {
            continue;
        }
        waiting.resize(start + count, 0);
        let count = reader.read(&mut waiting[start..]).unwrap_or(0);
        waiting.truncate(start + count);
        if at == 0 {
            tail.extend(&waiting[start + count.saturating_sub(TAIL)..]);
            tail.drain(..tail.len().saturating_sub(TAIL));
        }
    }
    guard
}

#[test]
fn the_tail_is_there_while_the_reader_hangs() {
    let (sender, passed) = mpsc::sync_channel(0);
    let capture = Capture::start(true, move |bytes| drop(sender.send(bytes.to_vec()))).unwrap();
    for (stream, text) in [(1, "out\n"), (0, "first\n"), (0, "last\n")] {
        rustix::io::write(&capture.writers[stream], text.as_bytes()).unwrap();
    }
    assert_eq!(capture.take_tail(), "first\nlast\n");
    assert_eq!(capture.take_tail(), "");
    let all = passed.iter().flatten().take(15);
    assert_eq!(
        String::from_utf8(all.collect()).unwrap(),
        "out\nfirst\nlast\n"
    );
    drop(passed);
}
