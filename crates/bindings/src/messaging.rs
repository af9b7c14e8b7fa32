//! Subscriptions and consumers for another language.
//!
//! A task runs the library's `consume`, with a handler that passes each message to the program and waits for its verdict.
//! The program keeps one `Receive` request pending meanwhile, and so learns if the handler was cancelled.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use raft_over_mqtt::__private::{Data, warn};
use raft_over_mqtt::messaging::{Message, MessagingError, Output, Qos, Subscription};
use raft_over_mqtt::{Error, RaftNode};
use serde::Serialize;
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot, watch};

use crate::answer::Answer;
use crate::failure::Failure;
use crate::lock;

/// The most messages of a subscription in one answer.
const BATCH: usize = 64;

/// How many messages this process is handling. A signal waits for them.
pub(crate) static DELIVERIES: AtomicUsize = AtomicUsize::new(0);

/// Counts towards [`DELIVERIES`] until it is dropped.
struct Counted;

impl Counted {
    fn new() -> Counted {
        DELIVERIES.fetch_add(1, Ordering::SeqCst);
        Counted
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        DELIVERIES.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A message from the broker.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs)] // As in `Message`.
pub struct MessageInfo {
    pub topic: String,
    pub payload: Data,
    pub qos: u8,
    pub retained: bool,
    pub redelivered: bool,
}

impl From<Message> for MessageInfo {
    fn from(message: Message) -> MessageInfo {
        MessageInfo {
            topic: message.topic,
            payload: Data(message.payload),
            qos: u8::from(message.qos == Qos::AtLeastOnce),
            retained: message.retained,
            redelivered: message.redelivered,
        }
    }
}

pub(crate) fn checked_qos(qos: Option<u8>) -> Result<Qos, Failure> {
    match qos {
        Some(0) => Ok(Qos::AtMostOnce),
        Some(1) | None => Ok(Qos::AtLeastOnce),
        Some(_) => Err(Failure::option("`qos` must be 0 or 1")),
    }
}

/// Waits for at least one message. The list is empty once the subscription has ended.
pub(crate) async fn next_batch(subscription: &mut Subscription) -> Vec<MessageInfo> {
    let first = subscription.next().await;
    let ready = std::iter::from_fn(|| subscription.next().now_or_never().flatten());
    first
        .into_iter()
        .chain(ready)
        .take(BATCH)
        .map(MessageInfo::from)
        .collect()
}

/// A running consumer, which ends when this is dropped.
pub(crate) struct Consumer {
    node: RaftNode,
    name: String,
    events: AsyncMutex<mpsc::UnboundedReceiver<Result<Answer, Failure>>>,
    current: Arc<Mutex<Option<Delivery>>>,
    stop: watch::Sender<()>,
}

/// The message that the program is handling.
struct Delivery {
    number: u64,
    out: Output,
    verdict: oneshot::Sender<Option<String>>,
}

/// The task's side of a [`Consumer`]. Dropping a clone reports a delivery that has no verdict as cancelled.
#[derive(Clone)]
struct Courier {
    events: mpsc::UnboundedSender<Result<Answer, Failure>>,
    current: Arc<Mutex<Option<Delivery>>>,
}

impl Consumer {
    pub(crate) fn start(node: RaftNode, name: String, filters: Vec<String>) -> Consumer {
        let ((sender, events), (stop, mut stopped)) =
            (mpsc::unbounded_channel(), watch::channel(()));
        let current = Arc::default();
        let courier = Courier {
            events: sender.clone(),
            current: Arc::clone(&current),
        };
        let mut count = 0;
        let handler = move |message, out| {
            count += 1;
            courier.clone().deliver(count, message, out)
        };
        let consumer = Consumer {
            node: node.clone(),
            name: name.clone(),
            events: AsyncMutex::new(events),
            current,
            stop,
        };
        tokio::spawn(async move {
            tokio::select! {
                // A verdict that came just before the stop still counts.
                biased;
                ended = node.consume(&name, filters, handler) => drop(sender.send(ended.map(|()| Answer::Nothing))),
                _ = stopped.changed() => {}
            }
        });
        consumer
    }

    /// Returns the next delivery or cancellation, or nothing once the consumer has ended.
    pub(crate) async fn next(&self) -> Result<Answer, Failure> {
        let mut events = self.events.lock().await;
        loop {
            match events.recv().await {
                // It was cancelled while the program was busy.
                Some(Ok(Answer::Delivery { delivery, .. })) if self.output(delivery).is_err() => {}
                event => return event.unwrap_or(Ok(Answer::Nothing)),
            }
        }
    }

    pub(crate) fn output(&self, delivery: u64) -> Result<Output, Error> {
        let current = lock(&self.current);
        let current = current.as_ref().filter(|it| it.number == delivery);
        Ok(current.ok_or(MessagingError::Interrupted)?.out.clone())
    }

    pub(crate) fn is_active(&self) -> bool {
        lock(&self.current)
            .as_ref()
            .is_some_and(|it| it.out.is_active())
    }

    pub(crate) fn on_handled(&self, delivery: u64, error: Option<String>, cancelled: bool) {
        if let Some(current) = lock(&self.current).take_if(|it| it.number == delivery) {
            let _ = current.verdict.send(error);
        } else if let Some(error) = error.filter(|_| !cancelled) {
            let name = &self.name;
            let line =
                format!("consumer {name}: the handler failed after it was interrupted: {error}");
            warn(&self.node, &line);
        }
    }

    pub(crate) async fn end(&self) {
        self.stop.send_replace(());
        self.stop.closed().await;
    }
}

impl Courier {
    async fn deliver(self, number: u64, message: Message, out: Output) -> Result<(), Failure> {
        let _counted = Counted::new();
        let (verdict, handled) = oneshot::channel();
        let event = Answer::Delivery {
            delivery: number,
            token: out.token().0,
            message: message.into(),
        };
        *lock(&self.current) = Some(Delivery {
            number,
            out,
            verdict,
        });
        let _ = self.events.send(Ok(event));
        match handled.await.map_err(|_| Error::Closed)? {
            // The package raises the program's own error in place of this one.
            Some(error) => Err(Failure::new("UNEXPECTED", error)),
            None => Ok(()),
        }
    }
}

impl Drop for Courier {
    fn drop(&mut self) {
        if let Some(Delivery { number, .. }) = lock(&self.current).take() {
            let _ = self
                .events
                .send(Ok(Answer::Cancelled { cancelled: number }));
        }
    }
}
