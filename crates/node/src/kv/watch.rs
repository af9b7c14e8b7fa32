//! Follows the changes of a range of keys, by asking for them again and again.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use replica::{Cursor, KeyEvent, KeyRange, Watched};

use crate::error::{Error, Result};
use crate::kv::Kv;

/// The changes of a range of keys, in order and exactly once, even when the leader changes.
///
/// Created by [`Kv::watch`] and [`Kv::list_and_watch`]. Call [`next`](Self::next), or use it as a [`Stream`].
#[derive(Debug)]
pub struct Watch {
    kv: Kv,
    range: KeyRange,
    cursor: Cursor,
    events: VecDeque<KeyEvent>,
    fetch: Option<Fetch>,
    has_stream_ended: bool,
}

impl Watch {
    pub(super) fn new(kv: Kv, range: KeyRange, cursor: Cursor) -> Watch {
        Watch {
            kv,
            range,
            cursor,
            events: VecDeque::new(),
            fetch: None,
            has_stream_ended: false,
        }
    }

    /// Waits for the next change. This method is cancel safe.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the watch has fallen behind by more than 10,000 changes or 4 MiB, and after a take-over,
    /// a restore or a move to another cluster. [`Error::Closed`] once the node or client has stopped.
    /// [`Error::Refused`] on a witness, beyond 16,384 watches on one node, and beyond 256 ranges on one client.
    pub async fn next(&mut self) -> Result<KeyEvent> {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Waits for changes, and returns all that arrived together. This method is cancel safe.
    ///
    /// # Errors
    /// See [`Watch::next`].
    pub async fn next_batch(&mut self) -> Result<Vec<KeyEvent>> {
        while self.events.is_empty() {
            poll_fn(|cx| self.poll_fetch(cx)).await?;
        }
        Ok(std::mem::take(&mut self.events).into())
    }

    #[doc(hidden)]
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// The position after the last changes that [`Watch::next_batch`] gave.
    #[doc(hidden)]
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Polls for the next change. The request in progress is kept in `self`, which makes all callers cancel safe.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<KeyEvent>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(Ok(event));
            }
            ready!(self.poll_fetch(cx))?;
        }
    }

    fn poll_fetch(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let fetch = self.fetch.get_or_insert_with(|| {
            let (asks, range) = (self.kv.asks.clone(), self.range.clone());
            Fetch(Box::pin(asks.watch(range, self.cursor, self.kv.cluster)))
        });
        let watched = ready!(fetch.0.as_mut().poll(cx));
        self.fetch = None;
        Poll::Ready(match watched? {
            Watched::Events { events, next } => {
                self.cursor = next;
                self.events = events.into();
                Ok(())
            }
            Watched::Compacted { oldest } => Err(Error::Compacted { oldest }),
            Watched::Refused(why) => Err(Error::Refused(why)),
            Watched::Unavailable => Err(Error::Refused(
                "this node holds no state to watch".to_owned(),
            )),
        })
    }
}

/// The stream ends after its first error.
impl Stream for Watch {
    type Item = Result<KeyEvent>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_stream_ended {
            return Poll::Ready(None);
        }
        let event = ready!(self.poll_event(cx));
        self.has_stream_ended = event.is_err();
        Poll::Ready(Some(event))
    }
}

/// A watch's request for its next changes.
struct Fetch(Pin<Box<dyn Future<Output = Result<Watched>> + Send + Sync>>);

impl fmt::Debug for Fetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetch").finish_non_exhaustive()
    }
}
