//! Tests the key-value store with many concurrent callers, under faults.
//!
//! Callers on nodes and in clients use transactions, ranges, counters, leases, locks and watches.
//! The checker replays the committed log from `check/` on a model that shares no code with the
//! nodes (`state/model.rs`). It locates each answer in that log, by its revision or its request,
//! and compares it with the model. The checks are:
//!
//! - `state-model`: answers and node revisions match the model, and so do each node's final state
//!   and history.
//! - `state-order`: an answer's revision was current at some time during the request.
//! - `exactly-once`: a request takes effect at most once. It does so exactly once if it was
//!   reported as done, and never if it was reported as not done.
//! - `watch-completeness`: a watch delivers every change in its range once and in order, and
//!   reports `Compacted` only for changes that were compacted.
//! - `lease-expiry`: in true time, no lease ends while its holder may still rely on it.
//! - `lock-exclusion`, `lock-tokens`: a lock never has more holders than it allows, each going by
//!   its own clock, and tokens increase from holder to holder.
//!
//! Once the faults end, locks must be passed on, watches must catch up, and abandoned leases must
//! expire, each within a deadline.

mod judge;
mod locker;
mod model;
#[cfg(test)]
mod tests;

/// What the model is written in.
mod vocabulary {
    pub(super) use replica::*;
}

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raft::{Entry, Index, Time};
use replica::{
    Action, Answer, Comparison, Condition, Cursor, Input, KeyRange, LeaseId, Name, Operation,
    RangeRequest, RequestError, Store, Target, Token, Transaction, Value, Watched, Write,
};

use self::judge::{Judge, mark_in};
use self::locker::{Exit, Habits, Locker, Part, Want};
use self::model::{Model, Outcome, same};
use crate::check::{At, Checker};
use crate::event::{Event, MS, Micros, SECOND};
use crate::plan::Profile;
use crate::rng::Rng;
use crate::world::World;

/// Tokens from here on are for this; the operator's are above, those of single keys below.
pub(crate) const FIRST_TOKEN: u64 = 1 << 62;

/// How often lockers and watchers see to themselves.
const TURN: Micros = 40 * MS;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of the request that makes room: the cluster may not be formed yet.
const MAKE_ROOM: Duration = Duration::from_mins(1);

/// How many leases are used at a time that are no locker's session.
const LEASES: usize = 6;

/// How many locks there are; the last has two places.
const LOCKS: u64 = 3;

/// In quiet times every lock changes hands within this, and a watch tells what was committed.
const LOCK_BOUND: Micros = 15 * SECOND;
const WATCH_BOUND: Micros = 5 * SECOND;

/// In quiet times a lease ends so soon after its time is over by the slowest clock.
const EXPIRY_BOUND: Micros = 2 * SECOND;

/// What is used, and what is known of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    rng: Rng,
    next: u64,
    ask_at: Micros,
    /// Nothing more is asked for.
    rests: bool,
    /// Values are large, so that the state is full at times.
    is_crowded: bool,
    calls: BTreeMap<Token, Call>,
    leases: Vec<LeaseId>,
    lockers: Vec<Seat>,
    watchers: Vec<Watcher>,
    judge: Judge,
}

/// Something that was asked for.
#[derive(Clone, Debug)]
struct Call {
    host: usize,
    life: u64,
    operation: Operation,
    asked: Micros,
    /// By the clock of the host that asked.
    local: Time,
    /// The greatest revision that a caller had been told of.
    floor: u64,
    by: By,
}

#[derive(Clone, Copy, Debug)]
enum By {
    Anyone,
    Locker(usize, Part),
}

/// A locker on a host.
#[derive(Clone, Debug)]
struct Seat {
    host: usize,
    life: u64,
    locker: Locker,
    /// The watch that it waits for.
    watch: Option<(Token, KeyRange, Cursor)>,
    /// It held the lock when it was last looked at.
    held: bool,
}

/// A watch that goes on for good, wherever.
#[derive(Clone, Debug)]
struct Watcher {
    range: KeyRange,
    cursor: Cursor,
    /// Which process was asked, under which token.
    asked: Option<(usize, u64, Token)>,
}

impl State {
    pub(crate) fn new(seed: u64, profile: &Profile) -> State {
        State {
            rng: Rng::new(seed ^ 0x3c6e_f372_fe94_f82b),
            is_crowded: profile.is_crowded(),
            judge: Judge {
                model: Model::new(profile.bounds()),

                ..Judge::default()
            },
            ..State::default()
        }
    }

    /// The revisions that were not made by single keys' callers.
    pub(crate) fn foreign(&self) -> BTreeSet<u64> {
        let made = self.judge.made_by.iter();
        let foreign = made.filter(|(_, write)| match write {
            Write::Put { value, .. } => mark_in(value).is_some(),
            Write::Delete { .. } | Write::CompareAndSwap { .. } => false,
            _ => true,
        });
        foreign.map(|(revision, _)| *revision).collect()
    }

    // What is asked for.

    /// A read of nothing, by which a write is known again.
    fn mark(&mut self) -> Action {
        self.next += 1;
        Action::get(KeyRange::Key(format!("id/{}", self.next).into()))
    }

    fn draw(&mut self) -> Operation {
        match self.rng.below(20) {
            0..=8 => Operation::Write(Write::Transaction(self.draw_transaction())),
            9..=12 => Operation::Range(self.draw_request()),
            13 => {
                self.next += 1;
                let value = self.padded(format!("id/{} put", self.next));
                let (key, lease) = (self.draw_key(), self.draw_lease());
                Operation::Write(Write::Put { key, value, lease })
            }
            14 if self.leases.len() < LEASES => {
                let ttl_ms = self.rng.between(100, 3_000);
                Operation::Write(Write::Grant { ttl_ms })
            }
            15 => Operation::Get(self.draw_key()),
            _ => match self.rng.pick(&self.leases).copied() {
                None => Operation::Leases(LeaseId::NONE),
                Some(lease) => match self.rng.below(8) {
                    0 => Operation::Lease(lease),
                    1 => Operation::Leases(lease),
                    2 => Operation::Write(Write::Revoke(lease)),
                    _ => Operation::KeepAlive(lease),
                },
            },
        }
    }

    fn draw_transaction(&mut self) -> Transaction {
        let conditions = (0..self.rng.below(3)).map(|_| self.draw_condition());
        let conditions = conditions.collect();
        let (mut then, mut otherwise) = (vec![self.mark()], Vec::new());
        for _ in 0..self.rng.between(1, 3) {
            then.push(self.draw_action());
        }
        for _ in 0..self.rng.below(3) {
            otherwise.push(self.draw_action());
        }
        Transaction {
            conditions,
            then,
            otherwise,
        }
    }

    /// Most often one that holds, or has held a moment ago.
    fn draw_condition(&mut self) -> Condition {
        let key = self.draw_key();
        let pair = self.judge.model.pairs().get(&key);
        let number = |of: fn(&replica::KeyValue) -> u64| pair.map_or(0, of);
        let target = match self.rng.below(5) {
            0 => Target::Value(pair.map_or_else(Bytes::new, |pair| pair.value.clone())),
            1 => Target::Version(number(|pair| pair.version)),
            2 => Target::Created(number(|pair| pair.created)),
            3 => Target::Modified(number(|pair| pair.modified)),
            _ => Target::Lease(LeaseId(number(|pair| pair.lease.0))),
        };
        let comparison = match self.rng.below(6) {
            0 => Comparison::NotEqual,
            1 => Comparison::Less,
            2 => Comparison::Greater,
            _ => Comparison::Equal,
        };
        Condition {
            key,
            target,
            comparison,
        }
    }

    fn draw_action(&mut self) -> Action {
        match self.rng.below(8) {
            0..=2 => {
                self.next += 1;
                let (key, lease) = (self.draw_key(), self.draw_lease());
                let value = self.padded(format!("v{}", self.next));
                Action::Put { key, value, lease }
            }
            3 => Action::Delete(self.draw_range()),
            4 | 5 => Action::Get {
                range: self.draw_range(),
                oldest: self.rng.below(3) as u32,
            },
            _ => {
                // Now and then of what is no number.
                let key = match self.rng.below(8) {
                    0 => self.draw_key(),
                    n => format!("s/n{}", n % 2).into(),
                };
                let delta = self.rng.between(0, 9) as i64 - 4;
                Action::Add { key, delta }
            }
        }
    }

    /// A value that may be large where the state is small: eight such values do not fit.
    fn padded(&mut self, value: String) -> Bytes {
        let mut value = value.into_bytes();
        if self.is_crowded {
            value.push(b' ');
            value.resize(value.len() + self.rng.below(3_000) as usize, b'.');
        }
        value.into()
    }

    fn draw_key(&mut self) -> Bytes {
        format!("s/k{}", self.rng.below(8)).into()
    }

    /// Now and then one that is no more.
    fn draw_lease(&mut self) -> Option<LeaseId> {
        match self.rng.below(20) {
            0..=9 => None,
            10 => Some(LeaseId(self.rng.between(1, 50))),
            _ => self.rng.pick(&self.leases).copied(),
        }
    }

    fn draw_range(&mut self) -> KeyRange {
        match self.rng.below(6) {
            0..=2 => KeyRange::Key(self.draw_key()),
            3 => KeyRange::Prefix("s/n".into()),
            4 => KeyRange::Prefix(Bytes::from("s/k")),
            _ => {
                let (from, to) = (self.draw_key(), self.draw_key());
                let to = self.rng.chance(0.8).then_some(Value(to));
                KeyRange::Interval { from, to }
            }
        }
    }

    fn draw_request(&mut self) -> RangeRequest {
        let range = match self.rng.below(4) {
            0 => KeyRange::Prefix(Bytes::new()),
            1 => KeyRange::Prefix("_/".into()),
            _ => self.draw_range(),
        };
        RangeRequest {
            range,
            after: self.rng.chance(0.3).then(|| Value(self.draw_key())),
            limit: self.rng.below(4) as u32,
            keys_only: self.rng.chance(0.2),
            count_only: self.rng.chance(0.2),
        }
    }

    /// Something to watch, from now or from long ago.
    fn draw_watcher(&mut self) -> Watcher {
        let range = match self.rng.below(5) {
            0 => KeyRange::Prefix(Bytes::new()),
            1 => KeyRange::Prefix("_/".into()),
            2 => KeyRange::Prefix("s/".into()),
            _ => self.draw_range(),
        };
        Watcher {
            range,
            cursor: self.draw_cursor(),
            asked: None,
        }
    }

    fn draw_cursor(&mut self) -> Cursor {
        let newest = self.judge.floor + 1;
        let back = match self.rng.below(3) {
            0 => 0,
            1 => self.rng.below(20),
            _ => self.rng.below(newest),
        };
        Cursor {
            revision: newest.saturating_sub(back).max(1),
            skip: self.rng.below(3) as u32,
        }
    }

    fn draw_habits(&mut self, max_ttl_ms: u64) -> Habits {
        let lock = self.rng.below(LOCKS);
        Habits {
            lock,
            permits: if lock + 1 == LOCKS { 2 } else { 1 },
            ttl_ms: self.rng.between(300, max_ttl_ms.max(300)),
            holds: Duration::from_millis(self.rng.between(1, 1_500)),
            rests: Duration::from_millis(self.rng.between(1, 500)),
        }
    }

    fn draw_exit(&mut self) -> Exit {
        match self.rng.below(8) {
            0 => Exit::Silence,
            1 | 2 => Exit::Revoke,
            _ => Exit::Release,
        }
    }
}

impl World {
    pub(crate) fn begin_state(&mut self) {
        let Profile {
            state_every,
            lockers,
            watchers,
            max_ttl,
            ..
        } = self.plan.profile;
        if state_every == 0 {
            return;
        }
        let max_ttl_ms = max_ttl / MS;
        for _ in 0..lockers {
            let host = self.state.rng.below(self.spare() as u64) as usize;
            let habits = self.state.draw_habits(max_ttl_ms);
            self.state.lockers.push(Seat {
                host,
                life: 0,
                locker: Locker::new(habits, Time(0)),
                watch: None,
                held: false,
            });
        }
        for _ in 0..watchers {
            let watcher = self.state.draw_watcher();
            self.state.watchers.push(watcher);
        }
        self.queue.push(SECOND, Event::State);
    }

    pub(crate) fn uses_state(&self) -> bool {
        self.plan.profile.state_every > 0
    }

    /// The revisions that the committed log has skipped, as in [`Model::skipped`].
    pub(crate) fn skipped_revisions(&self) -> BTreeMap<u64, u64> {
        if self.uses_state() {
            return self.state.judge.model.skipped.clone();
        }
        let mut model = Model::new(self.plan.profile.bounds());
        for entry in self.judge().committed(Index(1)) {
            model.apply(&entry);
        }
        model.skipped
    }

    /// Lockers and watchers take their turn, and a caller may ask for something.
    pub(crate) fn state_turn(&mut self) {
        self.queue.push(self.now + TURN, Event::State);
        let hosts = &self.hosts;
        let lives = |call: &Call| hosts[call.host].life == call.life;
        self.state.calls.retain(|_, call| lives(call));
        for seat in 0..self.state.lockers.len() {
            self.poll_locker(seat);
        }
        for watcher in 0..self.state.watchers.len() {
            self.poll_watcher(watcher);
        }
        if self.state.rests || self.now < self.state.ask_at {
            return;
        }
        let wait = self.state.rng.exponential(self.plan.profile.state_every);
        self.state.ask_at = self.plan.profile.calls_at(self.now + wait);
        let askers = self.live_hosts();
        if let Some(host) = self.state.rng.pick(&askers).copied() {
            let operation = self.state.draw();
            self.ask_for(host, operation, TIMEOUT, By::Anyone);
        }
    }

    fn ask_for(&mut self, host: usize, operation: Operation, timeout: Duration, by: By) {
        let token = self.state_token();
        let h = &self.hosts[host];
        let call = Call {
            host,
            life: h.life,
            operation: operation.clone(),
            asked: self.now,
            local: h.clock.read(self.now),
            floor: self.state.judge.floor,
            by,
        };
        self.state.calls.insert(token, call);
        self.trace(host, || {
            format!("state {}: {operation:?}", token.0 - FIRST_TOKEN)
        });
        let request = Input::request(token, operation, timeout);
        self.arrive(host, request);
    }

    fn state_token(&mut self) -> Token {
        self.state.next += 1;
        Token(FIRST_TOKEN + self.state.next)
    }

    /// What came of something that was asked for.
    pub(crate) fn state_done(&mut self, token: Token, result: Result<Answer, RequestError>) {
        let Some(call) = self.state.calls.remove(&token) else {
            return;
        };
        let name = self.hosts[call.host].name.clone();
        let at = At::new(self.now, call.host, &name);
        self.state.judge.answered(at, &call, &result);
        if let Err(RequestError::Full(_)) = &result {
            self.happened("refused by a full state");
        }
        match call.by {
            By::Anyone => self.state.keep_lease(&call.operation, &result),
            By::Locker(seat, part) => {
                let mark = self.state.mark();
                let local = self.hosts[call.host].clock.read(self.now);
                let locker = &mut self.state.lockers[seat].locker;
                let wants = locker.on_done(part, call.local, &result, local, mark);
                self.looks_at_locker(seat);
                self.want(seat, wants);
            }
        }
    }

    /// An answer to a caller of single keys.
    pub(crate) fn single_done(
        &mut self,
        operation: &Operation,
        result: &Result<Answer, RequestError>,
    ) {
        if self.uses_state()
            && let Ok(done) = result
        {
            let at = At {
                now: self.now,
                host: 0,
                name: "a caller",
            };
            self.state.judge.single(at, operation, done);
        }
    }

    // Locks.

    fn poll_locker(&mut self, seat: usize) {
        let Seat { host, life, .. } = self.state.lockers[seat];
        let h = &self.hosts[host];
        if h.process.is_none() || h.paused {
            return;
        }
        let (now, lives) = (h.clock.read(self.now), h.life);
        if life != lives {
            let max_ttl_ms = self.plan.profile.max_ttl / MS;
            let habits = self.state.draw_habits(max_ttl_ms);
            self.state.lockers[seat] = Seat {
                host,
                life: lives,
                locker: Locker::new(habits, now),
                watch: None,
                held: false,
            };
        }
        // Between two bursts an idle locker lets its session end.
        let calls_later = !self.faults_end && self.plan.profile.calls_at(self.now) > self.now;
        let is_idle = self.state.lockers[seat].locker.is_idle();
        if self.state.rests || (calls_later && is_idle) {
            return;
        }
        let (exit, mark) = (self.state.draw_exit(), self.state.mark());
        let wants = self.state.lockers[seat].locker.poll(now, exit, mark);
        self.looks_at_locker(seat);
        self.want(seat, wants);
    }

    fn want(&mut self, seat: usize, wants: Vec<Want>) {
        let host = self.state.lockers[seat].host;
        for want in wants {
            match want {
                Want::Ask(part, operation, timeout) => {
                    self.ask_for(host, operation, timeout, By::Locker(seat, part));
                }
                Want::Watch(range, from) => {
                    let token = self.state_token();
                    self.state.lockers[seat].watch = Some((token, range.clone(), from));
                    self.arrive(host, Input::Watch { token, range, from });
                }
            }
        }
    }

    /// The holder of a lock is alone with it, or one of as many as it has places for.
    fn looks_at_locker(&mut self, seat: usize) {
        let holds = |seat: &Seat| {
            let h = &self.hosts[seat.host];
            let lives = h.process.is_some() && h.life == seat.life;
            let local = h.clock.read(self.now);
            seat.locker.holds(local).filter(|_| lives)
        };
        let one = &self.state.lockers[seat];
        let token = holds(one);
        let taken = token.is_some() && !one.held;
        self.state.lockers[seat].held = token.is_some();
        let Some(token) = token.filter(|_| taken) else {
            return;
        };
        let one = &self.state.lockers[seat];
        let Habits { lock, permits, .. } = one.locker.habits;
        let same = |other: &&Seat| other.locker.habits.lock == lock;
        let all = self.state.lockers.iter().filter(same);
        let holders: Vec<(usize, u64)> = all
            .filter_map(|seat| Some((seat.host, holds(seat)?)))
            .collect();
        let at = At::new(self.now, one.host, &self.hosts[one.host].name);
        self.trace(one.host, || format!("holds lock {lock} with token {token}"));
        self.state.judge.took(at, lock, permits, token, &holders);
        self.happened("lock taken");
    }

    // Watches.

    fn poll_watcher(&mut self, watcher: usize) {
        let asked = self.state.watchers[watcher].asked;
        if let Some((host, life, token)) = asked {
            let goes_on = self.hosts[host].life == life && self.hosts[host].process.is_some();
            let moves = !self.state.rests && self.state.rng.chance(0.002);
            if goes_on && !moves {
                return;
            }
            self.state.watchers[watcher].asked = None;
            if goes_on {
                self.arrive(host, Input::Unwatch(token));
            }
            if !self.state.rests && self.state.rng.chance(0.2) {
                let cursor = self.state.draw_cursor();
                self.state.watchers[watcher].cursor = cursor;
            }
        }
        let askers = self.live_hosts();
        if let Some(host) = self.state.rng.pick(&askers).copied() {
            self.ask_watch(watcher, host);
        }
    }

    fn ask_watch(&mut self, watcher: usize, host: usize) {
        let token = self.state_token();
        let life = self.hosts[host].life;
        let one = &mut self.state.watchers[watcher];
        one.asked = Some((host, life, token));
        let (range, from) = (one.range.clone(), one.cursor);
        self.trace(host, || format!("watches {range:?} from {from:?}"));
        self.arrive(host, Input::Watch { token, range, from });
    }

    /// What a watch has seen.
    pub(crate) fn state_watched(&mut self, host: usize, token: Token, watched: &Watched) {
        let name = self.hosts[host].name.clone();
        let at = At::new(self.now, host, &name);
        let mine = |watcher: &Watcher| watcher.asked.is_some_and(|(_, _, asked)| asked == token);
        if let Some(n) = self.state.watchers.iter().position(mine) {
            let watcher = &self.state.watchers[n];
            let (range, from) = (watcher.range.clone(), watcher.cursor);
            self.state.judge.watched(at, &range, from, watched);
            match watched {
                Watched::Events { events, next } => {
                    self.state.watchers[n].cursor = *next;
                    if !events.is_empty() {
                        self.happened("watch told of changes");
                    }
                    return self.ask_watch(n, host);
                }
                Watched::Compacted { oldest } => {
                    self.happened("watch told of compaction");
                    self.state.watchers[n].cursor = Cursor::from(*oldest);
                }
                Watched::Unavailable | Watched::Refused(_) => {}
            }
            self.state.watchers[n].asked = None;
            return;
        }
        let waits = |seat: &Seat| seat.watch.as_ref().is_some_and(|(t, _, _)| *t == token);
        if let Some(seat) = self.state.lockers.iter().position(waits) {
            let watch = self.state.lockers[seat].watch.take();
            let (_, range, from) = watch.expect("it waits");
            self.state.judge.watched(at, &range, from, watched);
            let local = self.hosts[host].clock.read(self.now);
            let wants = self.state.lockers[seat].locker.on_watched(watched, local);
            self.looks_at_locker(seat);
            self.want(seat, wants);
        }
    }

    // The log.

    /// More of the log is committed.
    pub(crate) fn state_learns(&mut self, host: usize, entries: impl IntoIterator<Item = Entry>) {
        let name = self.hosts[host].name.clone();
        let at = At::new(self.now, host, &name);
        for entry in entries {
            self.state.judge.learn(at, &entry);
        }
    }

    /// A node has applied so much.
    pub(crate) fn check_revision(&self, host: usize, applied: Index, revision: u64) {
        if !self.uses_state() {
            return;
        }
        let at = At::new(self.now, host, &self.hosts[host].name);
        self.state.judge.applied(at, applied, revision);
    }

    pub(crate) fn state_is_behind(&self, commits: u64) -> bool {
        self.uses_state() && self.state.judge.model.applied().0 < commits
    }

    /// The first entry that the model has not seen.
    pub(crate) fn state_next(&self) -> Index {
        self.state.judge.model.applied() + 1
    }

    // The quiet phase.

    /// An operator deletes the large values. From now on there is room for every write.
    pub(crate) fn make_room(&mut self) {
        if !std::mem::take(&mut self.state.is_crowded) {
            return;
        }
        let hosts = self.live_hosts();
        let Some(host) = hosts.first().copied() else {
            return;
        };
        let transaction = Transaction::of([
            self.state.mark(),
            Action::Delete(KeyRange::Prefix("s/".into())),
        ]);
        let operation = Operation::Write(Write::Transaction(transaction));
        self.ask_for(host, operation, MAKE_ROOM, By::Anyone);
    }

    /// All has healed: locks are passed on, watches tell everything, leases end.
    pub(crate) fn check_state(&mut self) {
        if !self.uses_state() {
            return;
        }
        let began = self.now;
        self.run_until(began + LOCK_BOUND);
        let wanted: BTreeSet<u64> = self
            .state
            .lockers
            .iter()
            .map(|s| s.locker.habits.lock)
            .collect();
        for lock in wanted {
            let taken = self.state.judge.taken_at.get(&lock);
            assert!(
                taken.is_some_and(|at| *at >= began),
                "no locker took lock {lock} in {LOCK_BOUND} us of quiet, last at {taken:?}"
            );
        }
        self.state.rests = true;
        let slowest = 1_000_000 + self.plan.profile.drift_ppm;
        let longest = self.plan.profile.max_ttl.max(3 * SECOND) * slowest / 1_000_000;
        // What was asked for is answered within a moment; its time begins then.
        self.run_until(self.now + 2 * SECOND + longest + EXPIRY_BOUND);
        let leases = self.state.judge.model.leases().iter();
        // Those under which leaders remember requests live longer.
        let over = |(_, ttl_ms): &(&LeaseId, &u64)| **ttl_ms * MS <= longest;
        let leases: Vec<_> = leases.filter(over).collect();
        assert!(leases.is_empty(), "{leases:?} outlive their time");
        self.run_until(self.now + WATCH_BOUND);
        let due = self.now - WATCH_BOUND;
        for watcher in &self.state.watchers {
            if let Some(missed) = self.state.judge.owed(watcher, due) {
                panic!("{watcher:?} was not told of {missed} in quiet");
            }
        }
        for replica in self.hosts.iter().filter_map(|host| host.replica()) {
            self.state
                .judge
                .check_store(replica.name(), replica.store());
        }
    }
}

impl State {
    fn keep_lease(&mut self, operation: &Operation, result: &Result<Answer, RequestError>) {
        match (operation, result) {
            (Operation::Write(Write::Grant { .. }), Ok(Answer::Granted(grant))) => {
                self.leases.push(grant.lease);
            }
            (
                Operation::KeepAlive(lease) | Operation::Write(Write::Revoke(lease)),
                Err(RequestError::NoSuchLease),
            ) => self.leases.retain(|kept| kept != lease),
            _ => {}
        }
    }
}
