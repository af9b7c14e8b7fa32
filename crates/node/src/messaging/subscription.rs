//! A stream of messages, and its bounded buffer.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use mqtt::Qos;
use mqtt::ordered::{Call, Kind};
use tokio::sync::mpsc;

use super::connection::Connection;
use super::time_slice::TimeSlice;
use super::{BUFFER_BYTES, Message};
use crate::error::Result;
use crate::mutex::lock;

/// The messages that match one filter, from [`Messaging::subscribe`](super::Messaging::subscribe).
///
/// Call [`next`](Self::next), or use it as a [`Stream`]. Dropping it unsubscribes.
///
/// It misses what is published while the connection is down, and drops new messages while 32 MiB are unread. Both
/// cause a warning. If no message may be lost, use [`RaftNode::consume`](crate::RaftNode::consume).
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription {
    filter: String,
    messages: mpsc::UnboundedReceiver<Message>,
    load: Arc<Load>,
    connection: Arc<Connection>,
    slice: TimeSlice,
}

/// The sending end of a subscription.
pub(super) struct Route {
    messages: mpsc::UnboundedSender<Message>,
    load: Arc<Load>,
}

#[derive(Default)]
struct Load {
    bytes: AtomicUsize,
    dropped: AtomicU64,
}

impl Route {
    /// Queues a message, or drops it and returns how many were dropped so far. Waiting for room instead would also hold
    /// up the acknowledgement that the reader may be waiting for.
    pub(super) fn push(&self, message: Message) -> std::result::Result<(), u64> {
        if self.load.bytes.load(Relaxed) >= BUFFER_BYTES {
            return Err(self.load.dropped.fetch_add(1, Relaxed) + 1);
        }
        self.load.bytes.fetch_add(size(&message), Relaxed);
        let _ = self.messages.send(message);
        Ok(())
    }
}

fn size(message: &Message) -> usize {
    size_of::<Message>() + message.topic.len() + message.payload.len()
}

impl Subscription {
    /// Waits for the next message, or returns `None` once the client is closed. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        poll_fn(|cx| self.slice.poll_proceed(cx)).await;
        poll_fn(|cx| self.poll_message(cx)).await
    }

    /// Takes the next message without yielding to other tasks.
    pub(crate) fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Message>> {
        let message = ready!(self.messages.poll_recv(cx));
        self.load
            .bytes
            .fetch_sub(message.as_ref().map_or(0, size), Relaxed);
        Poll::Ready(message)
    }

    /// Returns how many messages were dropped because too many were unread.
    pub fn dropped(&self) -> u64 {
        self.load.dropped.load(Relaxed)
    }

    pub(super) fn new(connection: Arc<Connection>, filter: &str) -> Subscription {
        let ((sender, messages), load) = (mpsc::unbounded_channel(), Arc::default());
        let route = Route {
            messages: sender,
            load: Arc::clone(&load),
        };
        lock(&connection.routes).insert(filter.to_owned(), route);
        Subscription {
            filter: filter.to_owned(),
            messages,
            load,
            connection,
            slice: TimeSlice::new(),
        }
    }

    pub(super) async fn request(&self, qos: Qos) -> Result<()> {
        self.call(Kind::Subscribe, qos).await
    }

    fn call(&self, kind: Kind, qos: Qos) -> impl Future<Output = Result<()>> {
        self.connection.call(
            Call {
                kind,
                topic: self.filter.clone(),
                payload: Bytes::new(),
                qos,
                retain: false,
                properties: mqtt::Properties::default(),
            },
            None,
        )
    }
}

impl Stream for Subscription {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Message>> {
        ready!(self.slice.poll_proceed(cx));
        self.poll_message(cx)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Queued before the route is free, so that it cannot undo a new subscription to the same filter.
        drop(self.call(Kind::Unsubscribe, Qos::AtMostOnce));
        lock(&self.connection.routes).remove(&self.filter);
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("filter", &self.filter)
            .finish_non_exhaustive()
    }
}
