//! Merges the leader's [`Buffer`] into the messages of its session, so that the handler gets each message once and in order.
//!
//! The session lacks the messages with QoS 0 that came while nobody was connected to it, and those that the broker has
//! dropped. Each message that it does have is matched with the first equal one in the buffer, and the buffer's messages
//! before that are *filled in*. A merge ends when the session delivers one of the leader's own marks.
//!
//! Messages with QoS 0 overtake the session's backlog, so they are held until that end. A fence, which is published just
//! before the mark, shows which of them the buffer has too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::buffer::Buffer;
use super::signal::{Done, fence_before};

/// The next message for the handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merged<B, S> {
    /// Only the buffer has it.
    Filled(B),
    /// It came through the session.
    Session(S),
    /// It came through the session, but has been filled in before. It only needs its acknowledgement.
    Duplicate(S),
    /// The session lacks a mark. If the broker has dropped it, that is no loss of a message.
    MissingMark,
}

/// The state of one merge. `S` is a message of the session.
#[derive(Debug)]
pub struct Merge<S> {
    /// The buffer's messages before this position have been passed on.
    cursor: u64,
    /// For each checksum, the position up to which the session has delivered such messages ahead of the cursor.
    taken: BTreeMap<u32, u64>,
    /// The checksums and positions of the messages that were filled in, and that the session has not delivered since.
    filled: BTreeSet<(u32, u64)>,
    /// The positions of the last mark and the last start that the session has passed.
    last_mark: u64,
    last_start: u64,
    /// The checksums of messages that came before the next start, unless the session lacks that start.
    unmatched: Vec<u32>,
    /// The session has no messages from before the buffer's starts.
    is_new_session: bool,
    held: Vec<(u32, S)>,
    /// Each fence, and how many messages were held when it came.
    fences: Vec<(u64, usize)>,
}

type Output<B, S> = Vec<Merged<B, S>>;

impl<S> Merge<S> {
    /// Begins a merge. The buffer must have all reports so far. `waiting` is what the leader has received and not reported.
    pub fn new<B>(
        buffer: &Buffer<B>,
        is_new_session: bool,
        waiting: impl IntoIterator<Item = Done>,
    ) -> Merge<S> {
        let mut merge = Merge {
            cursor: 0,
            taken: BTreeMap::new(),
            filled: BTreeSet::new(),
            last_mark: 0,
            last_start: 0,
            unmatched: buffer.unmatched().to_vec(),
            is_new_session,
            held: Vec::new(),
            fences: Vec::new(),
        };
        for entry in waiting {
            match entry {
                Done::Message(checksum) | Done::Ahead(_, checksum) => merge.take(buffer, checksum),
                Done::Mark { mark } => {
                    if let Some(position) = buffer.position(mark) {
                        merge.cursor = merge.cursor.max(position + 1);
                        merge.unmatched.clear();
                    }
                }
            }
        }
        merge
    }

    /// The session has had no message or start so far.
    pub fn on_new_session(&mut self) {
        self.is_new_session = true;
    }

    /// Whether the buffer has all messages from the session's present place on.
    pub fn is_complete<B>(&self, buffer: &Buffer<B>) -> bool {
        buffer.is_on() && buffer.next_start(self.cursor).is_none()
    }

    /// Whether the buffer lacks this message, but may be about to get it.
    pub fn is_ahead_of<B>(&self, buffer: &Buffer<B>, checksum: u32) -> bool {
        (self.is_new_session && buffer.is_on() || self.is_complete(buffer))
            && self.find(buffer, checksum, self.cursor).is_none()
            && self.find_filled(checksum, self.last_mark).is_none()
    }

    /// Takes a message with QoS 1.
    pub fn on_message<B: Clone>(
        &mut self,
        buffer: &Buffer<B>,
        (checksum, message): (u32, S),
        is_redelivered: bool,
    ) -> Output<B, S> {
        let mut output = Vec::new();
        if self.is_new_session {
            self.pass_starts(buffer, buffer.end(), &mut output);
        }
        if let Some(position) = self.find_filled(checksum, self.last_mark) {
            self.filled.remove(&(checksum, position));
            output.push(Merged::Duplicate(message));
            return output;
        }
        if let Some(position) = self.find(buffer, checksum, self.cursor) {
            self.fill_in(buffer, position, &mut output);
            self.cursor = position + 1;
        } else if !self.is_complete(buffer) {
            // A first delivery is no repeat of a handled message, so it came after this part of the buffer had ended.
            if !is_redelivered {
                self.fill_in(buffer, self.end_of_part(buffer), &mut output);
            }
            self.unmatched.push(checksum);
        }
        output.push(Merged::Session(message));
        output
    }

    /// The broker has dropped messages, and perhaps the next start. The message with this checksum follows them.
    pub fn on_gap<B: Clone>(&mut self, buffer: &Buffer<B>, checksum: u32) -> Output<B, S> {
        let mut output = Vec::new();
        if self.find(buffer, checksum, self.cursor).is_none()
            && let Some(start) = buffer.next_start(self.cursor)
            && buffer.find(checksum, start..buffer.end()).is_some()
        {
            self.unmatched.clear();
            self.pass_starts(buffer, start + 1, &mut output);
        }
        output
    }

    /// Holds a message with QoS 0.
    pub fn hold(&mut self, checksum: u32, message: S) {
        self.held.push((checksum, message));
    }

    /// The leader passes this message on by itself, so an equal one is not filled in.
    pub fn take<B>(&mut self, buffer: &Buffer<B>, checksum: u32) {
        match self.find(buffer, checksum, self.cursor) {
            Some(position) => drop(self.taken.insert(checksum, position)),
            None if self.is_complete(buffer) => {}
            None => self.unmatched.push(checksum),
        }
    }

    /// The session has delivered a fence.
    pub fn on_fence(&mut self, fence: u64) {
        self.fences.push((fence, self.held.len()));
    }

    /// The session has delivered the [`Signal::Starting`](super::Signal::Starting) of this start.
    pub fn on_starting(&mut self, start: u64) {
        self.on_fence(fence_before(start));
    }

    /// Whether the session has got beyond this mark.
    pub fn has_passed<B>(&self, buffer: &Buffer<B>, mark: u64) -> bool {
        buffer.position(mark).is_some_and(|it| it < self.cursor)
    }

    /// The session has delivered a mark that does not end the merge.
    pub fn on_mark<B: Clone>(&mut self, buffer: &Buffer<B>, mark: u64) -> Output<B, S> {
        let mut output = Vec::new();
        if let Some(position) = buffer.position(mark).filter(|it| *it >= self.cursor) {
            self.pass_starts(buffer, position, &mut output);
            if buffer.next_start(position) == Some(position) {
                // The buffer may lack the messages that were held before its start.
                for held in self.take_held_before(fence_before(mark)) {
                    self.release(buffer, held, self.last_start..position, true, &mut output);
                }
                self.last_start = position;
            }
            self.fill_in(buffer, position, &mut output);
            (self.cursor, self.last_mark) = (position + 1, position);
            self.unmatched.clear();
        }
        output
    }

    /// The session has delivered the leader's mark, which was published right after `fence`.
    pub fn finish<B: Clone>(mut self, buffer: &Buffer<B>, fence: u64, mark: u64) -> Output<B, S> {
        let mut output = Vec::new();
        // A listener that has missed the mark was off, and has started again if at all only after it.
        let end = buffer.position(mark);
        let end = end.unwrap_or_else(|| self.end_of_part(buffer));
        self.pass_starts(buffer, end, &mut output);
        let fence_position = buffer.position(fence).unwrap_or(end);
        let earlier = match self.fences.iter().any(|(it, _)| *it == fence) {
            true => self.take_held_before(fence),
            false => std::mem::take(&mut self.held),
        };
        for held in earlier {
            self.release(buffer, held, self.last_start..end, false, &mut output);
        }
        for held in std::mem::take(&mut self.held) {
            self.release(buffer, held, fence_position..end, true, &mut output);
        }
        self.fill_in(buffer, end, &mut output);
        output
    }

    fn take_held_before(&mut self, fence: u64) -> Vec<(u32, S)> {
        let found = self.fences.iter().find(|(it, _)| *it == fence);
        let count = found.map_or(0, |(_, count)| *count);
        for (_, held) in &mut self.fences {
            *held = held.saturating_sub(count);
        }
        self.held.drain(..count).collect()
    }

    /// Passes on a held message, unless one of these positions has stood for it. If they lack it, it `is_later` than them.
    fn release<B: Clone>(
        &mut self,
        buffer: &Buffer<B>,
        (checksum, message): (u32, S),
        positions: Range<u64>,
        is_later: bool,
        output: &mut Output<B, S>,
    ) {
        if let Some(position) = self.find_filled(checksum, positions.start) {
            self.filled.remove(&(checksum, position));
            return;
        }
        let found = self.find(buffer, checksum, positions.start);
        match found.filter(|it| *it < positions.end) {
            Some(position) => {
                self.fill_in(buffer, position, output);
                self.cursor = position + 1;
            }
            None if is_later => self.fill_in(buffer, positions.end, output),
            None => {}
        }
        output.push(Merged::Session(message));
    }

    /// Passes the starts before `end`, which the session lacks. So its unmatched messages may have come after them.
    fn pass_starts<B: Clone>(&mut self, buffer: &Buffer<B>, end: u64, output: &mut Output<B, S>) {
        while let Some(start) = buffer.next_start(self.cursor).filter(|it| *it < end) {
            self.fill_in(buffer, start + 1, output);
            self.last_start = start;
            for checksum in std::mem::take(&mut self.unmatched) {
                self.take(buffer, checksum);
            }
        }
    }

    fn fill_in<B: Clone>(&mut self, buffer: &Buffer<B>, end: u64, output: &mut Output<B, S>) {
        let messages = buffer.messages_from(self.cursor);
        for (position, checksum, message) in messages.take_while(|(it, ..)| *it < end) {
            if self.taken.get(&checksum) < Some(&position) {
                self.filled.insert((checksum, position));
                output.push(Merged::Filled(message.clone()));
            }
        }
        let marks = buffer.count_marks(self.cursor..end);
        output.extend((0..marks).map(|_| Merged::MissingMark));
        self.cursor = self.cursor.max(end);
    }

    /// Returns where the unbroken part of the buffer ends that the cursor is in.
    fn end_of_part<B>(&self, buffer: &Buffer<B>) -> u64 {
        buffer.next_start(self.cursor).unwrap_or(buffer.end())
    }

    /// Finds a message in that part which has not been passed on.
    fn find<B>(&self, buffer: &Buffer<B>, checksum: u32, from: u64) -> Option<u64> {
        let untaken = self.taken.get(&checksum).map_or(0, |it| it + 1);
        let from = from.max(self.cursor).max(untaken);
        buffer.find(checksum, from..self.end_of_part(buffer))
    }

    fn find_filled(&self, checksum: u32, from: u64) -> Option<u64> {
        let (found, position) = *self.filled.range((checksum, from)..).next()?;
        (found == checksum).then_some(position)
    }
}

#[cfg(test)]
mod tests;
