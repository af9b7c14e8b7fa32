//! Records this process's sockets, so that a forked child can close its copies.
//!
//! Those would otherwise keep a dead parent's connections open, and delay its Last Will. The record takes no lock, since
//! another thread may hold one during a fork.

use std::sync::atomic::{AtomicU64, Ordering};

/// One bit for each of the first 65,536 file descriptors.
static OPEN: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; 1024];

/// Keeps a socket in the record. Drop it before the socket, whose number may be reused at once.
#[derive(Debug)]
pub(crate) struct Recorded(usize);

impl Recorded {
    #[cfg(unix)]
    pub(crate) fn new(socket: &impl std::os::fd::AsRawFd) -> Recorded {
        let descriptor = socket.as_raw_fd() as usize;
        if let Some(word) = OPEN.get(descriptor / 64) {
            word.fetch_or(1 << (descriptor % 64), Ordering::SeqCst);
        }
        Recorded(descriptor)
    }

    #[cfg(not(unix))]
    pub(crate) fn new<T>(_: &T) -> Recorded {
        Recorded(usize::MAX)
    }
}

impl Drop for Recorded {
    fn drop(&mut self) {
        if let Some(word) = OPEN.get(self.0 / 64) {
            word.fetch_and(!(1 << (self.0 % 64)), Ordering::SeqCst);
        }
    }
}

/// Returns the file descriptors that a forked child has inherited from this crate, and forgets them.
pub fn take_inherited_sockets() -> Vec<usize> {
    let words = OPEN.iter().map(|word| word.swap(0, Ordering::SeqCst));
    let bits = |(index, word): (usize, u64)| {
        (0..64)
            .filter(move |bit| word >> bit & 1 == 1)
            .map(move |bit| 64 * index + bit)
    };
    words.enumerate().flat_map(bits).collect()
}
