//! The pieces of one range that were sent to one client, and its confirmations.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::state::Cursor;
use protocol::wire::WatchRequest;
use raft::Time;

/// How many pieces may be on their way.
const MAX_PIECES: usize = 256;

/// After so many pieces that were not confirmed, changes are gathered for a moment.
const BURST: usize = 16;

/// How long that is.
const GATHER: Duration = Duration::from_millis(5);

/// After how long without a receipt the pieces are sent again; doubled each time.
const AGAIN: Duration = Duration::from_millis(400);

/// How often that is doubled.
const MAX_DOUBLED: u32 = 3;

/// How often an answer is sent to a client of an older build, which confirms nothing.
const SENT_TO_OLDER: u32 = 4;

/// The pieces on their way to one client.
pub(super) struct Stream {
    /// Up to here all has arrived.
    confirmed: Cursor,
    /// Where the next piece begins.
    next: Cursor,
    in_flight: VecDeque<Piece>,
    /// The place from which unconfirmed pieces are read again. Before it there was nothing for the
    /// client.
    read_again: Cursor,
    bytes: usize,
    /// How many bytes may be on their way; `None`: one piece at a time.
    room: Option<usize>,
    /// The client was told that its place is no longer kept: nothing follows until it says where it is now.
    is_lost: bool,
    sent_at: Time,
    again_at: Option<Time>,
    /// How often in a row nothing was confirmed in time.
    times: u32,
}

struct Piece {
    /// Where the state was read from.
    start: Cursor,
    /// Where the next piece begins.
    next: Cursor,
    bytes: usize,
}

impl Stream {
    pub(super) fn new(request: &WatchRequest, now: Time) -> Stream {
        Stream {
            confirmed: request.from,
            next: request.from,
            in_flight: VecDeque::new(),
            read_again: request.from,
            bytes: 0,
            room: request.room.map(|room| room as usize),
            is_lost: false,
            sent_at: now,
            again_at: None,
            times: 0,
        }
    }

    /// Where the next piece begins.
    pub(super) fn next(&self) -> Cursor {
        self.next
    }

    /// The place to read from for a client that has all before `from`, and not all that was sent.
    pub(super) fn read_again(&self, from: Cursor) -> Cursor {
        match from >= self.confirmed {
            true => from.max(self.read_again),
            false => from,
        }
    }

    pub(super) fn pushes(&self) -> bool {
        self.room.is_some()
    }

    /// Whether this is a question for what follows the one piece that was sent.
    pub(super) fn is_followed_by(&self, from: Cursor) -> bool {
        !self.pushes() && !self.in_flight.is_empty() && self.next == from
    }

    /// Whether another piece may go now, and if not, when it may without a word of the client.
    pub(super) fn is_open(&self, now: Time) -> Result<(), Option<Time>> {
        let room = self.room.unwrap_or(1);
        if self.is_lost || self.bytes >= room || self.in_flight.len() >= MAX_PIECES {
            return Err(None);
        }
        let gathered = self.sent_at + GATHER;
        match self.in_flight.len() >= BURST && now < gathered {
            true => Err(Some(gathered)),
            false => Ok(()),
        }
    }

    /// A piece of so many bytes was sent that was read from `start` on and ends before `next`.
    pub(super) fn sent(&mut self, start: Cursor, next: Cursor, bytes: usize, now: Time) {
        let bytes = bytes.max(1);
        if self.in_flight.is_empty() {
            self.read_again = start;
        }
        self.next = next;
        self.in_flight.push_back(Piece { start, next, bytes });
        self.bytes += bytes;
        self.sent_at = now;
        self.again_at.get_or_insert(now + AGAIN);
    }

    /// The client was told that changes before `oldest` are no longer kept.
    pub(super) fn lost(&mut self, start: Cursor, oldest: Cursor, now: Time) {
        self.sent(start, oldest, 1, now);
        self.is_lost = true;
    }

    /// All before `from` has arrived, and there is room for so many bytes.
    pub(super) fn confirm(&mut self, from: Cursor, room: Option<u32>, now: Time) {
        if from < self.confirmed {
            return; // An older receipt, overtaken.
        }
        self.room = room.map(|room| room as usize);
        let progressed = from > self.confirmed;
        self.confirmed = from;
        self.next = self.next.max(from);
        while let Some(piece) = self.in_flight.pop_front_if(|piece| piece.next <= from) {
            self.bytes -= piece.bytes;
        }
        let unconfirmed = self.in_flight.front();
        self.read_again = unconfirmed.map_or(from, |piece| piece.start.max(from));
        if self.in_flight.is_empty() {
            self.is_lost = false;
            self.again_at = None;
            self.times = 0;
        } else if progressed {
            self.again_at = Some(now + AGAIN);
            self.times = 0;
        }
    }

    pub(super) fn again_at(&self) -> Option<Time> {
        self.again_at
    }

    /// Nothing was confirmed in time: from where on to send again, unless that was tried often enough.
    pub(super) fn go_back(&mut self, now: Time) -> Option<Cursor> {
        self.times += 1;
        if !self.pushes() && self.times >= SENT_TO_OLDER {
            return None;
        }
        self.next = self.confirmed;
        self.is_lost = false;
        self.in_flight.clear();
        self.bytes = 0;
        self.again_at = Some(now + AGAIN.saturating_mul(1 << self.times.min(MAX_DOUBLED)));
        Some(self.read_again)
    }
}
