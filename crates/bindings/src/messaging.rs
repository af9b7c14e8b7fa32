//! Subscriptions and consumers for another language.
//!
//! A task runs the library's `consume`, with a handler that passes each message to the program and waits for its verdict.
//! The program keeps one `Receive` request pending meanwhile, and so learns if the handler was cancelled.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use raft_over_mqtt::__private::{
    FINISH_TIMEOUT, Running, fail_consumer, leadership_of, never_blocks, pause_timeout, warn,
};
use raft_over_mqtt::messaging::{Message, MessagingError, Output, Subscription};
use raft_over_mqtt::{Error, Leadership, RaftNode};
use tokio::sync::{Mutex as AsyncMutex, Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::answer::Answer;
use crate::failure::Failure;
use crate::lock;
use crate::message::{ConsumerOptions, MessageInfo};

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
    /// Whether the program has taken a delivery, and has not reported on it.
    is_busy: watch::Sender<bool>,
    /// Makes a hand-over wait for the handler.
    running: Mutex<Option<Running>>,
    /// The leadership of the latest delivery.
    leadership: Mutex<Weak<Leadership>>,
}

/// The message that the program is handling.
struct Delivery {
    number: u64,
    out: Output,
    verdict: oneshot::Sender<Result<(), Failure>>,
    /// Keeps the timeout from running until the program has taken the delivery.
    pause: Option<Box<dyn Send>>,
}

/// The task's side of a [`Consumer`]. Dropping a clone reports a delivery that has no verdict as cancelled.
#[derive(Clone)]
struct Courier {
    events: mpsc::UnboundedSender<Result<Answer, Failure>>,
    current: Arc<Mutex<Option<Delivery>>>,
    timeout: Option<Duration>,
    is_busy: watch::Receiver<bool>,
    /// Ends the consumer if a handler ignores its timeout.
    gives_up: Arc<Notify>,
}

impl Consumer {
    pub(crate) fn start(
        node: RaftNode,
        name: String,
        filters: Vec<String>,
        options: ConsumerOptions,
    ) -> Result<Consumer, Failure> {
        let (timeout, options) = (
            options.timeout.map(|it| it.0),
            never_blocks(options.for_library()?),
        );
        let (is_busy, gives_up) = (watch::Sender::new(false), Arc::new(Notify::new()));
        let ((sender, events), (stop, mut stopped)) =
            (mpsc::unbounded_channel(), watch::channel(()));
        let current = Arc::default();
        let courier = Courier {
            events: sender.clone(),
            current: Arc::clone(&current),
            timeout,
            is_busy: is_busy.subscribe(),
            gives_up: Arc::clone(&gives_up),
        };
        let mut count = 0;
        let handler = move |messages, out| {
            count += 1;
            courier.clone().deliver(count, messages, out)
        };
        let consumer = Consumer {
            node: node.clone(),
            name: name.clone(),
            events: AsyncMutex::new(events),
            current,
            stop,
            is_busy,
            running: Mutex::default(),
            leadership: Mutex::default(),
        };
        tokio::spawn(async move {
            tokio::select! {
                // A verdict that came just before the stop still counts.
                biased;
                ended = node.consume_batches(&name, filters, options, handler) => drop(sender.send(ended.map(|()| Answer::Nothing))),
                _ = stopped.changed() => {}
                () = gives_up.notified() => fail_consumer(&node, &name),
            }
        });
        Ok(consumer)
    }

    /// Returns the next delivery or cancellation, or nothing once the consumer has ended.
    pub(crate) async fn next(&self) -> Result<Answer, Failure> {
        let mut events = self.events.lock().await;
        loop {
            match events.recv().await {
                // It was cancelled while the program was busy.
                Some(Ok(Answer::Delivery { delivery, .. })) if !self.begin(delivery) => {}
                Some(Ok(delivery @ Answer::Delivery { .. })) => {
                    self.is_busy.send_replace(true);
                    return Ok(delivery);
                }
                event => return event.unwrap_or(Ok(Answer::Nothing)),
            }
        }
    }

    /// Starts the timeout of a delivery. Returns false if that has been cancelled.
    fn begin(&self, delivery: u64) -> bool {
        let mut current = lock(&self.current);
        let current = current.as_mut().filter(|it| it.number == delivery);
        let Some(current) = current else {
            return false;
        };
        current.pause = None;
        let leadership = leadership_of(&current.out);
        *lock(&self.running) = leadership.as_deref().map(Leadership::running);
        *lock(&self.leadership) = leadership.as_ref().map_or_default(Arc::downgrade);
        true
    }

    pub(crate) fn leadership(&self) -> Option<Arc<Leadership>> {
        lock(&self.leadership).upgrade()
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

    pub(crate) fn on_handled(
        &self,
        delivery: u64,
        error: Option<String>,
        cancelled: bool,
        not_now: bool,
    ) {
        self.is_busy.send_replace(false);
        *lock(&self.running) = None;
        if let Some(current) = lock(&self.current).take_if(|it| it.number == delivery) {
            let _ = current.verdict.send(match error {
                Some(cause) if not_now => Err(current.out.not_now(cause).into()),
                // The package raises the program's own error in place of this one.
                Some(error) => Err(Failure::new("UNEXPECTED", error)),
                None => Ok(()),
            });
        } else if let Some(error) = error.filter(|_| !cancelled) {
            let name = &self.name;
            let line =
                format!("consumer {name}: the handler failed after it was interrupted: {error}");
            warn(&self.node, &line);
        }
    }

    /// Ends the consumer once the last handler's result is committed. Its node must be shutting down.
    ///
    /// That is so when the task ends, or makes another delivery, which the exiting program no longer takes.
    pub(crate) async fn finish(&self) {
        *lock(&self.running) = None;
        let mut events = self.events.lock().await;
        while lock(&self.current).is_none() && events.recv().await.is_some() {}
        self.end().await;
    }

    pub(crate) async fn end(&self) {
        self.stop.send_replace(());
        self.stop.closed().await;
    }
}

impl Courier {
    async fn deliver(
        mut self,
        number: u64,
        messages: Vec<Message>,
        out: Output,
    ) -> Result<(), Failure> {
        let _counted = Counted::new();
        let pause = Box::new(pause_timeout(&out));
        // A handler that blocks cannot be cancelled. Later messages must not use up their attempts unseen meanwhile.
        if let Some(limit) = self.timeout
            && timeout(FINISH_TIMEOUT, self.is_busy.wait_for(|it| !it))
                .await
                .is_err()
        {
            let timed_out = Error::from(MessagingError::HandlerTimedOut(limit));
            let _ = self.events.send(Err(timed_out.into()));
            self.gives_up.notify_one();
            return std::future::pending().await;
        }
        let (verdict, handled) = oneshot::channel();
        let event = Answer::Delivery {
            delivery: number,
            token: out.token().0,
            messages: messages.into_iter().map(MessageInfo::from).collect(),
        };
        *lock(&self.current) = Some(Delivery {
            number,
            out,
            verdict,
            pause: Some(pause),
        });
        let _ = self.events.send(Ok(event));
        handled.await.map_err(|_| Error::Closed)?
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
