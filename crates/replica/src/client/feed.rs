//! What a client hears of one range, for all its callers that watch that range.
//!
//! Pieces arrive in order and without gaps. Each caller reads at its own place and asks again when it has
//! read; what the fastest has taken is kept for a moment, so that the others need not ask a node for it.
//! Callers that fall further behind read in a feed of their own.

use std::collections::{BTreeMap, VecDeque};

use protocol::state::history::cost;
use protocol::state::{Cursor, KeyEvent, KeyRange, MAX_ANSWER_BYTES, Watched};

use crate::client::requests::Token;

/// How many bytes may arrive before any caller has taken them.
pub(super) const WINDOW: usize = 256 << 10;

/// How many bytes are kept after the fastest caller has taken them.
const KEPT: usize = 64 << 10;

pub(super) struct Feed {
    range: KeyRange,
    pieces: VecDeque<Piece>,
    /// What the pieces hold.
    bytes: usize,
    /// Where the next piece goes on: all changes before it have arrived.
    end: Cursor,
    /// How far the fastest caller has read.
    taken: Cursor,
    callers: BTreeMap<Token, Cursor>,
}

/// Changes from a cursor up to where the next piece begins.
struct Piece {
    from: Cursor,
    events: Vec<KeyEvent>,
    bytes: usize,
}

/// What an arriving piece is to the feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It goes on where the last one ended.
    New,
    /// All of it has arrived before.
    Known,
    /// One before it was lost.
    AfterAGap,
}

impl Feed {
    pub(super) fn new(range: KeyRange, from: Cursor) -> Feed {
        Feed {
            range,
            pieces: VecDeque::new(),
            bytes: 0,
            end: from,
            taken: from,
            callers: BTreeMap::new(),
        }
    }

    pub(super) fn range(&self) -> &KeyRange {
        &self.range
    }

    pub(super) fn end(&self) -> Cursor {
        self.end
    }

    /// Whether a caller that reads from `from` on misses nothing here.
    pub(super) fn covers(&self, from: Cursor) -> bool {
        let start = self.pieces.front().map_or(self.end, |piece| piece.from);
        // Inside a revision only those places are known at which a piece ended.
        let is_known = || from == self.end || self.pieces.iter().any(|piece| piece.from == from);
        from >= start && (from.skip == 0 || is_known())
    }

    /// What a caller can read from `from` on; where there is nothing yet, it waits.
    pub(super) fn ask(&mut self, token: Token, from: Cursor) -> Option<Watched> {
        let answer = self.answer(token, from);
        self.let_go();
        answer
    }

    fn answer(&mut self, token: Token, from: Cursor) -> Option<Watched> {
        let (events, next) = self.read(from);
        if events.is_empty() {
            self.callers.insert(token, next);
            return None;
        }
        Some(Watched::Events { events, next })
    }

    pub(super) fn forget(&mut self, token: Token) {
        self.callers.remove(&token);
    }

    pub(super) fn has_callers(&self) -> bool {
        !self.callers.is_empty()
    }

    /// How many more bytes may be on their way.
    pub(super) fn room(&self) -> usize {
        let untaken = self.pieces.range(self.place(self.taken)..);
        let bytes: usize = untaken.map(|piece| piece.bytes).sum();
        WINDOW.saturating_sub(bytes)
    }

    /// Takes the changes from `from` up to `next`.
    pub(super) fn arrive(&mut self, from: Cursor, events: Vec<KeyEvent>, next: Cursor) -> Arrival {
        if next <= self.end {
            return Arrival::Known;
        }
        if from > self.end || from < self.end && self.end.skip > 0 {
            return Arrival::AfterAGap;
        }
        let mut events = events;
        if from < self.end {
            events.retain(|event| event.revision() >= self.end.revision);
        }
        if !events.is_empty() {
            let bytes = events.iter().map(cost).sum();
            let from = self.end;
            self.bytes += bytes;
            self.pieces.push_back(Piece {
                from,
                events,
                bytes,
            });
        }
        self.end = next;
        Arrival::New
    }

    /// The answers to the callers that waited for what has arrived.
    pub(super) fn answers(&mut self) -> Vec<(Token, Watched)> {
        let waiting = std::mem::take(&mut self.callers);
        let answer = |(token, from)| Some((token, self.answer(token, from)?));
        let answers = waiting.into_iter().filter_map(answer).collect();
        // Only now: each of them has read it.
        self.let_go();
        answers
    }

    /// There was nothing up to the end: the callers that wait for more, and where that is.
    pub(super) fn progress(&mut self) -> Vec<(Token, Watched)> {
        let next = self.end;
        let waiting = self.callers.extract_if(.., |_, from| *from < next);
        let tell = |(token, _)| {
            (
                token,
                Watched::Events {
                    events: Vec::new(),
                    next,
                },
            )
        };
        waiting.map(tell).collect()
    }

    /// Changes before `oldest` are no longer kept: the callers that wait for them, and those that go on.
    pub(super) fn compact(self, oldest: u64) -> (Vec<Token>, Option<Feed>) {
        let mut gone = Vec::new();
        let mut goes_on: Option<Feed> = None;
        for (token, from) in self.callers {
            if from.revision < oldest {
                gone.push(token);
                continue;
            }
            let feed = goes_on.get_or_insert_with(|| Feed::new(self.range.clone(), from));
            feed.end = feed.end.min(from);
            feed.callers.insert(token, from);
        }
        (gone, goes_on)
    }

    pub(super) fn into_callers(self) -> impl Iterator<Item = Token> {
        self.callers.into_keys()
    }

    /// The first piece that ends after `cursor`.
    fn place(&self, cursor: Cursor) -> usize {
        if self.end <= cursor {
            return self.pieces.len();
        }
        let begun = self.pieces.partition_point(|piece| piece.from <= cursor);
        begun.saturating_sub(1)
    }

    fn end_of(&self, place: usize) -> Cursor {
        self.pieces
            .get(place + 1)
            .map_or(self.end, |next| next.from)
    }

    fn read(&mut self, from: Cursor) -> (Vec<KeyEvent>, Cursor) {
        let (mut events, mut bytes, mut next) = (Vec::new(), 0, from);
        for place in self.place(from)..self.pieces.len() {
            let piece = &self.pieces[place];
            if !events.is_empty() && bytes + piece.bytes > MAX_ANSWER_BYTES {
                break;
            }
            bytes += piece.bytes;
            next = self.end_of(place);
            let is_new =
                |event: &&KeyEvent| piece.from >= from || event.revision() >= from.revision;
            events.extend(piece.events.iter().filter(is_new).cloned());
        }
        self.taken = self.taken.max(next);
        (events, next)
    }

    /// Drops what the fastest caller has taken, but for the newest of it.
    fn let_go(&mut self) {
        while self.bytes > KEPT
            && !self.pieces.is_empty()
            && self.end_of(0) <= self.taken
            && let Some(piece) = self.pieces.pop_front()
        {
            self.bytes -= piece.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::state::KeyValue;
    use protocol::state::history::History;
    use raft::Rng;

    use super::*;

    const REVISIONS: u64 = 60;

    /// Some revisions change several keys, and some values fill an answer.
    fn history(rng: &mut Rng) -> Vec<KeyEvent> {
        let mut events = Vec::new();
        for revision in 1..=REVISIONS {
            for n in 0..=rng.number_below(4) {
                let key = if rng.number_below(3) == 0 {
                    "other"
                } else {
                    "a/"
                };
                let size = [10, 10, 10, 40_000, 65_530][rng.number_below(5) as usize];
                events.push(KeyEvent::Put(KeyValue {
                    key: format!("{key}{n}").into(),
                    value: vec![b'x'; size].into(),
                    created: revision,
                    modified: revision,
                    version: 1,
                    lease: protocol::state::LeaseId::NONE,
                }));
            }
        }
        events
    }

    struct Caller {
        begun: u64,
        next: Cursor,
        told: Vec<KeyEvent>,
        waits: bool,
    }

    impl Caller {
        fn take(&mut self, watched: Watched) {
            let Watched::Events { events, next } = watched else {
                panic!("{watched:?}");
            };
            self.told.extend(events);
            self.next = next;
            self.waits = false;
        }
    }

    /// Each caller is told each change once, in order, whatever is lost or early, and however fast it reads.
    #[test]
    fn each_caller_reads_every_change_once() {
        for seed in 0..200 {
            let rng = &mut Rng::new(seed);
            let events = history(rng);
            let kept = History::restored(0, events.clone());
            let range = KeyRange::Prefix("a/".into());
            let since = |from| match kept.since(&range, from, REVISIONS) {
                Watched::Events { events, next } => (events, next),
                other => panic!("{other:?}"),
            };
            let mut feed = Feed::new(range.clone(), Cursor::from(1 + rng.number_below(20)));
            let mut callers: Vec<Caller> = (0..4)
                .map(|_| 1 + rng.number_below(50))
                .map(|begun| Caller {
                    begun,
                    next: Cursor::from(begun),
                    told: Vec::new(),
                    waits: false,
                })
                .collect();
            let mut places = vec![feed.end()];
            for step in 0..2_000 {
                let place = rng.number_below(callers.len() as u64) as usize;
                let caller = &mut callers[place];
                // In the end all there is arrives.
                match rng.number_below(if step < 1_500 { 6 } else { 3 }) {
                    0 if !caller.waits && feed.covers(caller.next) => {
                        caller.waits = true;
                        if let Some(watched) = feed.ask(Token(place as u64), caller.next) {
                            caller.take(watched);
                        }
                    }
                    // In a feed of its own.
                    0 if !caller.waits => {
                        let (events, next) = since(caller.next);
                        caller.take(Watched::Events { events, next });
                    }
                    0 => {}
                    1 | 2 if feed.room() > 0 => {
                        let from = feed.end();
                        let (events, next) = since(from);
                        places.push(next);
                        let arrival = feed.arrive(from, events, next);
                        assert_ne!(arrival, Arrival::AfterAGap);
                    }
                    1 | 2 => {}
                    _ => {
                        let from = places[rng.number_below(places.len() as u64) as usize];
                        let (events, next) = since(from);
                        feed.arrive(from, events, next);
                        let early = Cursor::from(feed.end().revision + 1);
                        let (events, next) = since(early);
                        assert_ne!(feed.arrive(early, events, next), Arrival::New);
                    }
                }
                for (token, watched) in feed.answers() {
                    callers[token.0 as usize].take(watched);
                }
                assert!(feed.bytes <= WINDOW + KEPT + 2 * MAX_ANSWER_BYTES);
            }
            for caller in callers {
                let is_meant = |event: &&KeyEvent| {
                    range.contains(event.key()) && event.revision() >= caller.begun
                };
                let right: Vec<KeyEvent> = events.iter().filter(is_meant).cloned().collect();
                assert_eq!(caller.told.len(), right.len(), "seed {seed}");
                assert!(caller.told == right, "seed {seed}");
            }
        }
    }
}
