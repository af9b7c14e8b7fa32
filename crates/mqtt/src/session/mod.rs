//! One connection, from CONNECT to its end.
//!
//! ```text
//!   publish() ──▶ outbound queue ──▶ encode ──▶ tx ──▶ socket
//!   next()    ◀── inbound queue  ◀── decode ◀── rx ◀── socket
//! ```
//!
//! One task drives both directions, and each may stall without stalling the other. While the consumer is
//! slow, the session stops reading and goes on writing. While the broker does not read, the session goes on
//! reading. Everything queued while the socket was busy leaves in one write.
//!
//! A session notices by itself that its broker has stopped. After half the progress timeout
//! without a byte from the broker it sends a PINGREQ, whatever it is publishing meanwhile; after
//! the other half without an answer it ends. Nothing is carried over into the next session.

mod attempt;

use std::collections::{HashSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::select;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::answer::Answer;
use crate::codec::{Accepted, Codec, Connect, Properties, Protocol, Publish, Received};
use crate::limit::PacketLimit;
use crate::link::{Event, Incoming, Link, Outgoing, Receipt, SessionEpoch, SessionSetup, Stop};
use crate::negotiation::Objection;
use crate::options::Qos;
use crate::oversize::{Head, Oversize, topic_of};
use crate::persistent::Persistent;
use crate::progress::{Progress, ProgressClock};
use crate::queue::Queue;
use crate::reason::{DisconnectReason, WAITING_FOR_SUBACK};
use crate::repeats::{Repeats, Serial};
use crate::stream::ByteStream;
use crate::subscriptions::{Ask, Asked, MAX_FILTERS};
use crate::tls;
use crate::window::Window;
use attempt::Opening;

pub(crate) use attempt::{Attempt, OpenError};

/// Bytes asked of the socket at a time.
const READ_CHUNK: usize = 16 * 1024;

/// A payload below this is copied out of the read buffer, which is then used again; a larger one
/// keeps its part of the buffer.
const COPY_BELOW: usize = READ_CHUNK / 4;

/// Encoded bytes beyond which publishes stay in the outbound queue, where they count against its
/// bounds.
const WRITE_HIGH_WATER: usize = 64 * 1024;

/// How many QoS 1 publishes may wait for their PUBACK, unless the broker allows fewer. At the bound the
/// outbound queue waits.
const MAX_IN_FLIGHT: usize = 256;

/// A publish is given up if the broker speaks so long after it and has not acknowledged it.
const UNANSWERED: Duration = Duration::from_secs(30);

/// Messages that may arrive between SUBSCRIBE and SUBACK. The session drops any more, as a broker may too.
const MAX_EARLY: usize = 256;

/// The id of every SUBSCRIBE and UNSUBSCRIBE: there is one at a time, and no publish takes it.
const SUBSCRIBE_ID: u16 = 1;

/// Encoded bytes beyond which [`Publisher::in_background`](crate::Publisher::in_background) waits, so that
/// any other message has no more of the background before it.
const BACKGROUND_HIGH_WATER: usize = 16 * 1024;

/// How a session that was up came to its end.
pub(crate) enum Ended {
    /// The caller stopped it.
    Stopped,
    Lost(DisconnectReason),
}

pub(crate) struct BrokerConnection {
    epoch: SessionEpoch,
    host: String,
    /// The broker runs on this machine.
    pub(crate) is_local: bool,
    /// All addresses that the name of the broker, or of its proxy, has led to.
    pub(crate) addresses: Vec<SocketAddr>,
    reader: ReadHalf<Box<dyn ByteStream>>,
    writer: WriteHalf<Box<dyn ByteStream>>,
    codec: Codec,
    rx: BytesMut,
    tx: BytesMut,
    oversize: Oversize,
    /// Written to the stream but perhaps still in its buffers.
    needs_flush: bool,
    /// Decoded, waiting for room in the inbound queue. While not empty, nothing is read.
    undelivered: VecDeque<Event>,
    /// QoS 1 publishes that the broker has not acknowledged, at most `max_in_flight`.
    in_flight: VecDeque<InFlight>,
    /// Retained messages that the broker has yet to take.
    repeats: Repeats,
    /// The answer by which the round trip is measured, and since when the session waits for it.
    timed: Option<(Awaited, Instant)>,
    /// The round trip that was measured and not reported yet.
    round_trip: Option<Duration>,
    max_in_flight: usize,
    last_packet_id: u16,
    /// Subscriptions beside those of the setup.
    asked: Asked,
    max_qos: Qos,
    /// Whether messages may be retained: the broker keeps them, and took a CONNECT that asked for it.
    retains: bool,
    /// Whether the broker keeps them, as far as CONNACK says.
    announces_retain: bool,
    /// How large a packet to the broker may be.
    pub(crate) limit: PacketLimit,
    told_limit: usize,
    /// Which messages of the background are under way.
    window: Window,
    clock: ProgressClock,
    /// How many publishes were encoded.
    published: u64,
    /// The latest PUBACK said that its message matched no subscription.
    was_unheard: bool,
    persistent: Option<Persistent>,
    /// The ids of unacknowledged messages that came with QoS 2.
    qos_2: HashSet<u16>,
    /// The broker had kept a session for this client id.
    pub(crate) is_resumed: bool,
    pub(crate) has_subscription_ids: bool,
    has_dropped_properties: bool,
    /// The will of a persistent session says that no client is connected, so an orderly end publishes it too.
    keeps_will: bool,
}

/// A QoS 1 publish that waits for its PUBACK.
struct InFlight {
    packet_id: u16,
    /// How many publishes came before it.
    number: u64,
    sent: Instant,
    /// It may take seconds to cross a slow link.
    is_large: bool,
    topic: Arc<str>,
    receipt: Option<Receipt>,
    /// Its number in [`Repeats`], if it is kept there.
    serial: Option<Serial>,
}

/// An answer by which the way to the broker and back is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    PubAck(u16),
    PingResp,
}

impl BrokerConnection {
    async fn open(
        attempt: &Attempt<'_>,
        setup: &SessionSetup,
        stream: Box<dyn ByteStream>,
        progress: &mut Opening,
    ) -> Result<Self, OpenError> {
        let Attempt {
            options,
            features,
            epoch,
            limit,
            ..
        } = *attempt;

        let (reader, writer) = tokio::io::split(stream);
        let mut session = Self {
            epoch,
            host: options.broker.host().to_owned(),
            is_local: false,
            addresses: Vec::new(),
            reader,
            writer,
            codec: Codec {
                protocol: features.protocol,
                max_incoming: options
                    .persistence
                    .map_or(options.max_packet, |it| it.max_incoming),
                persistence: options.persistence,
            },
            rx: BytesMut::with_capacity(READ_CHUNK),
            tx: BytesMut::new(),
            needs_flush: false,
            oversize: Oversize::default(),
            undelivered: VecDeque::new(),
            in_flight: VecDeque::new(),
            repeats: Repeats::default(),
            timed: None,
            round_trip: None,
            max_in_flight: MAX_IN_FLIGHT,
            last_packet_id: SUBSCRIBE_ID,
            asked: Asked::default(),
            max_qos: Qos::AtLeastOnce,
            retains: features.retain,
            announces_retain: true,
            limit: limit.clone(),
            told_limit: options.max_packet,
            window: Window::new(),
            clock: ProgressClock::new(options),
            published: 0,
            was_unheard: false,
            persistent: None,
            qos_2: HashSet::new(),
            is_resumed: false,
            has_subscription_ids: false,
            has_dropped_properties: false,
            keeps_will: options.persistence.is_some() && setup.will.is_some(),
        };
        progress.doing = WAITING_FOR_CONNACK;
        let accepted = session.handshake(attempt, setup).await?;
        session.apply(&accepted);
        session.persistent = options
            .persistence
            .map(|it| Persistent::new(it, features.protocol, accepted.session_present));
        options.check_limit(accepted.max_packet)?;
        progress.doing = WAITING_FOR_SUBACK;
        for filters in setup.subscriptions.chunks(MAX_FILTERS) {
            let asked_at = Instant::now();
            let subscribed = session.subscribe(filters, &options.no_local).await;
            session.round_trip = Some(asked_at.elapsed());
            subscribed.map_err(DisconnectReason::at_subscribe)?;
        }
        Ok(session)
    }

    /// Ends the session. Subscriptions that the broker has not answered are no longer wanted.
    pub(crate) fn end(self, link: &Link) {
        self.asked.end(&link.wanted);
    }

    pub(crate) fn is_v5(&self) -> bool {
        self.codec.protocol == Protocol::V5
    }

    /// Whether what is published to be retained goes out so.
    pub(crate) fn retains(&self) -> bool {
        self.retains
    }

    /// Whether the broker keeps retained messages, as far as it says.
    pub(crate) fn announces_retain(&self) -> bool {
        self.announces_retain
    }

    async fn handshake(
        &mut self,
        attempt: &Attempt<'_>,
        setup: &SessionSetup,
    ) -> Result<Accepted, OpenError> {
        let will = setup.will.as_ref().map(|will| attempt.features.limit(will));
        let connect = Connect {
            client_id: &setup.client_id,
            will: will.as_ref(),
            credentials: attempt.secrets.credentials.as_ref(),
            keep_alive_secs: attempt.options.keep_alive_secs(),
        };
        self.codec.connect(&connect, &mut self.tx)?;
        // A broker that refuses this client's certificate closes the connection during the write. The reason
        // is in the TLS alert, which only a read shows.
        let written = self.write_out().await;
        let answer = match self.receive().await {
            Ok(Received::ConnAck(accepted)) => return Ok(accepted),
            // Some brokers refuse by DISCONNECT.
            Ok(Received::Refused(answer) | Received::Disconnect(answer)) => answer,
            Err(read @ DisconnectReason::Tls(_)) => return Err(read.into()),
            other => {
                let read = other.map_or_else(|read| read, |packet| unexpected(&packet));
                let reason = written.err().map_or(read, |error| self.io_reason(error));
                let objection = match reason {
                    // A broker that knows only MQTT 3.1.1 may answer in another format.
                    DisconnectReason::Protocol { .. } => Objection::Version,
                    DisconnectReason::ClosedByBroker { .. } => Objection::HungUp,
                    _ => Objection::None,
                };
                let reason = reason.at_connect(&attempt.options.broker);
                return Err(OpenError { reason, objection });
            }
        };
        let objection = Objection::of_refusal(answer.code());
        let version = self.codec.protocol.name();
        let reason = DisconnectReason::of_refusal(answer, version, &setup.client_id);
        Err(OpenError { reason, objection })
    }

    fn apply(&mut self, accepted: &Accepted) {
        self.max_in_flight = usize::from(accepted.receive_maximum).min(MAX_IN_FLIGHT);
        self.max_qos = accepted.max_qos;
        self.is_resumed = accepted.session_present;
        self.has_subscription_ids = self.is_v5() && accepted.has_subscription_ids;
        if let Some((granted, asked)) = accepted.session_expiry_secs.zip(self.codec.persistence)
            && granted < asked.expiry_secs()
        {
            let expiry = Duration::from_secs(granted.into());
            self.undelivered.push_back(Event::ShorterExpiry(expiry));
        }
        self.announces_retain = accepted.retains;
        self.retains &= accepted.retains;
        self.limit.on_connected(accepted.max_packet);
        if let Some(secs) = accepted.keep_alive_secs {
            self.clock.keep_alive = (secs > 0).then(|| Duration::from_secs(u64::from(secs)));
        }
    }

    /// Messages that overtake the SUBACK are kept for after it, so that the consumer sees
    /// `Connected` first.
    async fn subscribe(
        &mut self,
        filters: &[(String, Qos)],
        no_local: &[String],
    ) -> Result<(), DisconnectReason> {
        self.codec
            .subscribe(SUBSCRIBE_ID, filters, no_local, None, &mut self.tx)?;
        self.write_out()
            .await
            .map_err(|error| self.io_reason(error))?;
        loop {
            let refused = match self.receive().await? {
                Received::SubAck { packet_id, refused } if packet_id == SUBSCRIBE_ID => refused,
                other => {
                    self.on_received(other)?;
                    self.undelivered.truncate(MAX_EARLY);
                    continue;
                }
            };
            if refused.len() != filters.len() {
                return Err(protocol("a SUBACK for another number of filters"));
            }
            let mut refused = filters.iter().zip(refused);
            return match refused.find_map(|((filter, _), answer)| Some((filter, answer?))) {
                None => Ok(()),
                Some((filter, answer)) => {
                    let filter = filter.clone();
                    Err(DisconnectReason::SubscribeRefused { filter }.with_answer(answer))
                }
            };
        }
    }

    /// Carries messages both ways until the connection or the session is over.
    pub(crate) async fn pump(&mut self, link: &Link, stop: &mut watch::Receiver<Stop>) -> Ended {
        self.clock.heard();
        let mut timer = std::pin::pin!(sleep_until(self.clock.next_check(self.is_blocked())));
        let mut reconnected = std::pin::pin!(link.reconnects.notified());
        let mut drained_at: Option<Instant> = None;
        loop {
            // Read first, so that `advance` has released all PUBACKs before a disconnect.
            let asked = *stop.borrow();
            if let Err(reason) = self.advance(link) {
                return Ended::Lost(reason);
            }
            if self.persistent.as_ref().is_some_and(Persistent::has_failed) {
                let _ = timeout(crate::DISCONNECT_DEADLINE, self.say_goodbye()).await;
                let detail = Some("it did not accept a message".to_owned());
                return Ended::Lost(DisconnectReason::ClosedByBroker { detail });
            }
            match asked {
                Stop::Run => {}
                Stop::Abandon => return Ended::Stopped,
                Stop::Disconnect { deadline } => {
                    self.repeats.hurry();
                    if self.is_drained(link) || Instant::now() >= deadline {
                        let _ = timeout_at(deadline, self.say_goodbye()).await;
                        return Ended::Stopped;
                    }
                }
            }
            let (blocked, writing) = (self.is_blocked(), !self.tx.is_empty() || self.needs_flush);
            let repeat_at = self.repeats.next_due().filter(|_| self.may_repeat());
            let read_pause = Duration::from_millis(link.read_pause_ms.load(Ordering::Relaxed));
            let read_at = drained_at
                .map(|at| at + read_pause)
                .filter(|at| Instant::now() < *at);
            let wake_at = [asked.deadline(), repeat_at, read_at]
                .into_iter()
                .flatten()
                .min();
            reserve(&mut self.rx);
            let result = select! {
                read = self.reader.read_buf(&mut self.rx), if !blocked && read_at.is_none() => {
                    if let Some(pause) = self.persistent.as_ref().and_then(Persistent::read_pause) {
                        tokio::time::sleep(pause).await;
                    }
                    drained_at = (!read_pause.is_zero() && self.drain_short_batch()).then(Instant::now);
                    self.on_read(read)
                }
                written = write_out(&mut self.writer, &mut self.tx, &mut self.needs_flush), if writing => {
                    self.clock.spoke();
                    written
                }
                () = link.outbound.pushed(), if self.tx.len() < WRITE_HIGH_WATER => Ok(()),
                () = link.background.pushed(), if self.tx.len() < BACKGROUND_HIGH_WATER => Ok(()),
                () = link.acks.pushed(), if self.persistent.is_some() => Ok(()),
                () = link.wanted.changed() => Ok(()),
                () = link.inbound.popped(), if blocked => {
                    // The session itself had stopped reading, so the broker's silence counts from now.
                    self.clock.heard();
                    Ok(())
                }
                () = &mut timer => {
                    if let Err(reason) = self.check_progress(blocked) {
                        return Ended::Lost(reason);
                    }
                    timer.as_mut().reset(self.clock.next_check(blocked));
                    Ok(())
                }
                () = &mut reconnected => {
                    reconnected.set(link.reconnects.notified());
                    // The ping would wait behind a large message.
                    if !blocked && !self.in_flight.iter().any(|it| it.is_large) {
                        self.clock.doubt(link.round_trip().unwrap_or_default());
                        self.ping();
                        timer.as_mut().reset(self.clock.next_check(blocked));
                    }
                    Ok(())
                }
                _ = stop.changed() => Ok(()),
                () = at(wake_at), if wake_at.is_some() => Ok(()),
            };
            if let Err(error) = result {
                return Ended::Lost(self.lost(error, link));
            }
        }
    }

    /// Reads what else has arrived. Returns false if that is so much that a pause would let the broker's queue grow.
    fn drain_short_batch(&mut self) -> bool {
        const LONG_BATCH: usize = 4 << 10;

        while self.rx.len() < LONG_BATCH {
            match self.reader.read_buf(&mut self.rx).now_or_never() {
                None => return true,
                Some(Ok(1..)) => {}
                // The next read reports the end of the connection, after these bytes were delivered.
                Some(_) => break,
            }
        }
        false
    }

    /// Does everything that needs no waiting.
    fn advance(&mut self, link: &Link) -> Result<(), DisconnectReason> {
        link.set_silent(self.clock.is_silent());
        let is_patient = link.is_patient.load(Ordering::Relaxed);
        (self.clock.is_patient, self.repeats.is_patient) = (is_patient, is_patient);
        self.tell_limit(link);
        self.deliver(link);
        while !self.is_blocked() {
            let Some(packet) = self.decode()? else {
                break;
            };
            self.on_received(packet)?;
            self.deliver(link);
        }
        // An oversized message may have been the last.
        self.deliver(link);
        self.encode_asked(link)?;
        let (in_flight, high_water) = (self.max_in_flight, WRITE_HIGH_WATER);
        while self.encode_publish(&link.outbound, in_flight, high_water)? {}
        self.encode_acks(link)?;
        while !self.repeats.is_empty()
            && self.may_repeat()
            && let Some((copy, serial)) = self.repeats.take_due(Instant::now())
        {
            self.encode(copy, None, Some(serial))?;
        }
        // The background takes at most half of what may be under way: the rest is free for other messages.
        let (in_flight, high_water) = (in_flight.div_ceil(2), BACKGROUND_HIGH_WATER);
        loop {
            if self.window.wants_ping() {
                self.ping();
            }
            let has_room = self.window.has_room();
            if !has_room || !self.encode_publish(&link.background, in_flight, high_water)? {
                return Ok(());
            }
            self.window.on_sent();
        }
    }

    fn encode_acks(&mut self, link: &Link) -> Result<(), DisconnectReason> {
        link.was_unheard.store(self.was_unheard, Ordering::Relaxed);
        let answered = self
            .in_flight
            .front()
            .map_or(self.published, |it| it.number);
        let due = self
            .persistent
            .as_mut()
            .map(|it| it.due_acks(link, answered));
        for packet_id in due.into_iter().flatten() {
            self.acknowledge(packet_id)?;
        }
        Ok(())
    }

    fn acknowledge(&mut self, packet_id: u16) -> Result<(), DisconnectReason> {
        if !self.qos_2.remove(&packet_id) {
            return self.codec.puback(packet_id, &mut self.tx);
        }
        self.codec.pubrec(packet_id, &mut self.tx);
        Ok(())
    }

    fn may_repeat(&self) -> bool {
        self.in_flight.len() < self.max_in_flight && self.tx.len() < WRITE_HIGH_WATER
    }

    fn tell_limit(&mut self, link: &Link) {
        let (max, source) = self.limit.current();
        if max != self.told_limit {
            self.told_limit = max;
            link.set_max_outgoing(max);
            self.undelivered
                .push_back(Event::PacketLimit { max, source });
        }
    }

    /// Measures how long the broker takes for the answer `awaited`, unless another measurement is under way.
    fn time(&mut self, awaited: Awaited) {
        self.timed.get_or_insert((awaited, Instant::now()));
    }

    fn on_answer(&mut self, answered: Awaited) {
        if let Some((_, since)) = self.timed.take_if(|(awaited, _)| *awaited == answered) {
            self.round_trip = Some(since.elapsed());
        }
    }

    pub(crate) fn report_round_trip(&mut self, link: &Link) {
        if let Some(round_trip) = self.round_trip.take() {
            link.set_round_trip(round_trip);
            self.repeats.set_round_trip(round_trip);
        }
    }

    fn deliver(&mut self, link: &Link) {
        self.report_round_trip(link);
        while let Some(event) = self.undelivered.pop_front() {
            if let Some(persistent) = &mut self.persistent {
                persistent.deliver(event, link);
            } else if let Err(event) = link.offer(event) {
                self.undelivered.push_front(event);
                return;
            }
        }
    }

    fn is_blocked(&self) -> bool {
        !self.undelivered.is_empty()
    }

    fn on_received(&mut self, packet: Received) -> Result<(), DisconnectReason> {
        match packet {
            Received::Publish {
                topic,
                payload,
                retain,
                properties,
                packet_id,
                duplicate,
                subscription_ids,
                is_qos_2,
            } => {
                self.qos_2.extend(packet_id.filter(|_| is_qos_2));
                if let Some(packet_id) = packet_id.filter(|_| self.persistent.is_none()) {
                    self.acknowledge(packet_id)?;
                }
                self.undelivered.push_back(Event::Message(Incoming {
                    topic,
                    payload: compact(payload),
                    retained: retain,
                    duplicate,
                    has_dup_flag: duplicate,
                    subscription_ids,
                    properties,
                    packet_id,
                    arrived: Instant::now(),
                }));
                Ok(())
            }
            Received::PubAck {
                packet_id,
                refused,
                is_unheard,
            } => {
                self.was_unheard = is_unheard;
                self.on_answer(Awaited::PubAck(packet_id));
                let answered = self.in_flight.iter().position(|p| p.packet_id == packet_id);
                let Some(publish) = answered.and_then(|at| self.in_flight.remove(at)) else {
                    return Ok(());
                };
                if let Some(serial) = publish.serial {
                    let (topic, now) = (&publish.topic, Instant::now());
                    self.repeats.on_answer(topic, serial, refused.as_ref(), now);
                }
                if let Some(receipt) = publish.receipt {
                    // The publisher may wait no longer.
                    let _ = receipt.send(refused.clone());
                }
                if let Some(answer) = refused {
                    if let Some(persistent) = &mut self.persistent {
                        persistent.on_failed(publish.number);
                    }
                    let topic = publish.topic;
                    self.undelivered
                        .push_back(Event::PublishRefused { topic, answer });
                }
                Ok(())
            }
            Received::SubAck { packet_id, refused } if packet_id == SUBSCRIBE_ID => {
                self.on_suback(refused)
            }
            Received::UnsubAck { packet_id }
                if packet_id == SUBSCRIBE_ID && self.asked.unsubscribed() =>
            {
                self.persistent
                    .iter_mut()
                    .for_each(Persistent::on_unsubscribed);
                Ok(())
            }
            Received::PubRel(packet_id) => {
                self.codec.pubcomp(packet_id, &mut self.tx);
                Ok(())
            }
            Received::PingResp => {
                self.on_answer(Awaited::PingResp);
                self.limit.on_ping_answered();
                self.window.on_ping_answered(Instant::now());
                Ok(())
            }
            Received::Disconnect(answer) => {
                Err(DisconnectReason::of_disconnect(answer, self.limit.max()))
            }
            Received::ConnAck(_)
            | Received::Refused(_)
            | Received::SubAck { .. }
            | Received::UnsubAck { .. } => Err(unexpected(&packet)),
        }
    }

    /// The answer to a SUBSCRIBE of the running session.
    fn on_suback(&mut self, refused: Vec<Option<Answer>>) -> Result<(), DisconnectReason> {
        let filters = self.asked.subscribed().unwrap_or_default();
        if filters.len() != refused.len() {
            return Err(protocol("a SUBACK for another number of filters"));
        }
        let event = |((filter, _), refused): ((String, Qos), Option<Answer>)| match refused {
            None => Event::Subscribed { filter },
            Some(answer) => Event::SubscribeRefused {
                filter,
                detail: answer.to_string(),
            },
        };
        let events = filters.into_iter().zip(refused).map(event);
        self.undelivered.extend(events);
        Ok(())
    }

    fn encode_asked(&mut self, link: &Link) -> Result<(), DisconnectReason> {
        match self.asked.next(&link.wanted) {
            Some(Ask::Subscribe(filters, id)) => {
                let codec = &self.codec;
                codec.subscribe(SUBSCRIBE_ID, &filters, &[], id, &mut self.tx)
            }
            Some(Ask::Unsubscribe(filters)) => {
                let codec = &self.codec;
                codec.unsubscribe(SUBSCRIBE_ID, filters, &mut self.tx)
            }
            None => Ok(()),
        }
    }

    /// Encodes the next that waits in a queue, unless so many publishes are under way or bytes unsent. False if
    /// there was none.
    fn encode_publish(
        &mut self,
        queue: &Queue<Outgoing>,
        max_in_flight: usize,
        high_water: usize,
    ) -> Result<bool, DisconnectReason> {
        while self.tx.len() < high_water {
            let next = queue.pop_if(|next| {
                let most = if next.after_answers { 1 } else { max_in_flight };
                let has_room = self.in_flight.len() < most;
                has_room || next.epoch != self.epoch || next.publish.qos == Qos::AtMostOnce
            });
            let Some(mut next) = next else {
                return Ok(false);
            };
            // Meant for a session that has ended: the caller that published it has been told so.
            if next.epoch != self.epoch || next.condition.is_some_and(|holds| !holds()) {
                continue;
            }
            next.publish.qos = next.publish.qos.min(self.max_qos);
            next.publish.retain &= self.retains;
            if !self.is_v5()
                && next.publish.properties != Properties::default()
                && !std::mem::replace(&mut self.has_dropped_properties, true)
            {
                self.undelivered.push_back(Event::PropertiesDropped);
            }
            let mut serial = None;
            if next.publish.retain {
                let repeat = next.repeat.filter(|_| next.publish.qos == Qos::AtLeastOnce);
                serial = self.repeats.on_sent(&next.publish, repeat, Instant::now());
            }
            self.encode(next.publish, next.receipt, serial)?;
            return Ok(true);
        }
        Ok(false)
    }

    fn encode(
        &mut self,
        publish: Publish,
        receipt: Option<Receipt>,
        serial: Option<Serial>,
    ) -> Result<(), DisconnectReason> {
        let packet_id = match publish.qos {
            Qos::AtMostOnce => 0,
            Qos::AtLeastOnce => self.next_packet_id(),
        };
        let before = self.tx.len();
        self.codec.publish(&publish, packet_id, &mut self.tx)?;
        if self.limit.on_sent(self.tx.len() - before) {
            self.ping();
        }
        if packet_id != 0 {
            self.time(Awaited::PubAck(packet_id));
            self.in_flight.push_back(InFlight {
                packet_id,
                number: self.published,
                sent: Instant::now(),
                is_large: publish.payload.len() > WRITE_HIGH_WATER / 4,
                topic: publish.topic,
                receipt,
                serial,
            });
        } else if let Some(receipt) = receipt {
            // This broker answers no publish.
            let _ = receipt.send(None);
        }
        self.published += 1;
        Ok(())
    }

    /// At most [`MAX_IN_FLIGHT`] ids are taken, so a free one is near.
    fn next_packet_id(&mut self) -> u16 {
        loop {
            let next = self.last_packet_id.checked_add(1);
            self.last_packet_id = next.unwrap_or(SUBSCRIBE_ID + 1);
            let id = self.last_packet_id;
            if !self.in_flight.iter().any(|p| p.packet_id == id) {
                return id;
            }
        }
    }

    fn ping(&mut self) {
        self.codec.pingreq(&mut self.tx);
        self.time(Awaited::PingResp);
        self.limit.on_ping();
        self.clock.on_ping();
        self.window.on_ping(Instant::now());
    }

    fn on_read(&mut self, read: io::Result<usize>) -> io::Result<()> {
        if read? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.clock.heard();
        Ok(())
    }

    /// Gives up publishes that the broker has passed over: it has spoken long after them. One that limits the rate
    /// may drop them without a word, and each would hold its place until the session ends.
    fn forget_unanswered(&mut self) {
        let is_old = |publish: &InFlight| self.clock.heard >= publish.sent + UNANSWERED;
        while let Some(publish) = self.in_flight.pop_front_if(|publish| is_old(publish)) {
            if let Some(persistent) = &mut self.persistent {
                persistent.on_failed(publish.number);
            }
            let awaited = Awaited::PubAck(publish.packet_id);
            self.timed.take_if(|(timed, _)| *timed == awaited);
        }
    }

    fn check_progress(&mut self, blocked: bool) -> Result<(), DisconnectReason> {
        self.forget_unanswered();
        self.limit.try_more(Instant::now());
        match self.clock.check(blocked) {
            Progress::Fine => Ok(()),
            Progress::Probe => {
                self.ping();
                Ok(())
            }
            Progress::Stalled(silent_for) => {
                // Perhaps not the broker but this process was paused: what came meanwhile counts.
                match self.reader.read_buf(&mut self.rx).now_or_never() {
                    Some(Ok(read)) if read > 0 => {
                        self.clock.heard();
                        Ok(())
                    }
                    _ => Err(DisconnectReason::Stalled { silent_for }),
                }
            }
        }
    }

    fn is_drained(&self, link: &Link) -> bool {
        self.tx.is_empty()
            && !self.needs_flush
            && self.in_flight.is_empty()
            && self.repeats.is_empty()
            && link.outbound.is_empty()
            && link.background.is_empty()
            && link.acks.is_empty()
    }

    /// Publishes an empty message under `topic`, and tells under which topic the next message comes.
    pub(crate) async fn echo(&mut self, topic: &str) -> Result<String, DisconnectReason> {
        let publish = Publish {
            topic: topic.into(),
            payload: Bytes::new(),
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::default(),
        };
        self.codec.publish(&publish, 0, &mut self.tx)?;
        self.write_out()
            .await
            .map_err(|error| self.io_reason(error))?;
        loop {
            match self.receive().await? {
                Received::Publish { topic, .. } => return Ok(topic),
                other => self.on_received(other)?,
            }
        }
    }

    /// DISCONNECT, then waits for the broker to close: an answer would be lost in a socket closed
    /// too early, and with it the DISCONNECT that keeps the will unsent.
    pub(crate) async fn say_goodbye(&mut self) -> io::Result<()> {
        if !self.keeps_will {
            self.codec.disconnect(&mut self.tx);
        }
        self.write_out().await?;
        self.writer.shutdown().await?;
        loop {
            self.rx.clear();
            reserve(&mut self.rx);
            if self.reader.read_buf(&mut self.rx).await? == 0 {
                return Ok(());
            }
        }
    }

    /// The reason for an I/O error; if the broker gave one in a last packet, that.
    fn lost(&mut self, error: io::Error, link: &Link) -> DisconnectReason {
        while let Some(Ok(read)) = self.reader.read_buf(&mut self.rx).now_or_never() {
            if read == 0 {
                break;
            }
        }
        match self.advance(link) {
            Err(reason) => reason,
            Ok(()) => self.io_reason(error),
        }
    }

    /// The next whole packet that has arrived.
    fn decode(&mut self) -> Result<Option<Received>, DisconnectReason> {
        while !self.oversize.pass(&mut self.rx) {
            let too_large = match self.codec.decode(&mut self.rx) {
                Err(reason @ DisconnectReason::PacketTooLarge { .. })
                    if self.codec.protocol == Protocol::V311 || self.persistent.is_some() =>
                {
                    reason
                }
                decoded => return decoded,
            };
            match Head::read(&self.rx) {
                Head::Other => return Err(too_large),
                Head::Partial => return Ok(None),
                Head::Message(size, packet_id) => {
                    if self.persistent.is_some() {
                        let topic = topic_of(&self.rx);
                        self.undelivered.push_back(Event::Oversized {
                            topic,
                            size,
                            packet_id,
                        });
                    } else if let Some(packet_id) = packet_id {
                        self.acknowledge(packet_id)?;
                    }
                    self.oversize.begin(size);
                }
            }
        }
        Ok(None)
    }

    async fn receive(&mut self) -> Result<Received, DisconnectReason> {
        loop {
            if let Some(packet) = self.decode()? {
                return Ok(packet);
            }
            reserve(&mut self.rx);
            let read = self.reader.read_buf(&mut self.rx).await;
            self.on_read(read).map_err(|error| self.io_reason(error))?;
        }
    }

    async fn write_out(&mut self) -> io::Result<()> {
        write_out(&mut self.writer, &mut self.tx, &mut self.needs_flush).await
    }

    fn io_reason(&self, error: io::Error) -> DisconnectReason {
        if let Some(fault) = tls::fault(&error, &self.host) {
            return DisconnectReason::Tls(fault);
        }
        match error.kind() {
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe => DisconnectReason::ClosedByBroker { detail: None },
            _ => DisconnectReason::Broken {
                source: Arc::new(error),
            },
        }
    }
}

const WAITING_FOR_CONNACK: &str = "waiting for CONNACK";

/// Writes and flushes all of `tx`. May be dropped at any point and called again.
async fn write_out(
    writer: &mut WriteHalf<Box<dyn ByteStream>>,
    tx: &mut BytesMut,
    needs_flush: &mut bool,
) -> io::Result<()> {
    while !tx.is_empty() {
        *needs_flush = true;
        if writer.write_buf(tx).await? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    writer.flush().await?;
    *needs_flush = false;
    // A burst should not keep its memory.
    if tx.capacity() > 2 * WRITE_HIGH_WATER {
        *tx = BytesMut::new();
    }
    Ok(())
}

/// Room to read; more of it in the middle of a large packet.
fn reserve(rx: &mut BytesMut) {
    rx.reserve(READ_CHUNK.max(rx.len()));
}

fn compact(payload: Bytes) -> Bytes {
    if payload.len() < COPY_BELOW {
        Bytes::copy_from_slice(&payload)
    } else {
        payload
    }
}

async fn at(deadline: Option<Instant>) {
    if let Some(deadline) = deadline {
        sleep_until(deadline).await;
    }
}

fn unexpected(packet: &Received) -> DisconnectReason {
    let name = match packet {
        Received::ConnAck(_) | Received::Refused(_) => "CONNACK",
        Received::Publish { .. } => "PUBLISH",
        Received::PubAck { .. } => "PUBACK",
        Received::SubAck { .. } => "SUBACK",
        Received::UnsubAck { .. } => "UNSUBACK",
        Received::PubRel(_) => "PUBREL",
        Received::PingResp => "PINGRESP",
        Received::Disconnect(_) => "DISCONNECT",
    };
    protocol(&format!("an unexpected {name}"))
}

fn protocol(detail: &str) -> DisconnectReason {
    DisconnectReason::Protocol {
        detail: detail.to_owned(),
    }
}
