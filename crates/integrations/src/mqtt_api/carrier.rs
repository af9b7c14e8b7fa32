//! The session that carries requests and the mirror: a second one, or the node's own.
//!
//! A second one keeps a flood of requests away from consensus. Where a broker allows one session for
//! each user or client id, it ends the node's own instead, and the node's next ends it in turn:
//!
//! ```text
//!   own     ════════╗ fell      ╔═════════
//!   second          ╚═══════════╝ fell
//! ```
//!
//! Only that pattern counts. Another client under the node's id ends the own session as well, but the
//! second one outlives its return. A broker that stops ends both, perhaps one a moment after the other, but
//! then the own session does not return.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use integration_rules::{Allowance, Bucket};
use mqtt::{DisconnectReason, Event, Events, Publisher, Qos, SessionEpoch, SessionSetup};
use raft::Time;
use raft_over_mqtt::__private::clock;
use raft_over_mqtt::Result;
use tokio::time::Instant;

use super::own_session::{AFTERMATH, ListenerEvents, OwnSession, SessionEnd, may_be_a_takeover};
use super::requests::SessionStart;

#[cfg(test)]
mod tests;

/// How often a second session may fail, while the node's own is up, before it counts as refused.
const MAX_FAILURES: u32 = 3;

/// How many messages of other clients a node's own session takes in a second, and at once. Beyond that
/// it ends their subscription for [`PAUSE`]: consensus must not wait behind them.
const FLOOD: Allowance = Allowance::new(2_000, 4_000);

/// A message counts once more for each so many bytes: 8 MiB a second at the above rate.
const BYTES_OF_ONE: usize = 4 << 10;

const PAUSE: Duration = Duration::from_secs(5);

/// How long the node's own session may take to return, beside its pause: as long as to connect.
const RETURN: Duration = Duration::from_secs(5);

/// How often the broker may hang up on a subscription in the node's own session.
const MAX_HANG_UPS: u32 = 2;

pub(super) enum Carrier {
    Second(SecondSession),
    Own(SharedSession),
}

impl Carrier {
    /// A session with these subscriptions: the node's own, if the broker is known to allow no other.
    pub(super) fn open(
        own: &Arc<OwnSession>,
        options: mqtt::Options,
        client_id: impl Fn(SessionEpoch) -> String + Send + 'static,
        subscriptions: Vec<(String, Qos)>,
        started: SessionStart,
    ) -> Result<Carrier> {
        let own = Arc::clone(own);
        if own.is_only() {
            return Ok(Carrier::Own(SharedSession::new(
                own,
                subscriptions,
                started,
            )));
        }
        let client_id = move |epoch| {
            started.set();
            client_id(epoch)
        };
        let second = SecondSession::open(own, options, client_id, subscriptions);
        second.map(Carrier::Second)
    }

    pub(super) fn publisher(&self) -> Publisher {
        match self {
            Carrier::Second(second) => second.publisher.clone(),
            Carrier::Own(shared) => shared.own.publisher.clone(),
        }
    }

    /// Returns the next event, or `None` if another session has to take over. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Event> {
        match self {
            Carrier::Second(second) => second.next().await,
            Carrier::Own(shared) => shared.next().await,
        }
    }

    pub(super) async fn close(self) {
        match self {
            // What has fallen needs no farewell, and must not come back.
            Carrier::Second(second) if second.own.is_only() => {}
            Carrier::Second(second) if second.events.is_none() => second.confirm_takeover().await,
            Carrier::Second(second) => second.publisher.disconnect().await,
            Carrier::Own(shared) => shared.leave(),
        }
    }
}

/// A session beside the node's own.
pub(super) struct SecondSession {
    own: Arc<OwnSession>,
    publisher: Publisher,
    /// `None` once the node's own session seems to have ended this one, which must not come back then.
    events: Option<Events>,
    /// The start of the attempts to connect.
    since: Time,
    up_at: Option<Time>,
    failures: u32,
}

impl SecondSession {
    fn open(
        own: Arc<OwnSession>,
        options: mqtt::Options,
        client_id: impl Fn(SessionEpoch) -> String + Send + 'static,
        subscriptions: Vec<(String, Qos)>,
    ) -> Result<SecondSession> {
        let since = clock::now();
        own.excuse(since);
        let (publisher, events) = mqtt::connect(options, move |epoch| {
            SessionSetup::without_will(client_id(epoch), subscriptions.clone())
        })?;
        Ok(SecondSession {
            own,
            publisher,
            events: Some(events),
            since,
            up_at: None,
            failures: 0,
        })
    }

    async fn next(&mut self) -> Option<Event> {
        if let Some(events) = &mut self.events {
            let event = events.next().await?;
            let now = clock::now();
            match &event {
                Event::Disconnected { reason, .. } if self.seems_taken_over(reason, now) => {
                    self.events = None;
                }
                _ => return self.note(event, now),
            }
        }
        self.confirm_takeover().await;
        None
    }

    /// Passes an event on, unless it shows that the broker lets no second session in.
    fn note(&mut self, event: Event, now: Time) -> Option<Event> {
        match &event {
            Event::Connected { .. } => {
                self.up_at = Some(now);
                self.failures = 0;
                self.own.excuse(now);
            }
            Event::Disconnected { reason, .. } => {
                if self.is_refused(reason, now) {
                    let why = format!("there is no second session with the broker ({reason})");
                    self.own.become_only(&why);
                    return None;
                }
                self.own.excuse(now);
            }
            _ => {}
        }
        Some(event)
    }

    /// Whether the node's own session fell as this one came up, and this one as the other was due to return.
    fn seems_taken_over(&self, reason: &DisconnectReason, now: Time) -> bool {
        let (Some(up_at), Some(last_end)) = (self.up_at, self.own.last_end()) else {
            return false;
        };
        let came_with_us = (self.since..=up_at + AFTERMATH).contains(&last_end.at);
        let returns =
            last_end.at + last_end.retry_in / 2..=last_end.at + last_end.retry_in + RETURN;
        may_be_a_takeover(reason) && came_with_us && returns.contains(&now)
    }

    /// The session was taken over if the node's own session comes back; otherwise the broker may have gone.
    async fn confirm_takeover(&self) {
        if self.own.returns_at_once().await {
            self.own.become_only(
                "the broker allows one session for each user or client id, and ends it when another begins",
            );
        }
    }

    /// Counts an end; true if it has come out that the broker lets no second session in.
    fn is_refused(&mut self, reason: &DisconnectReason, now: Time) -> bool {
        self.since = now;
        if self.up_at.take().is_some() {
            return false;
        }
        // A filter that is refused to it is refused to the own session as well.
        if !self.own.is_up() || matches!(reason.kind(), DisconnectReason::SubscribeRefused { .. }) {
            return false;
        }
        self.failures += 1;
        reason.is_permanent() || self.failures >= MAX_FAILURES
    }

    /// Whether the node's own session fell as this one came up, and it is not clear yet why.
    fn is_suspect(&self, now: Time) -> bool {
        let is_recent = |end: SessionEnd| end.at >= self.since && now <= end.at + 2 * AFTERMATH;
        self.events.is_none() || self.own.last_end().is_some_and(is_recent)
    }
}

/// Finds out whether there can be a second session, before a leader needs one: it would lose its lead
/// with its session. `is_needed` ends the trial.
pub(super) async fn try_second(
    own: &Arc<OwnSession>,
    options: mqtt::Options,
    client_id: impl Fn(SessionEpoch) -> String + Clone + Send + Sync + 'static,
    is_needed: impl Future<Output = ()>,
) {
    let open = async || {
        own.come_up().await;
        let (options, client_id) = (options.clone(), client_id.clone());
        SecondSession::open(Arc::clone(own), options, client_id, Vec::new())
    };
    let Ok(mut second) = open().await else {
        return; // A leader will say what is wrong.
    };
    let mut is_needed = std::pin::pin!(is_needed);
    let mut needed = false;
    let mut deadline = None;
    loop {
        let now = clock::now();
        if needed && !second.is_suspect(now) {
            break;
        }
        let over = async {
            match deadline {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = second.next() => match event {
                Some(Event::Connected { .. }) => deadline = Some(Instant::now() + AFTERMATH),
                Some(_) => {}
                None if own.is_only() || needed => return,
                // The own session did not return, so the trial has shown nothing.
                None => match open().await {
                    Ok(again) => (second, deadline) = (again, None),
                    Err(_) => return,
                },
            },
            () = over => match second.is_suspect(clock::now()) {
                true => deadline = Some(Instant::now() + AFTERMATH),
                false => break,
            },
            () = is_needed.as_mut(), if !needed => needed = true,
        }
    }
    second.publisher.disconnect().await;
}

/// The node's own session, with subscriptions that it has while it leads.
pub(super) struct SharedSession {
    own: Arc<OwnSession>,
    events: ListenerEvents,
    subscriptions: Vec<(String, Qos)>,
    started: SessionStart,
    /// Filters that the broker has yet to answer.
    unanswered: BTreeSet<String>,
    /// Events that follow from the last.
    next: VecDeque<Event>,
    is_up: bool,
    allowance: Bucket,
    /// Too much came: there is no subscription until then.
    paused_until: Option<Instant>,
    told_pause: bool,
}

impl SharedSession {
    fn new(
        own: Arc<OwnSession>,
        subscriptions: Vec<(String, Qos)>,
        started: SessionStart,
    ) -> SharedSession {
        let events = own.listen();
        let mut shared = SharedSession {
            own,
            events,
            subscriptions,
            started,
            unanswered: BTreeSet::new(),
            next: VecDeque::new(),
            is_up: false,
            allowance: Bucket::new(FLOOD),
            paused_until: None,
            told_pause: false,
        };
        shared.subscribe();
        shared
    }

    /// This is not repeated if the broker hangs up on it, since that ends the node's session each time.
    fn subscribe(&mut self) {
        let filters = self.subscriptions.iter().map(|(filter, _)| filter.clone());
        if self.own.hang_ups.load(Ordering::Relaxed) >= MAX_HANG_UPS {
            let refused = filters.map(|filter| Event::SubscribeRefused {
                filter,
                detail: "it hung up".to_owned(),
            });
            self.next.extend(refused);
            return;
        }
        self.unanswered = filters.collect();
        self.started.set();
        // A few filters of ours, which are valid.
        let _ = self.own.publisher.subscribe(self.subscriptions.clone());
    }

    fn unsubscribe(&mut self) {
        let filters = self.subscriptions.iter().map(|(filter, _)| filter.as_str());
        self.own.publisher.unsubscribe(filters);
        self.unanswered.clear();
    }

    fn leave(mut self) {
        self.unsubscribe();
        self.own.end_listening();
    }

    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.next.pop_front() {
                return Some(event);
            }
            let paused_until = self.paused_until;
            let resume = async {
                match paused_until {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                event = self.events.next() => event?,
                () = resume => {
                    self.paused_until = None;
                    self.subscribe();
                    continue;
                }
            };
            if let Some(event) = self.translate(event) {
                return Some(event);
            }
        }
    }

    /// Translates an event as if this were a separate session, which counts as connected once it has all its subscriptions.
    fn translate(&mut self, event: Event) -> Option<Event> {
        match event {
            Event::Message(message) => {
                let cost = 1 + message.payload.len() / BYTES_OF_ONE;
                let cost = u32::try_from(cost).unwrap_or(u32::MAX);
                let admitted = message.retained || self.allowance.take(cost, clock::now());
                if self.paused_until.is_some() || !admitted {
                    return self.pause();
                }
                Some(Event::Message(message))
            }
            Event::Subscribed { filter } => {
                self.unanswered.remove(&filter);
                self.own.hang_ups.store(0, Ordering::Relaxed);
                self.come_up()
            }
            Event::SubscribeRefused { filter, detail } => {
                self.unanswered.remove(&filter);
                let up = self.come_up();
                self.next.extend(up);
                Some(Event::SubscribeRefused { filter, detail })
            }
            Event::Connected { .. } => {
                // What had no answer in the last session is forgotten with it.
                if self.paused_until.is_none() {
                    self.subscribe();
                }
                None
            }
            Event::Disconnected {
                epoch, ref reason, ..
            } => {
                let was_up = std::mem::take(&mut self.is_up);
                let is_unanswered = !std::mem::take(&mut self.unanswered).is_empty();
                let is_for_it = may_be_a_takeover(reason) || reason.objection().is_some();
                if epoch.is_some() && is_unanswered && is_for_it {
                    self.own.hang_ups.fetch_add(1, Ordering::Relaxed);
                }
                was_up.then_some(event)
            }
            other => Some(other),
        }
    }

    fn come_up(&mut self) -> Option<Event> {
        if self.is_up || !self.unanswered.is_empty() {
            return None;
        }
        self.is_up = true;
        let epoch = self.own.publisher.epoch()?;
        Some(Event::Connected { epoch })
    }

    fn pause(&mut self) -> Option<Event> {
        if self.paused_until.is_some() {
            return None;
        }
        self.paused_until = Some(Instant::now() + PAUSE);
        self.unsubscribe();
        if !std::mem::replace(&mut self.told_pause, true) {
            let secs = PAUSE.as_secs();
            self.own.log.warn(&format!(
                "too many messages on the topics of requests and the mirror: the node takes none for {secs} s at a time, so that they hold up no frame of the cluster"
            ));
        }
        None
    }
}
