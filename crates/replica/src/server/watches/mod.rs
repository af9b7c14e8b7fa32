//! Delivers changes of the state to local and remote watchers.
//!
//! A local caller asks for each batch of changes. A remote client subscribes once per key range and
//! receives a stream of batches, called *pieces*. The node sends as many unacknowledged pieces as
//! the client has room for, and resends those that are not acknowledged.
//!
//! Every watcher keeps its own position. Lost messages therefore cause neither gaps nor duplicates,
//! and a client can resume at another node. Nothing is buffered for a slow watcher, which catches
//! up from the state's history. A change with thousands of watchers is sent out in portions, to
//! leave time and queue space for consensus.
//!
//! `changes.rs` records the changed keys, `interest.rs` finds their watchers, and `stream.rs`
//! tracks the pieces in flight.

mod changes;
mod interest;
mod stream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::channel::endpoint::Endpoint;
use protocol::name::Name;
use protocol::state::history::cost;
use protocol::state::store::Store;
use protocol::state::{Cursor, KeyRange, Watched};
use protocol::wire::{Body, WatchReply, WatchRequest};
use raft::Time;

use crate::client::requests::Token;
use crate::interface::Effect;
use changes::{Changed, Changes};
use interest::Interest;
use stream::Stream;

/// The most watches that a node serves at once.
const MAX_WATCHES: usize = 16_384;

/// The most watches of one client. This is twice the client's own limit, since the node may learn late that a watch has
/// ended.
const MAX_WATCHES_OF_ONE: usize = 2 * crate::client::watches::MAX_RANGES;

/// The longest time that a client's watch is kept without a new request.
const MAX_HOLD: Duration = Duration::from_mins(1);

/// How long a local caller waits before it gets an empty batch.
const LOCAL_HOLD: Duration = Duration::from_secs(30);

/// The most pieces that are sent in one portion, and the pause before the next portion.
const PORTION: usize = 128;
const PAUSE: Duration = Duration::from_millis(4);

/// The most changes that one step copies for local callers. The last caller's batch may exceed it.
const COPIED: usize = 16_384;

/// A client repeats its request at most this long after an unsolicited position update. Its acknowledgement may be
/// lost, so the watch must last until then.
const ASKS_AGAIN: Duration = Duration::from_secs(21);

/// All watches.
#[derive(Default)]
pub(crate) struct Watches {
    waiting: BTreeMap<Watcher, Waiting>,
    interest: Interest<Watcher>,
    /// The local and the remote watchers that are queued to be served.
    callers: VecDeque<Watcher>,
    clients: VecDeque<Watcher>,
    /// The watchers that get a position update once no change is waiting to be sent.
    places: VecDeque<Watcher>,
    /// Clients are not served before this.
    paused_until: Time,
    /// The times at which watches are served even if nothing has changed.
    timers: BTreeSet<(Time, Watcher)>,
    changes: Changes,
    /// The revision up to which changes were matched with the watches.
    seen: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Watcher {
    Local(Token),
    Remote(Name, u64),
}

struct Waiting {
    range: KeyRange,
    /// The position from which the next changes are read.
    cursor: Cursor,
    /// The watch has missed none of the changes that were last matched with the watches.
    is_caught_up: bool,
    /// The client gets its position even if there are no changes for it.
    tells_place: bool,
    until: Time,
    /// The pieces in flight to the client. `None` for a local caller.
    stream: Option<Stream>,
    is_queued: bool,
    wakes_at: Option<Time>,
}

impl Watches {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn deadline(&self, store: &Store, now: Time) -> Option<Time> {
        let Watches {
            timers,
            callers,
            clients,
            places,
            paused_until,
            changes,
            ..
        } = self;
        let portion = (!clients.is_empty() || !places.is_empty()).then_some(*paused_until);
        let timer = timers.first().map(|(at, _)| *at);
        let places = changes.places_due_at(store);
        let places = places.filter(|_| !self.waiting.is_empty());
        let callers = (!callers.is_empty()).then_some(now);
        [callers, portion, timer, places]
            .into_iter()
            .flatten()
            .min()
    }

    /// Notes the changes of an applied entry.
    pub(crate) fn note_changes(&mut self, store: &Store) {
        self.changes.note(store);
    }

    fn add(&mut self, watcher: Watcher, waiting: Waiting) {
        self.remove(&watcher);
        self.interest.add(watcher.clone(), &waiting.range);
        let until = waiting.until;
        self.waiting.insert(watcher.clone(), waiting);
        self.wake_at(&watcher, until);
        self.wake(&watcher);
    }

    fn remove(&mut self, watcher: &Watcher) {
        if let Some(waiting) = self.waiting.remove(watcher) {
            self.interest.remove(watcher, &waiting.range);
            if let Some(at) = waiting.wakes_at {
                self.timers.remove(&(at, watcher.clone()));
            }
        }
    }

    /// Queues a watcher to be served in this step, or soon.
    fn wake(&mut self, watcher: &Watcher) {
        let Some(waiting) = self.waiting.get_mut(watcher) else {
            return;
        };
        // Unrelated changes may have pushed its old position out of the history.
        waiting.cursor = waiting.place(self.seen);
        waiting.is_caught_up = false;
        if !std::mem::replace(&mut waiting.is_queued, true) {
            let queue = match watcher {
                Watcher::Local(_) => &mut self.callers,
                Watcher::Remote(..) => &mut self.clients,
            };
            queue.push_back(watcher.clone());
        }
    }

    /// Schedules a watcher to be served no later than `at`.
    fn wake_at(&mut self, watcher: &Watcher, at: Time) {
        let Some(waiting) = self.waiting.get_mut(watcher) else {
            return;
        };
        match waiting.wakes_at {
            Some(before) if before <= at => return,
            Some(before) => self.timers.remove(&(before, watcher.clone())),
            None => false,
        };
        waiting.wakes_at = Some(at);
        self.timers.insert((at, watcher.clone()));
    }

    /// Wakes the watches that a change concerns, and those whose time has come.
    fn look(&mut self, store: &Store, now: Time) {
        while let Some((at, watcher)) = self.timers.pop_first() {
            if at > now {
                self.timers.insert((at, watcher));
                break;
            }
            if let Some(waiting) = self.waiting.get_mut(&watcher) {
                waiting.wakes_at = None;
            }
            self.wake(&watcher);
        }
        let concerned: BTreeSet<Watcher> = match self.changes.take(store) {
            Changed::Keys(keys) => self.interest.in_keys(&keys).cloned().collect(),
            Changed::Any => self.waiting.keys().cloned().collect(),
        };
        for watcher in concerned {
            self.wake(&watcher);
        }
        self.seen = Some(store.revision());
        if self
            .changes
            .places_due_at(store)
            .is_some_and(|at| at <= now)
        {
            self.changes.places_told(now);
            self.tell_places(now);
        }
    }

    /// Queues a position update for each idle client. The next leader may no longer have the changes after the position
    /// that the client knows.
    fn tell_places(&mut self, now: Time) {
        if self.places.is_empty() {
            let told = self.waiting.iter();
            let told = told.filter(|(_, waiting)| waiting.may_be_told_its_place(now));
            self.places = told.map(|(watcher, _)| watcher.clone()).collect();
        }
    }

    /// Returns the next client to serve. Changes go first, because thousands of position updates would delay them.
    fn next_client(&mut self, now: Time) -> Option<Watcher> {
        loop {
            if let Some(watcher) = self.next(|watches| &mut watches.clients) {
                return Some(watcher);
            }
            let watcher = self.places.pop_front()?;
            if let Some(waiting) = self.waiting.get_mut(&watcher)
                && waiting.may_be_told_its_place(now)
            {
                waiting.tells_place = true;
                self.wake(&watcher);
            }
        }
    }

    /// Returns the next watcher to serve from a queue.
    fn next(&mut self, queue: impl Fn(&mut Watches) -> &mut VecDeque<Watcher>) -> Option<Watcher> {
        loop {
            let watcher = queue(self).pop_front()?;
            if let Some(waiting) = self.waiting.get_mut(&watcher)
                && std::mem::take(&mut waiting.is_queued)
            {
                return Some(watcher);
            }
        }
    }
}

impl Waiting {
    fn may_be_told_its_place(&self, now: Time) -> bool {
        self.stream.is_some() && self.is_caught_up && now + ASKS_AGAIN < self.until
    }

    /// Returns the position to continue from, given that the changes up to `seen` were matched with the watches.
    fn place(&self, seen: Option<u64>) -> Cursor {
        let matched = seen.filter(|_| self.is_caught_up);
        let behind = matched.map(|seen| Cursor::from(seen + 1));
        self.cursor.max(behind.unwrap_or(self.cursor))
    }
}

/// The watches, with the parts of their node that they use.
pub(crate) struct WatchServer<'a> {
    pub(crate) watches: &'a mut Watches,
    pub(crate) store: &'a Store,
    pub(crate) endpoint: &'a mut Endpoint,
    pub(crate) effects: &'a mut Vec<Effect>,
    pub(crate) witness: bool,
    /// Whether the node has applied any entry.
    pub(crate) has_state: bool,
    pub(crate) now: Time,
}

impl WatchServer<'_> {
    /// Starts a watch for a local caller.
    pub(crate) fn watch(&mut self, token: Token, range: KeyRange, from: Cursor) {
        let watched = match () {
            () if self.witness => Watched::Unavailable,
            () if self.watches.waiting.len() >= MAX_WATCHES => full(),
            () => {
                let until = self.now + LOCAL_HOLD;
                return self.wait_for(Watcher::Local(token), range, from, until, None);
            }
        };
        self.effects.push(Effect::Watched { token, watched });
    }

    pub(crate) fn unwatch(&mut self, token: Token) {
        self.watches.remove(&Watcher::Local(token));
    }

    /// Handles a client's request to start, renew or end a watch, or its acknowledgement.
    pub(crate) fn on_watch(&mut self, client: &Name, request: WatchRequest) {
        let watcher = Watcher::Remote(client.clone(), request.id);
        if request.hold_ms == 0 {
            return self.watches.remove(&watcher);
        }
        let hold = Duration::from_millis(request.hold_ms.into()).min(MAX_HOLD);
        let until = self.now + hold;
        if request.receipt
            && let Some(waiting) = self.watches.waiting.get_mut(&watcher)
            && let Some(stream) = &mut waiting.stream
        {
            stream.confirm(request.from, request.room, self.now);
            waiting.cursor = waiting.cursor.max(request.from);
            waiting.until = until;
            return self.watches.wake(&watcher);
        }
        if let Some(refusal) = self.refuse_watch(client, &watcher, &request) {
            return tell(self.endpoint, &watcher, request.from, refusal);
        }
        let mut place = self.place_of(&watcher, &request);
        // If there are no changes yet, an empty reply tells the client that its watch was accepted.
        let quiet = self.store.changes(&request.range, place);
        if let Watched::Events { events, next } = &quiet
            && events.is_empty()
        {
            place = *next;
            tell(self.endpoint, &watcher, request.from, quiet);
        }
        let stream = Stream::new(&request, self.now);
        self.wait_for(watcher, request.range, place, until, Some(stream));
    }

    /// Returns the position to continue from when a client repeats its request. Unrelated changes may have pushed the
    /// requested position out of the history.
    fn place_of(&self, watcher: &Watcher, request: &WatchRequest) -> Cursor {
        let known = self.watches.waiting.get(watcher);
        let known = known.filter(|waiting| waiting.range == request.range);
        let Some((waiting, stream)) = known.and_then(|known| Some((known, known.stream.as_ref()?)))
        else {
            return request.from;
        };
        match stream.next() <= request.from {
            true => request.from.max(waiting.place(self.watches.seen)),
            false => stream.read_again(request.from),
        }
    }

    fn refuse_watch(
        &self,
        client: &Name,
        watcher: &Watcher,
        request: &WatchRequest,
    ) -> Option<Watched> {
        let fits = request.range.keys_fit(protocol::wire::MAX_KEY);
        if self.witness || !self.has_state || !fits {
            return Some(Watched::Unavailable);
        }
        let waiting = &self.watches.waiting;
        let of_it = Watcher::Remote(client.clone(), 0)..=Watcher::Remote(client.clone(), u64::MAX);
        let is_full =
            waiting.len() >= MAX_WATCHES || waiting.range(of_it).count() >= MAX_WATCHES_OF_ONE;
        (is_full && !waiting.contains_key(watcher)).then(full)
    }

    fn wait_for(
        &mut self,
        watcher: Watcher,
        range: KeyRange,
        cursor: Cursor,
        until: Time,
        stream: Option<Stream>,
    ) {
        let waiting = Waiting {
            range,
            cursor,
            is_caught_up: false,
            tells_place: false,
            until,
            stream,
            is_queued: false,
            wakes_at: None,
        };
        self.watches.add(watcher, waiting);
    }

    /// Sends local callers and remote clients the changes that they watch.
    pub(crate) fn serve(&mut self) {
        if self.watches.waiting.is_empty() {
            // Watches that ended in the step in which they were woken still stand in the queues.
            self.watches.places.clear();
            self.watches.callers.clear();
            self.watches.clients.clear();
            self.watches.changes.stop();
            self.watches.seen = None;
            return;
        }
        // Before anything is applied there is no telling what was changed.
        if !self.has_state {
            return;
        }
        self.watches.look(self.store, self.now);
        let mut copied = 0;
        while copied < COPIED
            && let Some(watcher) = self.watches.next(|watches| &mut watches.callers)
        {
            copied += self.serve_caller(watcher);
        }
        if self.now < self.watches.paused_until {
            return;
        }
        let mut sent = 0;
        while sent < PORTION {
            let Some(watcher) = self.watches.next_client(self.now) else {
                return;
            };
            sent += self.serve_client(&watcher);
        }
        self.watches.paused_until = self.now + PAUSE;
    }

    /// Gives a local caller its changes, or keeps it waiting. Returns the number of changes.
    fn serve_caller(&mut self, watcher: Watcher) -> usize {
        let (Watcher::Local(token), Some(waiting)) =
            (&watcher, self.watches.waiting.get_mut(&watcher))
        else {
            return 0;
        };
        let watched = self.store.changes(&waiting.range, waiting.cursor);
        if let Watched::Events { events, next } = &watched
            && events.is_empty()
            && waiting.until > self.now
        {
            waiting.cursor = *next;
            waiting.is_caught_up = true;
            let until = waiting.until;
            self.watches.wake_at(&watcher, until);
            return 0;
        }
        let copied = match &watched {
            Watched::Events { events, .. } => events.len(),
            _ => 0,
        };
        let token = *token;
        self.effects.push(Effect::Watched { token, watched });
        self.watches.remove(&watcher);
        copied
    }

    /// Sends a client as many pieces as it has room for, and returns their number.
    fn serve_client(&mut self, watcher: &Watcher) -> usize {
        let now = self.now;
        let Some(waiting) = self.watches.waiting.get_mut(watcher) else {
            return 0;
        };
        let Some(stream) = &mut waiting.stream else {
            return 0;
        };
        // A client that still watches asks again by itself.
        if now >= waiting.until {
            self.watches.remove(watcher);
            return 0;
        }
        if stream.again_at().is_some_and(|at| at <= now) {
            waiting.cursor = stream.go_back(now);
        }
        let mut sent = 0;
        let opens_at = loop {
            if let Err(opens_at) = stream.is_open(now) {
                break opens_at;
            }
            let watched = self.store.changes(&waiting.range, waiting.cursor);
            let from = stream.next();
            match &watched {
                Watched::Events { events, next } => {
                    let start = std::mem::replace(&mut waiting.cursor, *next);
                    if events.is_empty() {
                        waiting.is_caught_up = true;
                        if std::mem::take(&mut waiting.tells_place) {
                            tell(self.endpoint, watcher, from, watched);
                            sent += 1;
                        }
                        break None;
                    }
                    let bytes = events.iter().map(cost).sum();
                    stream.sent(start, *next, bytes, now);
                }
                Watched::Compacted { oldest } => {
                    stream.lost(waiting.cursor, Cursor::from(*oldest), now);
                }
                Watched::Unavailable | Watched::Refused(_) => break None,
            }
            tell(self.endpoint, watcher, from, watched);
            sent += 1;
        };
        let wakes = [opens_at, stream.again_at(), Some(waiting.until)];
        let wakes_at = wakes.into_iter().flatten().min();
        self.watches.wake_at(watcher, wakes_at.unwrap_or(now));
        sent
    }
}

fn tell(endpoint: &mut Endpoint, to: &Watcher, from: Cursor, watched: Watched) {
    if let Watcher::Remote(client, id) = to {
        let reply = WatchReply {
            id: *id,
            from,
            watched,
            pushes: true,
        };
        endpoint.send(client, &Body::Watched(reply));
    }
}

fn full() -> Watched {
    let why = format!("a node takes at most {MAX_WATCHES} watches at once");
    Watched::Refused(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_goes_before_thousands_of_places() {
        const QUIET: u64 = 10_000;
        let (mut watches, now) = (Watches::default(), Time(0));
        let watcher = |id| Watcher::Remote(Name::new("client").expect("a name"), id);
        for id in 0..=QUIET {
            let request = WatchRequest {
                id,
                range: KeyRange::Key(id.to_string().into()),
                from: Cursor::from(1),
                hold_ms: 60_000,
                room: Some(1 << 16),
                receipt: false,
            };
            let waiting = Waiting {
                stream: Some(Stream::new(&request, now)),
                range: request.range,
                cursor: request.from,
                is_caught_up: false,
                tells_place: false,
                until: now + MAX_HOLD,
                is_queued: false,
                wakes_at: None,
            };
            watches.add(watcher(id), waiting);
        }
        while let Some(served) = watches.next_client(now) {
            let waiting = watches.waiting.get_mut(&served).expect("it waits");
            waiting.is_caught_up = true;
        }
        watches.tell_places(now);
        assert_eq!(watches.next_client(now), Some(watcher(0)));
        watches.wake(&watcher(QUIET));
        assert_eq!(watches.next_client(now), Some(watcher(QUIET)));
        let others = std::iter::from_fn(|| watches.next_client(now));
        assert_eq!(others.count() as u64, QUIET - 1);
    }
}
