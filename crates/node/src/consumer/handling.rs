//! The loop that calls a consumer's handler, and judges each call.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqtt::rt;
use tokio::time::timeout;

use super::call_watch::Excuse;
use super::consume::Consumer;
use super::inbox::Inbox;
use super::window::{Call, Setback};
use super::{Output, only_worker};
use crate::boxed::boxed;
use crate::error::Error;
use crate::messaging::Message;
use crate::messaging::traits::BrokerTraits;
use crate::node::lead::unless_closed;
use crate::node::leadership::Leadership;
use crate::node::worker::Worker;

/// How much of a payload the log shows when its handler fails.
const SHOWN_BYTES: usize = 60;

/// Runs a consumer whenever its node leads. `argument` turns a batch into what the handler takes.
pub(super) async fn run<T, E: From<Error> + Display>(
    consumer: Consumer,
    argument: fn(Vec<Message>) -> T,
    mut handler: impl AsyncFnMut(T, Output) -> Result<(), E>,
) -> Result<(), E> {
    let consumer = Arc::new(consumer);
    let node = &consumer.node;
    let worker = Worker::consuming(node, &consumer.name, &consumer.filters).await;
    let worker = worker.ok_or_else(|| consumer.already_running())?;
    let may_block = !consumer.options.never_blocks && only_worker::is_on_only_worker().await;
    // On a standby too. The test would delay an exact count's failover, and the report of what any failover has lost.
    let (endpoint, topic) = (Arc::clone(&consumer.endpoint), consumer.own_topic.clone());
    rt::spawn(boxed(BrokerTraits::test_ids_ahead(endpoint, topic)));
    let is_overheard = consumer.matches(&consumer.drop_test_topic());
    (consumer.traits().is_overheard).fetch_or(is_overheard, Ordering::Relaxed);
    let _listening = consumer.start_listening();
    let mut inbox = Box::new(Inbox::new(&consumer));
    tokio::select! {
        biased;
        _ = node.leadership() => {}
        () = Box::pin(inbox.recorded.read_ahead(&consumer)) => {}
    }
    while let Some(leadership) = unless_closed(node.leadership().await)?.map(Arc::new) {
        let handling = Box::pin(handle(
            &consumer,
            &mut inbox,
            &leadership,
            argument,
            &mut handler,
        ));
        let handling = only_worker::run(handling, may_block);
        let done = worker
            .attempt(&leadership, || handling, |done| done.is_err())
            .await;
        inbox.finish().await;
        done.transpose()?;
    }
    Ok(())
}

/// Handles messages until the lead is handed over.
async fn handle<T, E: From<Error> + Display>(
    consumer: &Consumer,
    inbox: &mut Inbox<'_>,
    leadership: &Arc<Leadership>,
    argument: fn(Vec<Message>) -> T,
    handler: &mut impl AsyncFnMut(T, Output) -> Result<(), E>,
) -> Result<(), E> {
    while let Some((window, losses)) = inbox.next(leadership).await? {
        let begun = window.begin(consumer, losses).await;
        let Some((call, messages)) = consumer.unless_interrupted(begun, &window.out)?.flatten()
        else {
            continue;
        };
        let mut running = Running {
            consumer,
            count: messages.len(),
            first: messages.first().cloned(),
        };
        let handling = handler(argument(messages), call.out.clone());
        let result = call.watch.within(consumer.options.timeout, handling).await;
        let mut setback = running.judge(result, &call)?;
        if !call.out.is_active() {
            continue;
        }
        if setback.is_none() {
            let completed = window.complete(consumer, losses, &call).await;
            setback = match consumer.unless_interrupted(completed, &call.out) {
                Ok(Some(Some(setback))) => Some(setback),
                completed => running.judge(completed.map(drop), &call)?,
            };
        }
        running.first = None;
        if let Some(setback) = setback {
            let pause = consumer
                .unless_interrupted(window.retry(consumer, &call, setback).await, &call.out)?;
            let _ = timeout(pause.unwrap_or_default(), leadership.stop_requested()).await;
        }
    }
    Ok(())
}

/// Names the messages of a call in the log unless it succeeds.
struct Running<'a> {
    consumer: &'a Consumer,
    count: usize,
    first: Option<Message>,
}

impl Running<'_> {
    /// Logs an error. Returns what follows from it if the consumer goes on, and the error itself if that ends the consumer.
    fn judge<E: Display>(
        &mut self,
        result: Result<(), E>,
        call: &Call,
    ) -> Result<Option<Setback>, E> {
        let excuse = call.watch.take_excuse();
        let Err(error) = result else { return Ok(None) };
        let cause = format!("{error:#}");
        match excuse {
            Some(Excuse::TooLarge) if call.count > 1 => {
                self.consumer.info_rarely("split", || {
                    format!(
                        "a batch of {} exceeds a limit, so it is split: {cause}",
                        call.count
                    )
                });
                return Ok(excuse.map(Setback::Excused));
            }
            Some(Excuse::NotNow(_)) => return Ok(excuse.map(Setback::Excused)),
            _ if !call.out.is_active() => self.consumer.warn(&format!(
                "the handler failed after it was interrupted: {cause}"
            )),
            _ if self.consumer.options.dead_letter.is_some() => self.report(&cause),
            _ => {
                self.report(&format!("{cause}. The next leader gets it again; to skip such a message, let the handler succeed or set a dead-letter topic"));
                return Err(error);
            }
        }
        Ok(Some(Setback::Failed(cause)))
    }

    fn report(&mut self, error: &dyn Display) {
        let Some(Message { topic, payload, .. }) = self.first.take() else {
            return;
        };
        let start = String::from_utf8_lossy(&payload[..payload.len().min(SHOWN_BYTES)]);
        let batch = match self.count {
            1 => String::new(),
            count => format!("a batch of {count} that begins with "),
        };
        let unit = if payload.len() == 1 { "byte" } else { "bytes" };
        self.consumer.warn(&format!("the handler failed on {batch}the message on {topic:?} ({} {unit}, starting with {start:?}): {error}", payload.len()));
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report(&"it panicked");
        } else if let Some(Message { topic, .. }) = &self.first {
            self.consumer.warn(&format!(
                "the handler was interrupted, so the message on {topic:?} will be delivered again"
            ));
        }
    }
}
