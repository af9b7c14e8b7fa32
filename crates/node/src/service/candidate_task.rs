//! The task that carries out a candidate's decisions under one session: it publishes the records, and joins and leaves
//! the election's queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::{Action, KeyEvent, KeyRange, KeyValue, Queue};
use service::{
    CandidateRecord, Decision, MoveReason, Reservation, Seat, ServiceKey, ServiceView, StartRecord,
};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::candidate::{Candidate, Shared};
use super::contender::{PlacementTask, ServiceClaim};
use super::feed::Feed;
use super::reserver::Reserver;
use super::{history, replace_record, to_json, wall_ms};
use crate::boxed::boxed;
use crate::clock;
use crate::coordination::lock::Held;
use crate::coordination::lock::queue::{Place, Waits};
use crate::coordination::session::Session;
use crate::error::{Error, Result};

/// The pause before records that could not be written are written again.
const RETRY: Duration = Duration::from_secs(1);

/// How many machines that are offline stay listed for a service.
const MAX_OFFLINE: usize = 8;

/// Without a failover time, a claim is taken to outlast its holder by its time to live and this: a new leader counts anew.
const ELECTION: Duration = Duration::from_secs(2);

/// How long the last holder waits at its end for the history to say so.
const LAST_NOTE: Duration = Duration::from_millis(250);

/// A timer that is late by less is no stall, however short the claim: any busy machine has such delays.
const SHORTEST_STALL: Duration = Duration::from_millis(500);

impl Session {
    /// Waits until the candidate has won the service. Safe to cancel.
    pub(crate) async fn stand(
        &self,
        candidate: &Candidate,
        name: &str,
        value: Bytes,
    ) -> Result<ServiceClaim> {
        let queue = Queue::Election.prefix(name).map_err(Error::Refused)?;
        let feed = Feed::open(self.kv(), Some(name)).await?;
        candidate
            .shared
            .machine()
            .placement_mut()
            .begin_session(clock::now());
        candidate.shared.was_out_of_reach(self.ttl());
        let failover = self.kv().failover.map(replica::Failover::time);
        let vanishing = failover
            .filter(|time| *time > self.ttl())
            .unwrap_or(self.ttl() + ELECTION);
        candidate.state().placement_mut().set_vanishing(vanishing);
        let (won, winning) = oneshot::channel();
        let (dismiss, reason) = watch::channel(None);
        let reserver = Reserver::new(self, candidate.state().placement());
        let candidate_task = CandidateTask {
            machine: candidate.machine(),
            reserver,
            shared: Arc::clone(&candidate.shared),
            session: self.clone(),
            name: name.to_owned(),
            queue,
            value,
            feed,
            seat: Seat::Outside,
            place: None,
            published: None,
            start: None,
            won: Some(won),
            dismiss,
        };
        let mut task = JoinSet::new();
        task.spawn(boxed(candidate_task.run()));
        let held = winning.await.map_err(|_| Error::Closed)??;
        let placement = Some(PlacementTask {
            _task: task,
            dismissal: reason,
        });
        Ok(ServiceClaim { held, placement })
    }
}

/// Tells the placement of each outage that the session only just outlasts, and of each stall of this process, until the
/// session ends.
async fn notice_outages(session: &Session, shared: &Shared) {
    let ttl = session.ttl();
    while let Some(until) = session.until() {
        let in_time = until.since(clock::now()).saturating_sub(ttl / 3);
        if in_time.is_zero() {
            shared.was_out_of_reach(ttl);
        }
        let pause = in_time.clamp(ttl / 10, ttl / 4);
        let _timer = StallTimer {
            shared,
            late_at: clock::now() + pause + SHORTEST_STALL.max(ttl / 3),
        };
        tokio::time::sleep(pause).await;
    }
}

/// Reports a stall if it is dropped too late. A long stall ends the session, which may cancel the sleep that is timed.
struct StallTimer<'a> {
    shared: &'a Shared,
    late_at: Time,
}

impl Drop for StallTimer<'_> {
    fn drop(&mut self) {
        let now = clock::now();
        if now > self.late_at {
            self.shared.machine().placement_mut().stalled(now);
            self.shared.changed.notify_one();
        }
    }
}

impl Shared {
    fn was_out_of_reach(&self, ttl: Duration) {
        let mut machine = self.machine();
        machine.placement_mut().was_out_of_reach(ttl, clock::now());
    }
}

struct CandidateTask {
    shared: Arc<Shared>,
    session: Session,
    name: String,
    queue: Bytes,
    value: Bytes,
    feed: Feed,
    machine: String,
    reserver: Reserver,
    seat: Seat,
    /// The entry in the queue, until it is won.
    place: Option<Place>,
    published: Option<CandidateRecord>,
    /// The record of the start, until it is written.
    start: Option<StartRecord>,
    won: Option<oneshot::Sender<Result<Held>>>,
    dismiss: watch::Sender<Option<MoveReason>>,
}

impl CandidateTask {
    async fn run(mut self) {
        let (session, shared) = (self.session.clone(), Arc::clone(&self.shared));
        let name = self.name.clone();
        let error = tokio::select! {
            Err(error) = self.follow() => error,
            never = history::keep(session.kv(), &name, &shared) => match never {},
            () = session.ended() => Error::NoSuchLease,
            () = notice_outages(&session, &shared) => Error::NoSuchLease,
        };
        if let Some(won) = self.won.take() {
            let _ = won.send(Err(error));
        }
    }

    async fn follow(&mut self) -> Result<!> {
        loop {
            let view = self.feed.keys.view(&self.name);
            self.reserver
                .advance(Reservation::new(&self.name, &self.machine, &view))
                .await?;
            let decision = self.decide(&view)?;
            match decision {
                Decision::Start => self.win(&view)?,
                Decision::Join => self.join(&view).await?,
                Decision::Leave => self.leave().await?,
                Decision::Stay | Decision::GiveWay(_) => {
                    let is_published = self.publish(&view).await
                        && self.record_custody(&view).await
                        && self.record_drill().await;
                    if let Decision::GiveWay(reason) = decision {
                        if reason == MoveReason::ShutDown {
                            self.store_last_note(&view).await;
                        }
                        self.shared.has_announced.send_replace(true);
                        self.dismiss.send_replace(Some(reason));
                    }
                    self.wait(is_published).await?;
                }
            }
        }
    }

    fn decide(&mut self, view: &ServiceView) -> Result<Decision> {
        if let Seat::Waiting(token) = self.seat
            && self.feed.queue_revision >= token
            && !view.has_entry(token)
        {
            // An operator has removed the key, or the lease has ended.
            return Err(Error::NoSuchLease);
        }
        let (mut machine, now) = (self.shared.machine(), clock::now());
        let placement = machine.placement_mut();
        placement.set_rival(self.reserver.why_waiting());
        placement.watch_first_entry(view, now);
        if placement.is_superseded(view) {
            self.shared.superseded.send_replace(true);
        }
        self.shared.placed.notify_one();
        self.shared.noted.notify_one();
        let before = placement.awaited();
        let decision = machine.place(view, self.seat, now);
        if let Some(awaited) = machine
            .placement()
            .awaited()
            .filter(|it| before != Some(*it))
        {
            tracing::info!(
                "service {:?} is free: waiting a moment for {awaited}",
                self.name
            );
        }
        Ok(decision)
    }

    async fn wait(&mut self, is_published: bool) -> Result<()> {
        let retry = (!is_published).then(|| clock::now() + RETRY);
        let deadline = self.shared.machine().placement().deadline();
        let deadline = deadline
            .into_iter()
            .chain(retry)
            .chain(self.reserver.deadline())
            .min();
        tokio::select! {
            changed = self.feed.changed() => {
                // After any other error the feed tries again, and the session ends if the cluster stays silent.
                if let Err(error @ (Error::Closed | Error::NoSuchLease)) = changed {
                    return Err(error);
                }
            }
            () = self.shared.changed.notified() => {}
            () = clock::sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => {}
        }
        Ok(())
    }

    /// The record goes first, and on a slow link both share a round trip.
    async fn join(&mut self, view: &ServiceView) -> Result<()> {
        let (session, queue, value) =
            (self.session.clone(), self.queue.clone(), self.value.clone());
        let taking = Place::take(&session, queue, value, 1, Waits::Yes);
        let (_, place) = tokio::join!(biased; self.publish(view), taking);
        let place = place?;
        if place.is_among_first(1) {
            // No entry is before it, so there is no need to wait for the watch.
            self.remember(place.entry.key.clone(), self.value.clone(), place.created);
        }
        self.seat = Seat::Waiting(place.created);
        self.place = Some(place);
        Ok(())
    }

    async fn leave(&mut self) -> Result<()> {
        self.seat = Seat::Outside;
        match self.place.take() {
            Some(mut place) => place.entry.leave().await,
            None => Ok(()),
        }
    }

    fn win(&mut self, view: &ServiceView) -> Result<()> {
        let (Some(mut place), Some(won)) = (self.place.take(), self.won.take()) else {
            return Err(Error::Unexpected);
        };
        let mut machine = self.shared.machine();
        let placement = machine.placement_mut();
        self.start = Some(placement.start(view, place.created, clock::now(), wall_ms()));
        self.seat = Seat::Holding(place.created);
        self.shared.has_announced.send_replace(false);
        // The copy of the queue has shown the entry up to here.
        place.next = place.next.max(self.feed.queue_revision);
        won.send(Ok(Held::new(place))).map_err(|_| Error::Closed)
    }

    /// Writes the records that have changed. Returns whether all are written. A failure stops nothing: without its
    /// record a candidate counts as fit, with the default priority.
    async fn publish(&mut self, view: &ServiceView) -> bool {
        let record = self.shared.machine().placement().record();
        if self.start.is_none() {
            self.start = self.shared.machine().placement_mut().take_return(view);
        }
        if self.published.as_ref() == Some(&record) && self.start.is_none() {
            return true;
        }
        let lease = self.session.lease();
        let (key, value) = (
            ServiceKey::Candidate(lease).of(&self.name),
            to_json(&record),
        );
        let mut actions = vec![Action::put_with(key.clone(), value.clone(), Some(lease))];
        actions.extend(self.other_writes(view));
        let Ok(done) = self.session.kv().act([], actions).await else {
            return false;
        };
        if self.published.replace(record).is_none() {
            // Its first entry may be judged before the watch has brought the record.
            self.remember(key, value, done.revision);
        }
        self.start = None;
        true
    }

    /// Notes end with their process. A successor must not wait for them, and tells of the end by itself.
    async fn store_last_note(&self, view: &ServiceView) {
        let has_notes = self.shared.machine().placement().notes_due().is_some();
        if has_notes && !view.has_successor() {
            let kv = self.session.kv();
            let limit = LAST_NOTE.max(3 * kv.commit_time());
            let _ = tokio::time::timeout(limit, history::store(kv, &self.name, &self.shared)).await;
        }
    }

    /// Advances a drill. Returns whether nothing is left to write.
    async fn record_drill(&self) -> bool {
        let Some((record, revision)) = self.shared.machine().placement().drill_write() else {
            return true;
        };
        let key = ServiceKey::Drill.of(&self.name);
        replace_record(self.session.kv(), key, revision, &record)
            .await
            .is_ok()
    }

    /// Records who has the newest files, for a holder that does not. Returns whether nothing is left to write.
    async fn record_custody(&self, view: &ServiceView) -> bool {
        let Some(custody) = self.shared.machine().placement().custody_for_holder(view) else {
            return true;
        };
        let key = ServiceKey::Custody.of(&self.name);
        replace_record(self.session.kv(), key, view.custody().1, &custody)
            .await
            .is_ok()
    }

    /// The record of the start, and with the session's first write or a new priority the list of machines.
    fn other_writes(&self, view: &ServiceView) -> Vec<Action> {
        let candidacy = self.shared.machine().placement().candidacy().clone();
        // A service that is not permanent leaves no key behind.
        let lease = (!candidacy.is_permanent).then(|| self.session.lease());
        let start = self.start.iter();
        let mut actions: Vec<Action> = start
            .map(|start| Action::put_with(ServiceKey::Start.of(&self.name), to_json(start), lease))
            .collect();
        let known = view.known_priority(&candidacy.machine);
        let is_due = known.map_or(self.published.is_none(), |it| it != candidacy.priority);
        if candidacy.is_permanent && is_due {
            let key = |machine| ServiceKey::Machine(machine).of(&self.name);
            let mut offline = view.offline();
            offline.retain(|machine| *machine != candidacy.machine);
            let forgotten = offline.into_iter().skip(MAX_OFFLINE).take(MAX_OFFLINE);
            actions.extend(forgotten.map(|machine| Action::Delete(KeyRange::Key(key(machine)))));
            let priority = candidacy.priority.to_string();
            actions.push(Action::put(key(&candidacy.machine), priority));
        }
        actions
    }

    /// Puts a key that this session has just created into the copy.
    fn remember(&mut self, key: Bytes, value: Bytes, revision: u64) {
        self.feed.keys.apply(KeyEvent::Put(KeyValue {
            key,
            value,
            created: revision,
            modified: revision,
            version: 1,
            lease: self.session.lease(),
        }));
    }
}

impl Drop for CandidateTask {
    fn drop(&mut self) {
        // The task of a claim that has expired may be dropped only after the next session has begun.
        if !self.session.is_alive() {
            let token = match self.seat {
                Seat::Holding(token) => Some(token),
                Seat::Outside | Seat::Waiting(_) => None,
            };
            self.shared
                .machine()
                .placement_mut()
                .lost_contact(token, clock::now());
        }
        self.shared.has_announced.send_replace(true);
    }
}
