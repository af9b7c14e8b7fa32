//! Tracks the pieces of one range that were sent to one client, and its acknowledgements.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::state::Cursor;
use protocol::wire::WatchRequest;
use raft::Time;

/// The most pieces in flight.
const MAX_PIECES: usize = 256;

/// With this many pieces unacknowledged, further changes are batched.
const BURST: usize = 16;

/// How long changes are batched then.
const GATHER: Duration = Duration::from_millis(5);

/// How long to wait for an acknowledgement before pieces are sent again. The time doubles with each attempt.
const AGAIN: Duration = Duration::from_millis(400);

/// The most times that the wait doubles.
const MAX_DOUBLED: u32 = 3;

/// The pieces on their way to one client.
pub(super) struct Stream {
    /// The client has acknowledged everything before this position.
    confirmed: Cursor,
    /// Where the next piece begins.
    next: Cursor,
    in_flight: VecDeque<Piece>,
    /// The position from which unacknowledged pieces are read again. No earlier change is pending for the client.
    read_again: Cursor,
    bytes: usize,
    /// The most bytes in flight.
    room: usize,
    /// The client's position has left the history. Nothing more is sent until the client reports a new one.
    is_lost: bool,
    sent_at: Time,
    again_at: Option<Time>,
    /// The number of consecutive timeouts.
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
            room: request.room.unwrap_or_default() as usize,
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

    /// Returns the position to read from for a client that has everything before `from`, but lacks some of the pieces
    /// that were sent.
    pub(super) fn read_again(&self, from: Cursor) -> Cursor {
        match from >= self.confirmed {
            true => from.max(self.read_again),
            false => from,
        }
    }

    /// Checks whether another piece may be sent now. The error holds the time at which it may, or `None` if that needs
    /// an acknowledgement.
    pub(super) fn is_open(&self, now: Time) -> Result<(), Option<Time>> {
        if self.is_lost || self.bytes >= self.room || self.in_flight.len() >= MAX_PIECES {
            return Err(None);
        }
        let gathered = self.sent_at + GATHER;
        match self.in_flight.len() >= BURST && now < gathered {
            true => Err(Some(gathered)),
            false => Ok(()),
        }
    }

    /// Records a piece of size `bytes` that covers the changes from `start` up to, but excluding, `next`.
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

    /// Records the reply that the changes before `oldest` have left the history.
    pub(super) fn lost(&mut self, start: Cursor, oldest: Cursor, now: Time) {
        self.sent(start, oldest, 1, now);
        self.is_lost = true;
    }

    /// Records that the client has everything before `from`, and can take `room` bytes.
    pub(super) fn confirm(&mut self, from: Cursor, room: Option<u32>, now: Time) {
        if from < self.confirmed {
            return; // A newer acknowledgement has overtaken this one.
        }
        self.room = room.unwrap_or_default() as usize;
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

    /// Handles a timeout. Returns the position to resend from.
    pub(super) fn go_back(&mut self, now: Time) -> Cursor {
        self.times += 1;
        self.next = self.confirmed;
        self.is_lost = false;
        self.in_flight.clear();
        self.bytes = 0;
        self.again_at = Some(now + AGAIN.saturating_mul(1 << self.times.min(MAX_DOUBLED)));
        self.read_again
    }
}
