//! Moves messages between the buffers of the leader and the standbys.
//!
//! A leader that lacks some publishes a request, which each standby answers. One that hands over offers its own buffer,
//! since it may be about to exit. The cluster key seals the messages, because the broker's access list does not apply to
//! them. `crates/replica/src/consumer/buffer/exchange.rs` has the rules.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use mqtt::{Incoming, Properties, PublishError, Publisher, Qos};
use replica::consumer::{Answers, Contents, Request, Signal, cut_into_pieces};
use tokio::time::Instant;

use super::consume::Consumer;
use super::listener::{BUFFER_LIMIT, REPORTS, State, measure};
use super::progress::Progress;
use crate::brokers::setup::random;
use crate::error::Result;

/// How long a standby may take to begin its answer, beyond this many commit times.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
const ANSWER_COMMITS: u32 = 2;

/// A buffer exceeds its limit by what it has adopted.
const MAX_ANSWER: usize = 2 * BUFFER_LIMIT;

/// A message in an answer.
#[derive(Encode, Decode)]
struct Sent {
    #[n(0)]
    topic: String,
    #[cbor(n(1), with = "raft::codec")]
    payload: Bytes,
    #[n(2)]
    age_ms: u64,
    #[n(3)]
    is_retained: bool,
    #[n(4)]
    subscription_ids: Vec<usize>,
    #[n(5)]
    user_properties: Vec<(String, String)>,
    #[n(6)]
    expiry_seconds: Option<u32>,
    #[n(7)]
    content_type: Option<String>,
    #[n(8)]
    response_topic: Option<String>,
    #[cbor(n(9), with = "minicbor::bytes")]
    correlation_data: Option<Vec<u8>>,
}

impl Sent {
    fn new(message: &Incoming) -> Sent {
        let properties = message.properties.clone();
        Sent {
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            age_ms: message.arrived.elapsed().as_millis() as u64,
            is_retained: message.retained,
            subscription_ids: message.subscription_ids.clone(),
            user_properties: properties.user_properties,
            expiry_seconds: properties.expiry_seconds,
            content_type: properties.content_type,
            response_topic: properties.response_topic,
            correlation_data: properties.correlation_data.map(Vec::from),
        }
    }

    /// `requested_at` stands for the time of the answer, so that no message outlives its expiry.
    fn into_incoming(self, requested_at: Instant) -> Incoming {
        let arrived = requested_at.checked_sub(Duration::from_millis(self.age_ms));
        Incoming {
            topic: self.topic,
            payload: self.payload,
            retained: self.is_retained,
            properties: Properties {
                response_topic: self.response_topic,
                correlation_data: self.correlation_data.map(Bytes::from),
                expiry_seconds: self.expiry_seconds,
                content_type: self.content_type,
                user_properties: self.user_properties,
            },
            packet_id: None,
            duplicate: false,
            has_dup_flag: false,
            subscription_ids: self.subscription_ids,
            arrived: arrived.unwrap_or(requested_at),
        }
    }
}

fn seal_id(request: &Request, sender: u64) -> Vec<u8> {
    [request.fence.to_be_bytes(), sender.to_be_bytes()].concat()
}

/// Copies the buffer at once, and returns the future that sends it. A node with other filters sends no contents.
pub(super) fn answer(
    consumer: &Arc<Consumer>,
    publisher: &Publisher,
    request: Request,
) -> impl Future<Output = Option<()>> + use<> {
    let (consumer, publisher) = (Arc::clone(consumer), publisher.clone());
    let contents = (request.filters == consumer.filters_checksum())
        .then(|| (consumer.listener.state().buffer).contents(&request, Sent::new));
    async move { send(&consumer, &publisher, &request, contents).await }
}

async fn send(
    consumer: &Consumer,
    publisher: &Publisher,
    request: &Request,
    contents: Option<Contents<Sent>>,
) -> Option<()> {
    let sender = u64::from_be_bytes(random().ok()?);
    let mut bytes = minicbor::to_vec(contents).ok()?;
    let keys = consumer.node.shared().keys();
    keys.seal(&seal_id(request, sender), &mut bytes);
    let topic = consumer.topic(REPORTS);
    for piece in cut_into_pieces(&bytes, (request.fence, sender), publisher.max_packet()) {
        let piece = Bytes::from(piece);
        while let Err(error) = publisher.publish(&*topic, piece.clone(), Qos::AtMostOnce, false) {
            matches!(error, PublishError::Full).then_some(())?;
            publisher.room().await;
        }
    }
    Some(())
}

/// Adds the messages of an answer to this node's buffer. Returns false if the cluster key does not open it.
fn adopt(
    consumer: &Consumer,
    (request, requested_at): (&Request, Instant),
    (sender, sealed): (u64, Vec<u8>),
) -> bool {
    let keys = consumer.node.shared().keys();
    let Some(bytes) = keys.open(&seal_id(request, sender), &sealed) else {
        return false;
    };
    if let Ok(Some(contents)) = minicbor::decode::<Option<Contents<Sent>>>(&bytes) {
        (consumer.listener.state().buffer).adopt(request, contents, |it| {
            let message = it.into_incoming(requested_at);
            let (checksum, size) = measure(&message);
            (checksum, size, message)
        });
    }
    true
}

/// Sends the buffer of a leader that has sent its last report, if a standby lacks some of its messages.
pub(super) async fn offer(
    consumer: &Consumer,
    progress: &Progress,
    publisher: &Publisher,
) -> Option<()> {
    let (listener, fence) = (&consumer.listener, u64::from_be_bytes(random().ok()?));
    let filters = consumer.filters_checksum();
    let request = (listener.state().buffer).offer(progress.reporter(), fence, filters)?;
    progress.publish(&Signal::Offer(request)).await.ok()?;
    hears(consumer, fence).await.then_some(())?;
    let contents = listener.state().buffer.contents(&request, Sent::new);
    send(consumer, publisher, &request, Some(contents)).await
}

/// Waits for the listener to hear a fence, and returns whether it has.
async fn hears(consumer: &Consumer, fence: u64) -> bool {
    let listener = &consumer.listener;
    let is_over = |it: &State| it.buffer.has_heard(fence) || !it.is_subscribed;
    listener.wait_for(consumer.echo_deadline(), is_over).await;
    listener.state().buffer.has_heard(fence)
}

/// The buffer that a leader has offered, while its pieces arrive.
pub(super) struct Offered {
    request: Request,
    offered_at: Instant,
    pieces: Answers,
}

impl Offered {
    /// Returns `None` if this node has no use for the offer.
    pub(super) fn accept(consumer: &Consumer, request: Request) -> Option<Offered> {
        let is_useful = request.filters == consumer.filters_checksum()
            && consumer.listener.state().buffer.lacks_messages();
        is_useful.then(|| Offered {
            request,
            offered_at: Instant::now(),
            pieces: Answers::new(request.fence, MAX_ANSWER),
        })
    }

    pub(super) fn on_piece(&mut self, consumer: &Consumer, payload: &[u8]) {
        self.pieces.push(payload);
        if let Some(answer) = self.pieces.pop() {
            adopt(consumer, (&self.request, self.offered_at), answer);
        }
    }
}

/// Ends the collection of answers when it is dropped.
struct Collecting<'a>(&'a Consumer);

impl Drop for Collecting<'_> {
    fn drop(&mut self) {
        self.0.listener.state().answers = None;
    }
}

/// Fills the holes in the leader's buffer as far as the standbys can. Returns false if its listener has had a break.
pub(super) async fn fetch(consumer: &Consumer, progress: &Progress) -> Result<bool> {
    let (listener, requested_at) = (&consumer.listener, Instant::now());
    let fence = u64::from_be_bytes(random()?);
    let _collecting = Collecting(consumer);
    let request = {
        let state = &mut *listener.state();
        state.answers = Some(Answers::new(fence, MAX_ANSWER));
        (state.buffer).request(progress.reporter(), fence, consumer.filters_checksum())
    };
    progress.publish(&Signal::Request(request)).await?;
    if !(hears(consumer, fence).await && listener.state().buffer.is_on_since(fence)) {
        return Ok(false);
    }
    let patience = ANSWER_TIMEOUT + ANSWER_COMMITS * consumer.node.kv().commit_time();
    let mut expected = consumer.count_standbys();
    while expected > 0 && listener.state().buffer.lacks_messages() {
        let Some(answer) = next_answer(consumer, requested_at + patience).await else {
            break;
        };
        expected -= usize::from(adopt(consumer, (&request, requested_at), answer));
    }
    Ok(true)
}

/// Waits for an answer that begins before the deadline, and for as long as its pieces keep coming.
async fn next_answer(consumer: &Consumer, deadline: Instant) -> Option<(u64, Vec<u8>)> {
    let listener = &consumer.listener;
    loop {
        let (pieces, deadline) = {
            let state = &mut *listener.state();
            let answers = state.answers.as_mut().filter(|_| state.is_subscribed)?;
            if let Some(answer) = answers.pop() {
                return Some(answer);
            }
            match answers.is_receiving() {
                true => (answers.pieces(), consumer.echo_deadline()),
                false => (answers.pieces(), deadline),
            }
        };
        let has_news = |it: &State| {
            !it.is_subscribed || it.answers.as_ref().map(Answers::pieces) != Some(pieces)
        };
        listener.wait_for(deadline, has_news).await.then_some(())?;
    }
}
