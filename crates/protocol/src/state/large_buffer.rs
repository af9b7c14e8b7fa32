//! A buffer for a whole state, whose memory goes back to the system with it.
//!
//! A snapshot is a large block for some seconds, again and again. The allocator of Linux comes to put such blocks
//! between small ones that live on. Then it cannot give their room back, and the memory of a node grows in steps of
//! a state.

use bytes::Bytes;
use memmap2::MmapMut;

/// Smaller ones are left to the allocator.
const LEAST: usize = 1 << 20;

#[derive(Debug)]
pub(crate) enum LargeBuffer {
    Allocated(Vec<u8>),
    Mapped(Mapped),
}

/// Pages of its own, filled from the beginning. Those that were never written take no memory.
#[derive(Debug)]
pub(crate) struct Mapped {
    pages: MmapMut,
    filled: usize,
}

impl LargeBuffer {
    /// An empty one, which holds so many bytes before it has to be copied.
    pub(crate) fn with_capacity(bytes: usize) -> LargeBuffer {
        let pages = (bytes >= LEAST).then(|| MmapMut::map_anon(bytes));
        match pages {
            Some(Ok(pages)) => LargeBuffer::Mapped(Mapped { pages, filled: 0 }),
            _ => LargeBuffer::Allocated(Vec::with_capacity(bytes)),
        }
    }

    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        match self {
            LargeBuffer::Allocated(buffer) => buffer.extend_from_slice(bytes),
            LargeBuffer::Mapped(Mapped { pages, filled }) => {
                let end = *filled + bytes.len();
                if let Some(free) = pages.get_mut(*filled..end) {
                    free.copy_from_slice(bytes);
                    *filled = end;
                    return;
                }
                let mut larger = LargeBuffer::with_capacity(end + end / 2);
                larger.extend(&pages[..*filled]);
                larger.extend(bytes);
                *self = larger;
            }
        }
    }
}

impl AsRef<[u8]> for Mapped {
    fn as_ref(&self) -> &[u8] {
        &self.pages[..self.filled]
    }
}

impl Clone for LargeBuffer {
    fn clone(&self) -> LargeBuffer {
        match self {
            LargeBuffer::Allocated(buffer) => LargeBuffer::Allocated(buffer.clone()),
            LargeBuffer::Mapped(mapped) => {
                let mut copy = LargeBuffer::with_capacity(mapped.pages.len());
                copy.extend(mapped.as_ref());
                copy
            }
        }
    }
}

impl From<LargeBuffer> for Bytes {
    fn from(buffer: LargeBuffer) -> Bytes {
        match buffer {
            LargeBuffer::Allocated(buffer) => buffer.into(),
            LargeBuffer::Mapped(mapped) => Bytes::from_owner(mapped),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_holds_what_was_added_however_large_it_becomes() {
        for capacity in [0, LEAST - 1, LEAST, 3 * LEAST] {
            let mut buffer = LargeBuffer::with_capacity(capacity);
            let mut expected = Vec::new();
            for n in 0..=50_u8 {
                let piece = vec![n; 100_000 + usize::from(n)];
                buffer.extend(&piece);
                expected.extend_from_slice(&piece);
            }
            assert_eq!(Bytes::from(buffer.clone()), expected);
            assert_eq!(Bytes::from(buffer), expected);
        }
    }
}
