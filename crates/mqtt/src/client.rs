//! Session after session: connect, carry messages, wait, connect again.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::select;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::addresses::Avoided;
use crate::answer::Answer;
use crate::codec::{Properties, Publish};
use crate::contest::Contest;
use crate::limit::PacketLimit;
use crate::link::{
    Event, Link, MQTT_MAX_STRING, Outgoing, Receipt, SessionEpoch, SessionSetup, Stop, is_topic,
    is_topic_filter,
};
use crate::negotiation::{Negotiation, Objection};
use crate::options::{Options, OptionsError, Qos};
use crate::persistent::PendingAck;
use crate::queue::{Queue, Refused};
use crate::reason::DisconnectReason;
use crate::repeats::IsCurrent;
use crate::rt;
use crate::secrets::{Keeper, Secrets};
use crate::session::{Attempt, BrokerConnection, Ended, OpenError};

/// How long [`Publisher::disconnect`] may take to flush what is queued and say goodbye.
pub const DISCONNECT_DEADLINE: Duration = Duration::from_secs(1);

/// What a packet needs beside topic and payload: type, length, topic length, id, properties.
pub const PACKET_OVERHEAD: usize = 16;

/// Why a message was not published.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The outbound queue is at one of its bounds: the broker is slower than we are.
    #[error("the outbound queue is full")]
    Full,
    /// There is no session. What is published now would be stale in the next one.
    #[error("not connected to the broker")]
    Disconnected,
    /// The packet exceeds what we or the broker accept.
    #[error("a packet of {size} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The packet's size, or a little more.
        size: usize,
        /// The lower of [`Options::max_packet`] and the broker's own limit.
        max: usize,
    },
    /// Empty, with a wildcard or NUL, or longer than 65,535 bytes.
    #[error("invalid topic {topic:?}: a topic is not empty and holds no `+`, `#` or NUL")]
    InvalidTopic {
        /// The topic.
        topic: Arc<str>,
    },
    /// The broker did not take it (MQTT 5 only).
    #[error("the broker refuses the message: {detail}")]
    Refused {
        /// The broker's reason code, in words.
        detail: String,
    },
    /// The session ended before the broker answered, or no answer came for 30 s: it may have the message.
    #[error("the broker did not acknowledge the message")]
    Unanswered,
}

type Setup = Box<dyn FnMut(SessionEpoch) -> SessionSetup + Send>;

/// Starts sessions with the broker and keeps one up until [`Publisher::disconnect`] or until
/// [`Events`] is dropped.
///
/// `setup` is called at each CONNECT. Returns at once; the first event tells how the first attempt
/// went.
///
/// # Errors
///
/// If the options contradict themselves, a TLS file is unusable, or there is no tokio runtime.
/// Nothing has been sent then.
pub fn connect(
    options: Options,
    setup: impl FnMut(SessionEpoch) -> SessionSetup + Send + 'static,
) -> Result<(Publisher, Events), OptionsError> {
    start(options, Box::new(setup))
}

/// Takes no type of its caller's, so that the sessions are compiled with this crate and as it asks for.
fn start(options: Options, setup: Setup) -> Result<(Publisher, Events), OptionsError> {
    options.validate()?;
    let secrets = Secrets::read(&options)?;
    let runtime = Handle::try_current().map_err(|_| OptionsError::NoRuntime)?;
    let link = Arc::new(Link::new(&options));
    let runner = Runner {
        link: Arc::clone(&link),
        backoff: Backoff::new(options.backoff_min, options.backoff_max),
        negotiation: Negotiation::new(options.version),
        contest: Contest::default(),
        limit: PacketLimit::new(options.max_packet),
        stop: link.stop.subscribe(),
        options,
        secrets: Keeper::new(secrets),
        avoided: Avoided::default(),
        setup,
        last_epoch: SessionEpoch(0),
        subscribes_at_qos_0: false,
        has_had_session: false,
    };
    // Boxed, so that the crates above can share this type of task.
    let running: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(runner.run());
    rt::spawn_on(&runtime, running);
    let publisher = Publisher {
        link: Arc::clone(&link),
        in_background: false,
        after_answers: false,
        repeat: None,
        condition: None,
    };
    Ok((publisher, Events { link }))
}

/// Sends messages in the current session. Cheap to clone.
#[derive(Clone)]
pub struct Publisher {
    link: Arc<Link>,
    in_background: bool,
    after_answers: bool,
    repeat: Option<IsCurrent>,
    condition: Option<IsCurrent>,
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publisher")
            .field("epoch", &self.epoch())
            .finish_non_exhaustive()
    }
}

impl Publisher {
    /// A handle whose messages leave while no others wait, and no faster than the broker reads them: for what
    /// must not hold up the rest of the session. They have a queue of their own.
    #[must_use]
    pub fn in_background(&self) -> Publisher {
        Publisher {
            in_background: true,
            ..self.clone()
        }
    }

    /// A handle whose QoS 1 messages leave only when the broker has answered all before them. If it then hangs up
    /// without an answer, no earlier message is the cause.
    #[must_use]
    pub fn after_answers(&self) -> Publisher {
        Publisher {
            after_answers: true,
            ..self.clone()
        }
    }

    /// A handle whose retained QoS 1 messages are sent again, after growing pauses, while the broker refuses them or does
    /// not answer. That ends with the session, with a newer retained message of any handle on the topic, and with a
    /// refusal of the message itself, such as "packet too large". A [`Delivery`] tells of the first try.
    ///
    /// `is_current` is asked right before each copy, which is left out unless it says yes. Where other clients publish on
    /// the topic too, it has to rule out that one of them has published since.
    #[must_use]
    pub fn repeating_while(
        &self,
        is_current: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Publisher {
        Publisher {
            repeat: Some(Arc::new(is_current)),
            ..self.clone()
        }
    }

    /// Returns a handle whose messages are dropped unless `condition` holds just before they are written.
    pub(crate) fn only_if(&self, condition: Option<IsCurrent>) -> Publisher {
        Publisher {
            condition,
            ..self.clone()
        }
    }

    /// Subscribes beside [`SessionSetup::subscriptions`], in this session and those to come. Each filter
    /// is answered by [`Event::Subscribed`] or [`Event::SubscribeRefused`], in each session, and a
    /// refusal does not end it. Subscribing again lets the broker send again what it retains.
    ///
    /// Some brokers hang up instead of refusing: a filter without an answer when its session ends is
    /// forgotten.
    ///
    /// # Errors
    ///
    /// [`PublishError::InvalidTopic`] for what is no topic filter, [`PublishError::Full`] beyond
    /// [`crate::MAX_SUBSCRIPTIONS`] filters; nothing is subscribed then.
    pub fn subscribe(
        &self,
        filters: impl IntoIterator<Item = (String, Qos)>,
    ) -> Result<(), PublishError> {
        let filters: Vec<(String, Qos)> = filters.into_iter().collect();
        if let Some((filter, _)) = filters.iter().find(|(filter, _)| !is_topic_filter(filter)) {
            let topic = filter.as_str().into();
            return Err(PublishError::InvalidTopic { topic });
        }
        let encoding = &self.link.encoding;
        let encode = |(filter, qos): (String, Qos)| (encoding.encode(&filter).into_owned(), qos);
        let added = self
            .link
            .wanted
            .add(filters.into_iter().map(encode).collect());
        added.ok_or(PublishError::Full)
    }

    /// Subscribes a persistent session to valid filters in one packet, with a subscription identifier from 1 to 2²⁸ − 1.
    /// Such packets keep their order, and precede those of later calls of [`Publisher::subscribe`].
    ///
    /// Call it only if the broker [has identifiers](Publisher::has_subscription_ids).
    pub fn subscribe_identified(&self, filters: Vec<(String, Qos)>, id: usize) {
        self.link.wanted.add_identified(filters, id);
    }

    /// Whether the broker of the latest session offers subscription identifiers, which need MQTT 5.
    pub fn has_subscription_ids(&self) -> bool {
        self.link.has_subscription_ids.load(Ordering::Relaxed)
    }

    /// Ends subscriptions of [`Publisher::subscribe`]; messages that are on their way still come.
    pub fn unsubscribe<'a>(&self, filters: impl IntoIterator<Item = &'a str>) {
        let encode = |filter| self.link.encoding.encode(filter);
        let filters: Vec<_> = filters.into_iter().map(encode).collect();
        self.link
            .wanted
            .remove(filters.iter().map(|filter| &**filter));
    }

    /// Ends subscriptions that a persistent session has from earlier connections. Call it after [`Event::Subscribed`].
    pub fn unsubscribe_inherited(&self, filters: Vec<String>) {
        self.link.wanted.remove_inherited(filters);
    }

    /// Acknowledges a message of a persistent session, once the broker has accepted all that was published before this
    /// call. If it refuses any of that, the connection ends instead.
    pub fn acknowledge(&self, packet_id: u16) {
        self.push_ack(Some(packet_id));
    }

    /// Waits until the broker has accepted all that was published in this persistent session, and all PUBACKs are on
    /// their way. Returns false if the connection ends first.
    pub async fn settled(&self) -> bool {
        self.push_ack(None);
        let mut done = self.link.done.subscribe();
        while !self.link.acks.is_empty() {
            select! {
                () = self.link.acks.popped() => {}
                _ = done.wait_for(|done| *done) => return false,
            }
        }
        self.link.acks.wake_next();
        true
    }

    /// Like [`Publisher::flushed`], but returns false if this client ends first.
    pub async fn flushed_unless_ended(&self) -> bool {
        let mut done = self.link.done.subscribe();
        select! {
            () = self.flushed() => self.epoch().is_some(),
            _ = done.wait_for(|done| *done) => false,
        }
    }

    /// Whether the latest session uses MQTT 5.
    pub fn is_v5(&self) -> bool {
        self.link.is_v5.load(Ordering::Relaxed)
    }

    fn push_ack(&self, packet_id: Option<u16>) {
        let after = self.link.outbound.total();
        self.link.acks.push_over(PendingAck { packet_id, after });
    }

    /// How many calls of [`Publisher::acknowledge`] have led to a PUBACK.
    pub fn sent_acks(&self) -> u64 {
        self.link.sent_acks.load(Ordering::Relaxed)
    }

    /// Whether the broker's latest PUBACK said that nobody subscribes to its message. Only MQTT 5 can say so.
    pub fn was_unheard(&self) -> bool {
        self.link.was_unheard.load(Ordering::Relaxed)
    }

    /// Whether the broker still had the persistent session when this client connected.
    pub fn is_resumed(&self) -> bool {
        self.link.is_resumed.load(Ordering::Relaxed)
    }

    /// Whether the broker has sent nothing for several seconds after a ping, although the connection is not given up yet.
    pub fn is_broker_silent(&self) -> bool {
        self.link.is_silent.load(Ordering::Relaxed)
    }

    /// Waits until it is worth retrying after [`PublishError::Full`]. Only one task may wait at a time.
    pub async fn room(&self) {
        self.queue().popped().await;
    }

    /// Queues a message for the current session; never waits.
    ///
    /// The message is lost without notice if the session ends before it is sent: it does not go
    /// out in a later one.
    ///
    /// # Errors
    ///
    /// [`PublishError`], and the message is not sent.
    pub fn publish(
        &self,
        topic: impl Into<Arc<str>>,
        payload: Bytes,
        qos: Qos,
        retain: bool,
    ) -> Result<(), PublishError> {
        self.publish_with(topic, payload, qos, retain, Properties::default())
    }

    /// As [`Publisher::publish`], with properties; in a session of MQTT 3.1.1 without them.
    ///
    /// # Errors
    /// As [`Publisher::publish`], also for a response topic that is no topic.
    pub fn publish_with(
        &self,
        topic: impl Into<Arc<str>>,
        payload: Bytes,
        qos: Qos,
        retain: bool,
        properties: Properties,
    ) -> Result<(), PublishError> {
        self.send(topic.into(), payload, qos, retain, properties, None)
    }

    /// Queues a QoS 1 message for the current session; what this returns waits for the broker's answer.
    ///
    /// # Errors
    /// As [`Publisher::publish`]. Then [`PublishError::Refused`] if the broker did not take it, and
    /// [`PublishError::Unanswered`] if the session ended before the broker answered, or it did not for 30 s: it may have the
    /// message.
    pub fn publish_acknowledged(
        &self,
        topic: impl Into<Arc<str>>,
        payload: Bytes,
        retain: bool,
    ) -> Result<Delivery, PublishError> {
        self.publish_acknowledged_with(topic, payload, retain, Properties::default())
    }

    /// As [`Publisher::publish_acknowledged`], with properties; in a session of MQTT 3.1.1 without them.
    ///
    /// # Errors
    /// As [`Publisher::publish_acknowledged`].
    pub fn publish_acknowledged_with(
        &self,
        topic: impl Into<Arc<str>>,
        payload: Bytes,
        retain: bool,
        properties: Properties,
    ) -> Result<Delivery, PublishError> {
        let (receipt, answer) = oneshot::channel();
        let (topic, qos) = (topic.into(), Qos::AtLeastOnce);
        self.send(topic, payload, qos, retain, properties, Some(receipt))?;
        Ok(Delivery {
            answer,
            refusal: None,
        })
    }

    fn send(
        &self,
        topic: Arc<str>,
        payload: Bytes,
        qos: Qos,
        retain: bool,
        mut properties: Properties,
        receipt: Option<Receipt>,
    ) -> Result<(), PublishError> {
        let encoding = &self.link.encoding;
        let topic = encoding.encode_shared(topic);
        if let Some(response) = &mut properties.response_topic {
            *response = encoding.encode(response).into_owned();
        }
        let epoch = self.epoch().ok_or(PublishError::Disconnected)?;
        if !is_topic(&topic) {
            return Err(PublishError::InvalidTopic { topic });
        }
        if let Some(response) = properties.response_topic.as_ref().filter(|t| !is_topic(t)) {
            let topic = response.as_str().into();
            return Err(PublishError::InvalidTopic { topic });
        }
        let correlation = properties.correlation_data.as_ref().map_or(0, Bytes::len);
        let longest = properties
            .texts()
            .map(str::len)
            .fold(correlation, usize::max);
        if longest > MQTT_MAX_STRING {
            return Err(PublishError::TooLarge {
                size: longest,
                max: MQTT_MAX_STRING,
            });
        }
        let size = topic.len() + payload.len() + properties.size() + PACKET_OVERHEAD;
        let max = self.max_packet();
        if size > max {
            return Err(PublishError::TooLarge { size, max });
        }
        let publish = Publish {
            topic,
            payload,
            qos,
            retain,
            properties,
        };
        let outgoing = Outgoing {
            epoch,
            publish,
            receipt,
            after_answers: self.after_answers,
            repeat: self.repeat.as_ref().filter(|_| retain).cloned(),
            condition: self.condition.clone(),
        };
        match self.queue().try_push(outgoing) {
            Ok(()) => Ok(()),
            Err(Refused::Full(_)) => Err(PublishError::Full),
            Err(Refused::Closed) => Err(PublishError::Disconnected),
        }
    }

    /// The largest packet that is sent, in bytes: the least of [`Options::max_packet`], what the broker
    /// announced and what it has shown to take. A publish without properties takes its topic, its payload
    /// and at most [`PACKET_OVERHEAD`].
    pub fn max_packet(&self) -> usize {
        self.link.max_outgoing.load(Ordering::Relaxed)
    }

    /// How long the broker last took to answer a PINGREQ or a QoS 1 message, in any session.
    pub fn round_trip(&self) -> Option<Duration> {
        self.link.round_trip()
    }

    /// Adapts the session to a busy broker. A patient session waits longer for a broker that is silent. A pause after
    /// each short read trades latency for fewer wake-ups.
    pub fn expect_load(&self, is_patient: bool, read_pause: Duration) {
        self.link.is_patient.store(is_patient, Ordering::Relaxed);
        self.link
            .read_pause_ms
            .store(read_pause.as_millis() as u64, Ordering::Relaxed);
    }

    /// Whether the broker of the latest session has an address of this machine.
    pub fn is_broker_local(&self) -> bool {
        self.link.is_local.load(Ordering::Relaxed)
    }

    /// Returns the addresses that the name of the broker, or of its proxy, led to for the latest session.
    pub fn broker_addresses(&self) -> Vec<std::net::SocketAddr> {
        self.link.addresses.borrow().clone()
    }

    /// How many messages wait to be sent.
    pub fn queued(&self) -> usize {
        self.link.outbound.len() + self.link.background.len()
    }

    /// Whether the queue of this handle is empty, and the broker has answered every change of the subscriptions.
    /// Whatever is asked for next then reaches the broker after all of that.
    pub fn is_flushed(&self) -> bool {
        self.queue().is_empty() && self.link.wanted.is_settled()
    }

    /// Waits for [`Publisher::is_flushed`]. Safe to cancel.
    pub async fn flushed(&self) {
        while !self.is_flushed() {
            select! {
                () = self.queue().popped() => {}
                () = self.link.wanted.settled() => {}
            }
        }
        self.queue().wake_next();
    }

    /// How many messages wait in the queue of this handle, in the background or not, and what they take of it in
    /// bytes.
    pub fn backlog(&self) -> (usize, usize) {
        self.queue().load()
    }

    fn queue(&self) -> &Queue<Outgoing> {
        match self.in_background {
            true => &self.link.background,
            false => &self.link.outbound,
        }
    }

    /// The current session, if one is up.
    pub fn epoch(&self) -> Option<SessionEpoch> {
        match self.link.epoch.load(Ordering::Acquire) {
            0 => None,
            epoch => Some(SessionEpoch(epoch)),
        }
    }

    /// From now on `.`, `*` or a space goes percent-encoded in topics, and comes back as it was: for
    /// brokers that do not carry it. False if it is encoded already, or is another character.
    pub fn encode_in_topics(&self, character: char) -> bool {
        self.link.encoding.add(character)
    }

    /// Whether [`Publisher::encode_in_topics`] or a test has this character encoded.
    pub fn encodes_in_topics(&self, character: char) -> bool {
        self.link.encoding.encodes(character)
    }

    /// Ends the session with a DISCONNECT, so that the broker sends no will, once everything queued
    /// has been sent and acknowledged; at the latest after [`DISCONNECT_DEADLINE`]. No session
    /// follows.
    pub async fn disconnect(&self) {
        self.disconnect_within(DISCONNECT_DEADLINE).await;
    }

    /// Like [`Publisher::disconnect`], with another time limit.
    pub async fn disconnect_within(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        self.link.close_outbound();
        self.link.stop.send_if_modified(|stop| {
            let running = matches!(stop, Stop::Run);
            if running {
                *stop = Stop::Disconnect { deadline };
            }
            running
        });
        let mut done = self.link.done.subscribe();
        let _ = timeout_at(deadline + DISCONNECT_DEADLINE, done.wait_for(|done| *done)).await;
    }
}

/// A message on its way to the broker, see [`Publisher::publish_acknowledged`].
#[derive(Debug)]
pub struct Delivery {
    answer: oneshot::Receiver<Option<Answer>>,
    refusal: Option<Answer>,
}

impl Delivery {
    /// Waits for the broker's answer.
    ///
    /// # Errors
    /// See [`Publisher::publish_acknowledged`].
    pub async fn done(mut self) -> Result<(), PublishError> {
        self.wait().await
    }

    /// The same, for a caller that then asks for [`Delivery::refusal`].
    ///
    /// # Errors
    /// See [`Publisher::publish_acknowledged`]. The answer is told once; afterwards there is none.
    pub async fn wait(&mut self) -> Result<(), PublishError> {
        if self.answer.is_terminated() {
            return Err(PublishError::Unanswered);
        }
        let answer = (&mut self.answer).await;
        self.refusal = answer.map_err(|_| PublishError::Unanswered)?;
        outcome(self.refusal.clone())
    }

    /// The same if it is known by now; to be asked until then.
    pub fn answer(&mut self) -> Option<Result<(), PublishError>> {
        match self.answer.try_recv() {
            Ok(answer) => {
                self.refusal.clone_from(&answer);
                Some(outcome(answer))
            }
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(PublishError::Unanswered)),
        }
    }

    /// The broker's reason code, once an answer was told that is no success.
    pub fn refusal(&self) -> Option<&Answer> {
        self.refusal.as_ref()
    }
}

fn outcome(answer: Option<Answer>) -> Result<(), PublishError> {
    match answer {
        Some(answer) if !answer.is_mishap() => Err(PublishError::Refused {
            detail: answer.to_string(),
        }),
        _ => Ok(()),
    }
}

/// The events of the sessions. Dropping it abandons the session without a DISCONNECT, so the
/// broker sends the will.
pub struct Events {
    link: Arc<Link>,
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl Events {
    /// Whether a message is waiting.
    pub fn has_message(&self) -> bool {
        self.link
            .inbound
            .any(|it| matches!(it, Event::Message(_) | Event::Oversized { .. }))
    }

    /// The next event; `None` after [`Publisher::disconnect`], once the earlier ones are taken.
    /// Safe to cancel.
    pub async fn next(&mut self) -> Option<Event> {
        let event = self.link.inbound.pop().await?;
        Some(self.link.decode(event))
    }

    /// The next event if it is there already.
    pub fn try_next(&mut self) -> Option<Event> {
        let event = self.link.inbound.try_pop()?;
        Some(self.link.decode(event))
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.link.inbound.close();
        self.link.stop.send_if_modified(|stop| {
            let running = matches!(stop, Stop::Run);
            if running {
                *stop = Stop::Abandon;
            }
            running
        });
    }
}

/// The task: one session after another.
struct Runner {
    link: Arc<Link>,
    options: Options,
    secrets: Keeper,
    avoided: Avoided,
    setup: Setup,
    stop: watch::Receiver<Stop>,
    backoff: Backoff,
    negotiation: Negotiation,
    contest: Contest,
    limit: PacketLimit,
    last_epoch: SessionEpoch,
    /// Subscribing has failed since the last session. QoS 1 can need more of a broker than QoS 0: NATS creates a
    /// replicated consumer for it, which fails while one of its servers is silent.
    subscribes_at_qos_0: bool,
    has_had_session: bool,
}

impl Runner {
    async fn run(mut self) {
        while self.wait_for_consumer().await {
            let Some(opened) = self.open().await else {
                break;
            };
            let (epoch, reason) = match opened {
                Ok(session) if !self.negotiation.accepted(session.announces_retain()) => {
                    self.leave(session).await;
                    continue;
                }
                Ok(session) => match self.drive(session).await {
                    Ended::Stopped => break,
                    Ended::Lost(reason) => (Some(self.last_epoch), reason),
                },
                Err((mut error, retained_will)) => {
                    // A broker that speaks only MQTT 5 may have been stalled or restarting when it was asked for that.
                    if let DisconnectReason::UnsupportedVersion { version } = error.reason
                        && self.negotiation.guesses_version()
                    {
                        let detail =
                            format!("it does not speak MQTT {version}, so MQTT 5 is tried again");
                        error.reason = DisconnectReason::Unavailable { detail };
                    }
                    if error.objection == Objection::Silent && self.must_keep_v5() {
                        error.objection = Objection::None;
                    }
                    if self.negotiation.failed(error.objection, retained_will)
                        || self.try_without_no_local(&error)
                    {
                        continue;
                    }
                    if let DisconnectReason::Unreachable { .. } = error.reason {
                        self.limit.on_unreachable(Instant::now());
                    }
                    self.subscribes_at_qos_0 |= error.reason.is_failed_subscribe();
                    (None, self.contest.on_failed(error.reason))
                }
            };
            let retry_in = match epoch {
                // The broker let this session in, whatever ended it.
                Some(_) => self.backoff.pause(false),
                None => self.backoff.next(&reason),
            };
            self.link.inbound.push_over(Event::Disconnected {
                epoch,
                reason,
                retry_in,
            });
            let was_only_connection = epoch.is_some() && self.options.persistence.is_some();
            if was_only_connection || !self.pause(retry_in).await {
                break;
            }
        }
    }

    /// Whether silence is no reason to try MQTT 3.1.1.
    ///
    /// A stalled RabbitMQ node processes abandoned CONNECTs when it recovers. One with another version rewrites the
    /// subscriptions of a persistent session, which deletes them if the next client is connecting at that moment.
    fn must_keep_v5(&self) -> bool {
        self.options.persistence.is_some() && self.options.has_used_v5.load(Ordering::Relaxed)
    }

    /// Whether the option may be what the broker does not like of a subscription: asked again without
    /// it, once, it says.
    fn try_without_no_local(&mut self, error: &OpenError) -> bool {
        let DisconnectReason::SubscribeRefused { filter } = error.reason.kind() else {
            return false;
        };
        let asked = self.options.no_local.contains(filter);
        self.options.no_local.retain(|_| !asked);
        asked
    }

    /// No new session while the consumer has yet to hear of the last ones; false once stopped.
    async fn wait_for_consumer(&mut self) -> bool {
        loop {
            if self.is_stopped() {
                return false;
            }
            if !self.link.inbound.is_full() {
                return true;
            }
            select! {
                () = self.link.inbound.popped() => {}
                _ = self.stop.changed() => {}
            }
        }
    }

    /// An error comes with whether the will was to be retained.
    async fn open(&mut self) -> Option<Result<BrokerConnection, (OpenError, bool)>> {
        if self.last_epoch > SessionEpoch(0)
            && let Some(detail) = self.secrets.refresh(&self.options).await
        {
            self.link.inbound.push_over(Event::FilesUnusable { detail });
        }
        let secrets = &self.secrets.secrets;
        self.last_epoch = SessionEpoch(self.last_epoch.0 + 1);
        let mut setup = (self.setup)(self.last_epoch);
        if self.subscribes_at_qos_0 {
            for (_, qos) in &mut setup.subscriptions {
                *qos = Qos::AtMostOnce;
            }
        }
        self.contest.on_connect(&setup.client_id);
        let encoding = &self.link.encoding;
        let attempt = Attempt {
            options: &self.options,
            secrets,
            avoided: &self.avoided,
            features: self.negotiation.features(),
            patience: self.negotiation.patience(self.options.connect_timeout),
            epoch: self.last_epoch,
            limit: &self.limit,
        };
        let retained_will = setup.will.as_ref().is_some_and(|will| will.retain);
        let opening = async {
            if let Some(topic) = &self.options.test_topic {
                let tested = encoding.test(topic, &setup.client_id, &attempt).await;
                tested.map_err(|error| (error, false))?;
            }
            let opened = attempt.open(&encoding.encode_setup(setup)).await;
            opened.map_err(|error| (error, retained_will))
        };
        select! {
            opened = opening => Some(opened),
            _ = self.stop.changed() => None,
        }
    }

    /// Ends a session that is to be followed by a better one; the broker sends no will.
    async fn leave(&mut self, mut session: BrokerConnection) {
        select! {
            _ = timeout_at(Instant::now() + DISCONNECT_DEADLINE, session.say_goodbye()) => {}
            _ = self.stop.changed() => {}
        }
    }

    async fn drive(&mut self, mut session: BrokerConnection) -> Ended {
        let since = Instant::now();
        self.subscribes_at_qos_0 = false;
        // Only now, because a connection that is merely stalled is worth keeping until a new one works.
        if std::mem::replace(&mut self.has_had_session, true) {
            self.options.reconnects.notify_waiters();
        }
        self.link.set_max_outgoing(session.limit.max());
        session.report_round_trip(&self.link);
        self.link
            .is_local
            .store(session.is_local, Ordering::Relaxed);
        self.link
            .is_resumed
            .store(session.is_resumed, Ordering::Relaxed);
        self.link.is_v5.store(session.is_v5(), Ordering::Relaxed);
        (self.options.has_used_v5).store(session.is_v5(), Ordering::Relaxed);
        (self.link.has_subscription_ids).store(session.has_subscription_ids, Ordering::Relaxed);
        self.link.addresses.send_replace(session.addresses.clone());
        self.link.epoch.store(self.last_epoch.0, Ordering::Release);
        let epoch = self.last_epoch;
        self.link.inbound.push_over(Event::Connected { epoch });
        if !session.retains() {
            self.link
                .inbound
                .push_over(Event::NothingRetained { epoch });
        }
        let ended = session.pump(&self.link, &mut self.stop).await;
        self.limit = session.limit.clone();
        if let Ended::Lost(reason) = &ended
            && self.options.learns_packet_limit
        {
            self.limit.on_lost(reason, Instant::now());
        }
        self.link.epoch.store(0, Ordering::Release);
        self.link.outbound.clear();
        self.link.background.clear();
        session.end(&self.link);
        let lasted = since.elapsed();
        let Ended::Lost(reason) = ended else {
            return ended;
        };
        let reason = self.contest.on_lost(reason, lasted);
        self.backoff.session_lasted(lasted, &reason);
        Ended::Lost(reason)
    }

    async fn pause(&mut self, pause: Duration) -> bool {
        select! {
            () = sleep(pause) => true,
            _ = self.stop.changed() => false,
        }
    }

    fn is_stopped(&self) -> bool {
        !matches!(*self.stop.borrow(), Stop::Run)
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.link.epoch.store(0, Ordering::Release);
        self.link.close_outbound();
        self.link.inbound.close();
        self.link.done.send_replace(true);
    }
}

/// A session that lasts as long is no sign of a broker that ends each at once.
const WORTH: Duration = Duration::from_secs(1);

/// The pause before the next attempt: doubled each time up to the longest, the upper half drawn by
/// lot, so that clients that lost one broker do not return in step.
struct Backoff {
    min: Duration,
    max: Duration,
    current: Duration,
}

impl Backoff {
    fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            current: min,
        }
    }

    fn next(&mut self, reason: &DisconnectReason) -> Duration {
        self.pause(reason.is_permanent())
    }

    fn pause(&mut self, is_longest: bool) -> Duration {
        let base = if is_longest { self.max } else { self.current };
        self.current = (self.current * 2).min(self.max);
        base.mul_f64(0.5 + rt::rng().f64() / 2.0)
    }

    /// A session that outlasted the next pause, and a second, was worth connecting for. A broker that accepts and
    /// hangs up at once gets no more attempts than one that refuses; and two clients with one id, of which
    /// each ends the other's sessions, get slower with each.
    fn session_lasted(&mut self, lasted: Duration, end: &DisconnectReason) {
        let enough = match end.is_contest() {
            true => self.max,
            false => self.current.max(WORTH),
        };
        if lasted >= enough {
            self.current = self.min;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_within_its_bounds_and_a_permanent_fault_takes_the_longest() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(5));
        let mut backoff = Backoff::new(min, max);
        let reason = DisconnectReason::ClosedByBroker { detail: None };
        let mut base = min;
        for _ in 0..12 {
            let pause = backoff.next(&reason);
            assert!(pause >= base / 2 && pause <= base, "{pause:?} {base:?}");
            base = (base * 2).min(max);
        }
        backoff.session_lasted(max, &reason);
        assert!(backoff.next(&reason) <= min);
        assert!(backoff.next(&DisconnectReason::NotAuthorised) >= max / 2);
    }

    /// A broker that was restarted several times in a minute cost the last ones seconds: each
    /// session had lasted longer than its pause, but none as long as the longest pause.
    #[test]
    fn a_session_that_outlasts_the_pause_ends_the_doubling() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(5));
        let mut backoff = Backoff::new(min, max);
        let reason = DisconnectReason::ClosedByBroker { detail: None };
        for _ in 0..5 {
            backoff.next(&reason);
        }
        backoff.session_lasted(Duration::from_millis(10), &reason);
        assert!(backoff.next(&reason) > 10 * min, "it hung up at once");
        let mut told = Backoff::new(min, max);
        for _ in 0..10 {
            told.next(&reason);
            told.session_lasted(Duration::from_millis(200), &reason);
        }
        assert!(told.next(&reason) >= max / 2, "each after 200 ms");
        backoff.session_lasted(Duration::from_secs(4), &DisconnectReason::TakenOver);
        assert!(backoff.next(&reason) > 10 * min, "another client took it");
        backoff.session_lasted(Duration::from_secs(5), &reason);
        assert!(backoff.next(&reason) <= min);
    }
}
