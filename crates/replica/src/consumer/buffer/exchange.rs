//! Fills the holes in one buffer with the messages of another.
//!
//! A buffer consists of unbroken *parts*. The first begins at the leader's last report, and each further one at a start.
//! All listeners hear all starts, so two parts overlap if one contains the start of the other.
//!
//! ```text
//! leader   ├── first ──┤            ├ start ── request
//! standby  ├──────────────── first ─────────── request
//! ```

use minicbor::{Decode, Encode};

use super::{Buffer, Kind, OVERHEAD};
use crate::consumer::{Reporter, Request};

/// A node's buffer up to a [`Request`].
#[derive(Clone, Debug, Encode, Decode)]
pub struct Contents<T> {
    #[n(0)]
    entries: Vec<Entry<T>>,
    /// Whether the last part reaches the request.
    #[n(1)]
    is_on: bool,
    #[n(2)]
    unmatched: Vec<u32>,
    #[n(3)]
    is_handling: bool,
}

#[derive(Clone, Debug, Encode, Decode)]
enum Entry<T> {
    #[n(0)]
    Message(#[n(0)] T),
    /// This many of the oldest messages, which the leader has too.
    #[n(1)]
    Known(#[n(0)] usize),
    #[n(2)]
    Fence(#[n(0)] u64),
    #[n(3)]
    Mark(#[n(0)] u64),
    /// A start, and whether the leader has yet to pass it in its session.
    #[n(4)]
    Start(#[n(0)] u64, #[n(1)] bool),
}

/// A message with its checksum and its size.
type Stored<T> = (u32, usize, T);

struct Part<T> {
    entries: Vec<Entry<T>>,
    /// Whether it reaches the present.
    is_open: bool,
}

impl<T> Part<T> {
    /// Cuts a buffer's entries before each start.
    fn split(entries: Vec<Entry<T>>, is_on: bool) -> Vec<Part<T>> {
        let mut parts = vec![Vec::new()];
        for entry in entries {
            match parts.last_mut() {
                Some(part) if !matches!(entry, Entry::Start(..)) => part.push(entry),
                _ => parts.push(vec![entry]),
            }
        }
        let last = parts.len() - 1;
        let part = |(index, entries)| Part {
            entries,
            is_open: is_on && index == last,
        };
        parts.into_iter().enumerate().map(part).collect()
    }

    /// Returns the index at which `other` begins in this part.
    fn overlap(&self, other: &Part<T>) -> Option<usize> {
        let Some(&Entry::Start(start, _)) = other.entries.first() else {
            let is_first = !matches!(self.entries.first(), Some(Entry::Start(..)));
            return is_first.then_some(0);
        };
        let is_start = |it: &_| matches!(*it, Entry::Mark(n) | Entry::Start(n, _) if n == start);
        self.entries.iter().position(is_start)
    }

    fn count_messages(&self, from: usize) -> usize {
        let entries = self.entries[from..].iter();
        entries.filter(|it| matches!(it, Entry::Message(_))).count()
    }
}

/// Puts the parts of two buffers in order. Where they overlap, it keeps the one that reaches further.
fn unite<T>(mut parts: Vec<Part<T>>, others: Vec<Part<T>>) -> Vec<Entry<T>> {
    // A part that overlaps none goes as late as it can.
    let mut latest = parts.len() - 1;
    for other in others.into_iter().rev() {
        let earlier = parts.iter().position(|it| it.overlap(&other).is_some());
        let later = || parts.iter().position(|it| other.overlap(it).is_some());
        latest = earlier.or_else(later).unwrap_or(latest);
        parts.insert(latest + usize::from(earlier.is_some()), other);
    }
    let mut united: Vec<Part<T>> = Vec::new();
    for next in parts {
        if let Some(last) = united.last_mut() {
            if last.is_open {
                break;
            }
            match last.overlap(&next) {
                Some(at) if next.is_open || last.count_messages(at) < next.count_messages(0) => {
                    last.entries.truncate(at);
                }
                Some(_) => continue,
                None => {}
            }
        }
        united.push(next);
    }
    united.into_iter().flat_map(|it| it.entries).collect()
}

fn first_awaited_start<T>(entries: &[Entry<T>]) -> Option<u64> {
    entries.iter().find_map(|entry| match entry {
        Entry::Start(start, true) => Some(*start),
        _ => None,
    })
}

impl<T: Clone> Buffer<T> {
    /// Returns the request that the leader should publish. `reporter` must have sent all its reports.
    pub fn request(&self, reporter: &Reporter, fence: u64, filters: u32) -> Request {
        let report = reporter.last_id();
        let is_current = self.last_report == Some(report);
        Request {
            fence,
            filters,
            report,
            known: self.sum_of_oldest(if is_current { usize::MAX } else { 0 }),
        }
    }

    /// Returns the offer that a leader should publish after its last report, if another listener has started later than
    /// some of its messages.
    pub fn offer(&self, reporter: &Reporter, fence: u64, filters: u32) -> Option<Request> {
        let start = self.position(self.other_start?)?;
        self.messages.range(..start).next()?;
        Some(Request {
            known: self.sum_of_oldest(0),
            ..self.request(reporter, fence, filters)
        })
    }

    /// Returns the answer to a request that has just arrived. `convert` prepares a message for sending.
    pub fn contents<U>(&self, request: &Request, convert: impl Fn(&T) -> U) -> Contents<U> {
        let (count, _) = request.known;
        let mut known = count * usize::from(self.sum_of_oldest(count) == request.known);
        let mut entries = Vec::new();
        for entry in self.entries(self.position(request.fence).unwrap_or(0), |it| it) {
            let entry = match (entry, entries.last_mut()) {
                (Entry::Message(_), Some(Entry::Known(run))) if known > 0 => {
                    (known, *run) = (known - 1, *run + 1);
                    continue;
                }
                (Entry::Message(_), _) if known > 0 => {
                    known -= 1;
                    Entry::Known(1)
                }
                (entry, _) => entry.map(|(.., message)| convert(message)),
            };
            entries.push(entry);
        }
        Contents {
            entries,
            is_on: self.is_on(),
            unmatched: self.unmatched.clone(),
            is_handling: self.is_handling,
        }
    }

    /// Whether it has heard this fence, and every message since.
    pub fn is_on_since(&self, fence: u64) -> bool {
        let last_start = self.marks.iter().rfind(|it| it.2 == Kind::Start);
        self.is_on() && self.position(fence) > last_start.map(|it| it.1)
    }

    /// Adds what another node has and this buffer lacks. `convert` returns a message with its checksum and its size.
    ///
    /// Positions change, so no merge may be under way. It does nothing if this buffer has had a break or a report since the request.
    pub fn adopt<U>(
        &mut self,
        request: &Request,
        contents: Contents<U>,
        convert: impl Fn(U) -> Stored<T>,
    ) {
        let (count, _) = request.known;
        let fence = self.position(request.fence);
        let Some(fence) = fence.filter(|_| self.is_on_since(request.fence)) else {
            return;
        };
        if self.last_report != Some(request.report) || self.sum_of_oldest(count) != request.known {
            return;
        }
        let (mut known, mut others) = (self.messages.values().take(count), Vec::new());
        for entry in contents.entries {
            match entry {
                Entry::Known(run) => {
                    others.extend(known.by_ref().take(run).cloned().map(Entry::Message));
                }
                entry => others.push(entry.map(|it| {
                    let (checksum, size, message) = convert(it);
                    (checksum, size + OVERHEAD, message)
                })),
            }
        }
        let own = self.entries(self.end, Stored::clone);
        if contents.is_on {
            let earlier = self.entries(fence, |_| ()).len();
            others.extend_from_slice(&own[earlier..]);
        }
        let starts = [first_awaited_start(&own), first_awaited_start(&others)];
        let united = unite(Part::split(own, true), Part::split(others, contents.is_on));
        let unmatched = match first_awaited_start(&united) {
            start @ Some(_) if start == starts[0] => std::mem::take(&mut self.unmatched),
            start @ Some(_) if start == starts[1] => contents.unmatched,
            _ => Vec::new(),
        };
        self.remove_before(self.end);
        united.into_iter().for_each(|it| self.append_entry(it));
        self.unmatched = unmatched;
        self.is_handling |= contents.is_handling;
    }

    fn append_entry(&mut self, entry: Entry<Stored<T>>) {
        match entry {
            Entry::Message((checksum, size, message)) => self.append(checksum, size, message),
            Entry::Known(_) => {}
            Entry::Fence(fence) => self.push_mark(fence, Kind::Fence),
            Entry::Mark(mark) => self.push_mark(mark, Kind::Mark),
            Entry::Start(start, is_awaited) => {
                self.starts.extend(is_awaited.then_some(self.end));
                self.push_mark(start, Kind::Start);
            }
        }
    }

    /// Returns all that comes before the position `end`.
    fn entries<'a, U>(&'a self, end: u64, convert: impl Fn(&'a Stored<T>) -> U) -> Vec<Entry<U>> {
        let messages = self.messages.range(..end);
        let mut all = Vec::from_iter(messages.map(|(at, it)| (*at, Entry::Message(convert(it)))));
        for &(number, position, kind) in self.marks.iter().filter(|it| it.1 < end) {
            let entry = match kind {
                Kind::Fence => Entry::Fence(number),
                Kind::Mark => Entry::Mark(number),
                Kind::Start => Entry::Start(number, self.starts.contains(&position)),
            };
            all.push((position, entry));
        }
        all.sort_by_key(|(position, _)| *position);
        all.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Returns the number of the messages in the first part, up to `limit`, and the checksum of their checksums.
    fn sum_of_oldest(&self, limit: usize) -> (usize, u32) {
        let start = self.marks.iter().find(|it| it.2 == Kind::Start);
        let oldest = self.messages.range(..start.map_or(self.end, |it| it.1));
        let (mut count, mut sum) = (0, crc32fast::Hasher::new());
        for (_, (checksum, ..)) in oldest.take(limit) {
            sum.update(&checksum.to_be_bytes());
            count += 1;
        }
        (count, sum.finalize())
    }
}

impl<T> Entry<T> {
    fn map<U>(self, convert: impl FnOnce(T) -> U) -> Entry<U> {
        match self {
            Entry::Message(message) => Entry::Message(convert(message)),
            Entry::Known(run) => Entry::Known(run),
            Entry::Fence(fence) => Entry::Fence(fence),
            Entry::Mark(mark) => Entry::Mark(mark),
            Entry::Start(start, is_awaited) => Entry::Start(start, is_awaited),
        }
    }
}

#[cfg(test)]
mod tests;
