//! A client's watches: one question for each range, and the pieces that a node sends to it.
//!
//! ```text
//! client                                             node
//!   │ ── Watch { from 7, room 256 KiB } ──────────────►│  heard: nothing yet, or the first piece
//!   │ ◄────────────────── Watched { 7..9 } ────────────│
//!   │ ◄────────────────── Watched { 9..12 } ───────────│  as they come to be, while there is room
//!   │ ── Watch { from 12, receipt } ──────────────────►│  not for each piece
//! ```
//!
//! A piece that does not go on where the last one ended shows that one was lost: the client asks again from
//! there.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::state::bounds::MAX_HISTORY;
use protocol::state::history::cost;
use protocol::state::{Cursor, KeyRange, Watched};
use protocol::wire::{WatchReply, WatchRequest};
use raft::{Rng, Time};

use crate::client::feed::{Arrival, Feed, WINDOW};
use crate::client::requests::Token;

/// How many ranges a client watches at once. Watches of the same range count once.
pub(crate) const MAX_RANGES: usize = 256;

/// After how long a node that has nothing to tell is asked again, at the latest.
const RENEW: Duration = Duration::from_secs(20);

/// How often callers learn that there is nothing for them up to now: where they would go on elsewhere.
const PROGRESS: Duration = Duration::from_secs(15);

/// How long a node keeps a question.
const HOLD: Duration = Duration::from_secs(30);

/// How soon a question without an answer is asked again; doubled twice.
const AGAIN: Duration = Duration::from_millis(250);

/// How long a node may say that it has no answer before the callers are told.
const PATIENCE: Duration = Duration::from_secs(10);

/// How soon a receipt goes out, and by how much more at random: many clients hear at the same moment.
const RECEIPT: Duration = Duration::from_millis(75);

/// After how many bytes, or pieces, a receipt goes out at once.
const RECEIPT_BYTES: usize = WINDOW / 4;
const RECEIPT_PIECES: usize = 32;

/// How long a range is followed that no caller asks for, once it changes no more.
const IDLE: Duration = Duration::from_secs(5);

/// And while it goes on changing: a caller may be slow, or gone.
const UNREAD: Duration = Duration::from_mins(1);

/// The ranges that one client watches.
pub(crate) struct ClientWatches {
    followed: BTreeMap<u64, Followed>,
    last_id: u64,
    /// What nodes need no longer send.
    ended: Vec<WatchRequest>,
    rng: Rng,
}

struct Followed {
    feed: Feed,
    /// When to ask, again or for the first time.
    ask_at: Time,
    /// The node may have forgotten the question: it is asked again, whatever still arrives of its answers.
    asks_anew: bool,
    /// How often it was asked since the last answer.
    times: u32,
    /// The node has answered, and keeps sending until it is told to stop.
    is_accepted: bool,
    /// What arrived since the node was last told how far we are.
    unconfirmed: Unconfirmed,
    /// The node has had no answer since then.
    unavailable_since: Option<Time>,
    /// No caller has asked or waited since then.
    idle_since: Time,
    /// When changes last arrived.
    changed_at: Time,
    /// When the callers were last told how far there is nothing for them.
    progress_at: Time,
}

#[derive(Default)]
struct Unconfirmed {
    bytes: usize,
    pieces: usize,
    due_at: Option<Time>,
}

impl ClientWatches {
    pub(crate) fn new(seed: u64) -> ClientWatches {
        ClientWatches {
            followed: BTreeMap::new(),
            last_id: 0,
            ended: Vec::new(),
            rng: Rng::new(seed),
        }
    }

    /// A caller wants the changes of a range from a cursor on; its answer, where there is one already.
    pub(crate) fn ask(
        &mut self,
        token: Token,
        range: KeyRange,
        from: Cursor,
        now: Time,
    ) -> Option<Watched> {
        let fits = |followed: &&mut Followed| {
            *followed.feed.range() == range && followed.feed.covers(from)
        };
        let known = self.followed.values_mut().filter(fits);
        if let Some(followed) = known.max_by_key(|followed| followed.feed.end()) {
            followed.idle_since = now;
            let had_room = followed.feed.room() > WINDOW / 2;
            let answer = followed.feed.ask(token, from);
            // The node may have stopped for want of room.
            if followed.is_accepted && !had_room && followed.feed.room() > WINDOW / 2 {
                followed.unconfirmed.due_at = Some(now);
            }
            return answer;
        }
        if self.followed.len() >= MAX_RANGES && !self.make_room() {
            let why = format!("a client watches at most {MAX_RANGES} ranges of keys at once");
            return Some(Watched::Refused(why));
        }
        let mut feed = Feed::new(range, from);
        let answer = feed.ask(token, from);
        self.last_id += 1;
        self.followed.insert(self.last_id, Followed::new(feed, now));
        answer
    }

    /// Ends what no caller has asked for the longest.
    fn make_room(&mut self) -> bool {
        let idle = self.followed.iter().filter(|(_, f)| !f.feed.has_callers());
        let longest = idle.min_by_key(|(_, followed)| followed.idle_since);
        let id = longest.map(|(id, _)| *id);
        id.is_some_and(|id| self.end(id).is_some())
    }

    /// Follows a range no longer, and has its node told.
    fn end(&mut self, id: u64) -> Option<Feed> {
        let followed = self.followed.remove(&id)?;
        self.ended.extend(followed.goodbye(id));
        Some(followed.feed)
    }

    pub(crate) fn forget(&mut self, token: Token) {
        for followed in self.followed.values_mut() {
            followed.feed.forget(token);
        }
    }

    /// The same node is asked anew: it may have forgotten, or its answers may be lost.
    pub(crate) fn ask_again(&mut self, now: Time) {
        for followed in self.followed.values_mut() {
            followed.ask_at = now;
            followed.asks_anew = true;
            followed.times = 0;
        }
    }

    /// Another node is asked from now on; what the one before it need no longer send.
    pub(crate) fn turn(&mut self, now: Time) -> Vec<WatchRequest> {
        let mut ended = std::mem::take(&mut self.ended);
        // Under new ids: what is said to end would else end what is asked anew, where a node leads again.
        for (id, followed) in std::mem::take(&mut self.followed) {
            ended.extend(followed.goodbye(id));
            self.last_id += 1;
            let followed = Followed::new(followed.feed, now);
            self.followed.insert(self.last_id, followed);
        }
        ended
    }

    /// Returns the requests and acknowledgements that are due, and whether any of them repeats an unanswered request.
    pub(crate) fn due(&mut self, now: Time) -> (Vec<WatchRequest>, bool) {
        let is_idle = |f: &Followed| !f.feed.has_callers() && f.idle_at() <= now;
        let idle = self.followed.iter().filter(|(_, f)| is_idle(f));
        for id in idle.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end(id);
        }
        let (mut due, mut unheard) = (std::mem::take(&mut self.ended), false);
        for (id, followed) in &mut self.followed {
            let is_due = followed.asks_anew || followed.ask_at <= now;
            let asks = followed.feed.has_callers() && is_due;
            let confirms = followed.unconfirmed.due_at.is_some_and(|at| at <= now);
            if !asks && !confirms {
                continue;
            }
            if asks {
                unheard |= followed.times > 0;
                let wait = AGAIN.saturating_mul(1 << followed.times.min(2));
                followed.ask_at = now + wait + self.rng.below(wait / 4);
                followed.asks_anew = false;
                followed.times += 1;
            }
            followed.unconfirmed = Unconfirmed::default();
            due.push(followed.request(*id, !asks));
        }
        (due, unheard)
    }

    /// Takes what a node says; what the callers are to be told.
    pub(crate) fn on_reply(&mut self, reply: WatchReply, now: Time) -> Vec<(Token, Watched)> {
        let WatchReply {
            id, from, watched, ..
        } = reply;
        let Some(followed) = self.followed.get_mut(&id) else {
            return Vec::new();
        };
        let is_quiet = match watched {
            Watched::Events { events, next } => {
                let is_quiet = events.is_empty();
                let is_unasked = followed.times == 0;
                let passed = next.revision.saturating_sub(followed.feed.end().revision);
                let bytes = events.iter().map(cost).sum();
                let arrival = followed.feed.arrive(from, events, next);
                if arrival == Arrival::AfterAGap {
                    followed.ask_soon(now);
                    return Vec::new();
                }
                followed.heard(now);
                if is_quiet {
                    followed.ask_at = now + renewal(passed);
                }
                // A node goes on only while it hears of us: what it says unasked is confirmed.
                let is_confirmed = !is_quiet || is_unasked && arrival == Arrival::New;
                if is_confirmed {
                    let more = self.rng.below(RECEIPT);
                    followed.unconfirmed.add(bytes, now, more);
                }
                is_quiet
            }
            Watched::Unavailable => {
                let since = *followed.unavailable_since.get_or_insert(now);
                if now.since(since) < PATIENCE {
                    return Vec::new();
                }
                let why =
                    "the node that leads has no state to watch, or as many watches as it takes";
                return self.refuse(id, why);
            }
            Watched::Refused(why) => return self.refuse(id, &why),
            Watched::Compacted { oldest } if followed.feed.end().revision < oldest => {
                return self.compact(id, oldest, now);
            }
            Watched::Compacted { .. } => {
                followed.ask_soon(now);
                return Vec::new();
            }
        };
        if is_quiet && now < followed.progress_at + PROGRESS {
            return Vec::new();
        }
        if followed.feed.has_callers() {
            followed.idle_since = now;
        }
        match is_quiet {
            true => {
                followed.progress_at = now;
                followed.feed.progress()
            }
            false => {
                followed.changed_at = now;
                followed.feed.answers()
            }
        }
    }

    /// Ends all watches, and returns the callers that were waiting.
    pub(crate) fn end_all(&mut self) -> Vec<Token> {
        let ids: Vec<u64> = self.followed.keys().copied().collect();
        ids.into_iter()
            .filter_map(|id| self.end(id))
            .flat_map(Feed::into_callers)
            .collect()
    }

    fn refuse(&mut self, id: u64, why: &str) -> Vec<(Token, Watched)> {
        let callers = self.end(id).into_iter().flat_map(Feed::into_callers);
        let refuse = |token| (token, Watched::Refused(why.to_owned()));
        callers.map(refuse).collect()
    }

    fn compact(&mut self, id: u64, oldest: u64, now: Time) -> Vec<(Token, Watched)> {
        let Some(feed) = self.end(id) else {
            return Vec::new();
        };
        let (gone, goes_on) = feed.compact(oldest);
        if let Some(feed) = goes_on {
            self.last_id += 1;
            self.followed.insert(self.last_id, Followed::new(feed, now));
        }
        let tell = |token| (token, Watched::Compacted { oldest });
        gone.into_iter().map(tell).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadline = |followed: &Followed| {
            let next = match followed.feed.has_callers() {
                true => followed.ask_at,
                false => followed.idle_at(),
            };
            followed.unconfirmed.due_at.map_or(next, |at| at.min(next))
        };
        self.followed.values().map(deadline).min()
    }
}

impl Followed {
    fn new(feed: Feed, now: Time) -> Followed {
        Followed {
            feed,
            ask_at: now,
            asks_anew: false,
            times: 0,
            is_accepted: false,
            unconfirmed: Unconfirmed::default(),
            unavailable_since: None,
            idle_since: now,
            changed_at: now,
            progress_at: now,
        }
    }

    /// When it ends, unless a caller asks or waits.
    fn idle_at(&self) -> Time {
        let quiet = self.idle_since.max(self.changed_at) + IDLE;
        quiet.min(self.idle_since + UNREAD)
    }

    fn heard(&mut self, now: Time) {
        self.is_accepted = true;
        self.times = 0;
        self.unavailable_since = None;
        self.ask_at = now + RENEW;
    }

    /// Asks now, unless a question is on its way.
    fn ask_soon(&mut self, now: Time) {
        if self.times == 0 {
            self.ask_at = now;
        }
    }

    fn request(&self, id: u64, receipt: bool) -> WatchRequest {
        WatchRequest {
            id,
            range: self.feed.range().clone(),
            from: self.feed.end(),
            hold_ms: HOLD.as_millis() as u32,
            room: Some(self.feed.room() as u32),
            receipt,
        }
    }

    /// Tells a node that would go on sending to stop.
    fn goodbye(&self, id: u64) -> Option<WatchRequest> {
        let goodbye = WatchRequest {
            hold_ms: 0,
            ..self.request(id, true)
        };
        self.is_accepted.then_some(goodbye)
    }
}

impl Unconfirmed {
    fn add(&mut self, bytes: usize, now: Time, more: Duration) {
        self.bytes += bytes;
        self.pieces += 1;
        let is_much = self.bytes >= RECEIPT_BYTES || self.pieces >= RECEIPT_PIECES;
        let due_at = if is_much { now } else { now + RECEIPT + more };
        self.due_at = Some(self.due_at.map_or(due_at, |at| at.min(due_at)));
    }
}

/// How soon to renew a watch whose last reply skipped so many revisions. Its position must stay within the history of the
/// next leader, even if the node's own position updates are lost.
fn renewal(passed: u64) -> Duration {
    let share = MAX_HISTORY as u64 / 4;
    let parts = u32::try_from(passed / share).unwrap_or(u32::MAX);
    (RENEW / parts.saturating_add(1)).max(Duration::from_secs(1))
}
