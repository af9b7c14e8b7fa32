//! The messages that a node has heard on its own subscription, and that no leader has reported as done.
//!
//! Messages have no ids, so a report names them by checksum, and each checksum removes the oldest equal message. That is
//! right only if the report is about the part of the stream which this node has heard. So each unbroken part begins with
//! a *start*, a mark of this node, and no checksum applies beyond a start that the leader has not passed yet.
//!
//! ```text
//! heard before a reconnect │ unknown │ start │ heard since
//! └─ reports apply here ───┘           └─ and here once the leader has passed the start
//! ```
//!
//! A buffer that may have missed a report would repeat old messages, so it is emptied. `docs/internals/consumers.md` has
//! the whole design.

mod exchange;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

pub use self::exchange::Contents;
use super::signal::{Done, Report, ReportId, Signal, fence_before};

/// What a message costs beside its topic, payload and properties.
const OVERHEAD: usize = 320;

/// How many marks, leaders and checksums without a message are remembered.
const MAX_MARKS: usize = 1 << 12;
const MAX_LEADERS: usize = 1 << 10;
const MAX_UNMATCHED: usize = 1 << 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Off,
    /// This start has been published, and has not come back yet.
    Starting(u64),
    On,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Fence,
    Mark,
    /// A mark before which this buffer lacks messages.
    Start,
}

/// A node's unhandled messages of type `T`. A *position* counts messages and marks in the order of their arrival.
#[derive(Debug)]
pub struct Buffer<T> {
    /// The checksum, size and message at each position.
    messages: BTreeMap<u64, (u32, usize, T)>,
    by_checksum: BTreeSet<(u32, u64)>,
    /// The number, position and kind of each mark and fence.
    marks: VecDeque<(u64, u64, Kind)>,
    /// The positions of the starts that the leader has yet to pass in its session.
    starts: BTreeSet<u64>,
    end: u64,
    bytes: usize,
    limit: usize,
    state: State,
    /// Reported checksums without a message before the next start. They lie beyond it if the session lacks that start.
    unmatched: Vec<u32>,
    /// The checksums of the messages between this node's last [`Signal::Starting`] and its start.
    before_start: Option<Vec<u32>>,
    /// The latest start of another listener.
    other_start: Option<u64>,
    last_report: Option<ReportId>,
    /// Whether a handler may have seen messages since the last report.
    is_handling: bool,
    /// No report has come on this connection, so any missed one precedes its start.
    has_reconnected: bool,
    /// For the term of each recent leader, whether it is known to report. Release 0.6.0 does not.
    leaders: BTreeMap<u64, bool>,
    /// The last mark before which the leader has left messages unreported, and how many.
    missed: Option<(u64, u32)>,
}

impl<T> Buffer<T> {
    /// Returns an empty buffer for `limit` bytes.
    pub fn new(limit: usize) -> Buffer<T> {
        Buffer {
            messages: BTreeMap::new(),
            by_checksum: BTreeSet::new(),
            marks: VecDeque::new(),
            starts: BTreeSet::new(),
            end: 0,
            bytes: 0,
            limit,
            state: State::Off,
            unmatched: Vec::new(),
            before_start: None,
            other_start: None,
            last_report: None,
            is_handling: false,
            has_reconnected: false,
            leaders: BTreeMap::new(),
            missed: None,
        }
    }

    /// Whether it has no message.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether it takes messages.
    pub fn is_on(&self) -> bool {
        self.state == State::On
    }

    /// Whether it has every message that the leader has not reported.
    pub fn is_complete(&self) -> bool {
        self.is_on() && self.starts.is_empty()
    }

    /// Whether it has not listened all the time since the leader's last report. A new session does not change that.
    pub fn lacks_messages(&self) -> bool {
        !self.is_on() || self.marks.iter().any(|it| it.2 == Kind::Start)
    }

    /// Returns a mark that the leader has passed without having had all messages before it, and how many it has missed.
    pub fn take_missed(&mut self) -> Option<(u64, u32)> {
        self.missed.take()
    }

    /// Whether a handler may have seen the oldest messages.
    pub fn may_repeat(&self) -> bool {
        self.is_handling
    }

    /// Whether this mark or fence has arrived.
    pub fn has_heard(&self, mark: u64) -> bool {
        self.position(mark).is_some()
    }

    /// Whether the node should publish a start, and call [`on_starting`](Self::on_starting).
    pub fn needs_start(&self) -> bool {
        self.state == State::Off && !self.is_full()
    }

    /// Whether it has too little room to start again.
    pub fn is_full(&self) -> bool {
        self.bytes > self.limit / 4 * 3
    }

    /// The node has published this start.
    pub fn on_starting(&mut self, mark: u64) {
        (self.state, self.before_start) = (State::Starting(mark), None);
    }

    /// The subscription has ended, or has lost messages.
    pub fn on_interrupted(&mut self) {
        (self.state, self.has_reconnected) = (State::Off, true);
    }

    /// Forgets all messages.
    pub fn clear(&mut self) {
        self.remove_before(self.end);
        self.state = State::Off;
    }

    /// The cluster has a leader in this term. `former` is its earlier term, if it has led without a break.
    pub fn on_leader(&mut self, term: u64, former: Option<u64>) {
        if let Some(former) = former {
            self.leaders.remove(&former);
        }
        self.leaders.entry(term).or_insert(false);
    }

    /// Adds a message of this size. Returns true if it is the first that does not fit.
    pub fn push(&mut self, checksum: u32, size: usize, message: T) -> bool {
        let size = size + OVERHEAD;
        if let (State::Starting(_), Some(sums)) = (self.state, &mut self.before_start)
            && sums.len() < MAX_UNMATCHED
        {
            sums.push(checksum);
        }
        if self.state != State::On {
            return false;
        }
        if self.bytes + size > self.limit {
            self.state = State::Off;
            return true;
        }
        self.append(checksum, size, message);
        false
    }

    fn append(&mut self, checksum: u32, size: usize, message: T) {
        self.bytes += size;
        self.messages.insert(self.end, (checksum, size, message));
        self.by_checksum.insert((checksum, self.end));
        self.end += 1;
    }

    /// Takes a message on the consumer's own topics.
    pub fn on_signal(&mut self, signal: &Signal) {
        match signal {
            Signal::Mark(mark) => self.push_mark(*mark, Kind::Mark),
            Signal::Start(start) => {
                if self.state != State::Starting(*start) {
                    self.other_start = Some(*start);
                }
                self.push_mark(*start, Kind::Mark);
            }
            Signal::Fence(fence) => self.push_mark(*fence, Kind::Fence),
            Signal::Leads(term) => {
                self.leaders.insert(*term, true);
                if self.leaders.len() > MAX_LEADERS {
                    self.leaders.pop_last();
                }
            }
            Signal::Reset => self.clear(),
            Signal::NewSession => {
                self.starts.clear();
                self.unmatched.clear();
            }
            Signal::Report(report) => self.on_report(report, false),
            Signal::Repeat(report) if self.last_report < Some(report.id) => {
                self.on_report(report, true);
            }
            Signal::Request(request) | Signal::Offer(request) => {
                if self.last_report != Some(request.report) {
                    // A node that has never had a report has only just connected, or lacks the earlier ones.
                    self.has_reconnected |= self.last_report.is_none();
                    self.follow(request.report, true);
                }
                self.push_mark(request.fence, Kind::Fence);
            }
            Signal::Starting(start) => {
                if self.state == State::Starting(*start) {
                    self.before_start = Some(Vec::new());
                }
                self.push_mark(fence_before(*start), Kind::Fence);
            }
            Signal::Repeat(_) | Signal::Missed { .. } => {}
        }
    }

    fn push_mark(&mut self, mark: u64, mut kind: Kind) {
        // Each filter that matches its topic may bring a copy.
        if self.marks.back().is_some_and(|(last, ..)| *last == mark) {
            return;
        }
        if self.state == State::Starting(mark) {
            (self.state, kind) = (State::On, Kind::Start);
            self.starts.insert(self.end);
        }
        if self.marks.len() >= MAX_MARKS {
            let oldest = self.marks.iter().position(|it| it.2 != Kind::Start);
            self.marks.remove(oldest.unwrap_or(0));
        }
        self.marks.push_back((mark, self.end, kind));
        self.end += 1;
    }

    /// Notes the latest report, and forgets the messages that earlier ones may have named if one `is_missing`.
    fn follow(&mut self, id: ReportId, is_missing: bool) {
        self.last_report = Some(id);
        self.leaders.insert(id.term, true);
        let later = self.leaders.split_off(&id.term);
        let earlier = std::mem::replace(&mut self.leaders, later);
        let has_reconnected = std::mem::take(&mut self.has_reconnected);
        if earlier.values().any(|reports| !reports) {
            self.clear();
        } else if is_missing {
            match self.starts.last().filter(|_| self.is_on()) {
                Some(&start) if has_reconnected => self.remove_before(start),
                None if has_reconnected && !self.is_on() => self.remove_before(self.end),
                _ => self.clear(),
            }
        }
    }

    fn on_report(&mut self, report: &Report, is_repeat: bool) {
        let (Report { id, done, is_last }, last) = (report, self.last_report);
        if last == Some(*id) {
            return;
        }
        self.follow(*id, last.is_some_and(|it| id.skips(it)));
        // A new connection's first report says nothing of the handler before it.
        if id.number > 0 {
            self.is_handling = !is_last;
        }
        // A repeat can be of any age, unless this node has heard the report before it.
        let may_be_old = is_repeat && last.is_none_or(|it| id.skips(it));
        for entry in done {
            match *entry {
                Done::Message(checksum) => self.remove_equal(checksum, may_be_old),
                Done::Ahead(start, checksum) => match self.position(fence_before(start)) {
                    Some(fence) => self.remove_equal_after(fence, checksum),
                    None => self.remove_equal(checksum, may_be_old),
                },
                Done::Mark { mark } => self.pass_mark(mark),
            }
        }
    }

    fn pass_mark(&mut self, mark: u64) {
        let Some(position) = self.position(mark) else {
            return;
        };
        let count = self.messages.range(..position).count();
        if count > 0 && !self.lacks_messages() {
            self.missed = Some((mark, count as u32));
        }
        self.remove_before(position + 1);
        self.before_start
            .take_if(|_| self.state == State::On && self.starts.is_empty());
    }

    fn remove_equal(&mut self, checksum: u32, may_be_old: bool) {
        let start = self.next_start(0);
        match self.find(checksum, 0..start.unwrap_or(self.end)) {
            Some(position) => self.remove(position),
            None if start.is_some() && !may_be_old && self.unmatched.len() < MAX_UNMATCHED => {
                self.unmatched.push(checksum);
            }
            None => {}
        }
    }

    fn remove_equal_after(&mut self, fence: u64, checksum: u32) {
        if let Some(sums) = &mut self.before_start
            && let Some(index) = sums.iter().position(|it| *it == checksum)
        {
            sums.swap_remove(index);
        } else if let Some(position) = self.find(checksum, fence..self.end) {
            self.remove(position);
        }
    }

    fn remove(&mut self, position: u64) {
        if let Some((checksum, size, _)) = self.messages.remove(&position) {
            self.by_checksum.remove(&(checksum, position));
            self.bytes -= size;
        }
    }

    fn remove_before(&mut self, end: u64) {
        while let Some((&position, _)) = self.messages.range(..end).next() {
            self.remove(position);
        }
        self.marks.retain(|(_, position, _)| *position >= end);
        self.starts.retain(|position| *position >= end);
        self.unmatched.clear();
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn position(&self, mark: u64) -> Option<u64> {
        let found = self.marks.iter().rfind(|(number, ..)| *number == mark);
        found.map(|(_, position, _)| *position)
    }

    /// Counts the marks at these positions.
    pub(super) fn count_marks(&self, positions: Range<u64>) -> usize {
        let first = self.marks.partition_point(|it| it.1 < positions.start);
        let marks = self
            .marks
            .range(first..)
            .take_while(|it| it.1 < positions.end);
        marks.filter(|(.., kind)| *kind != Kind::Fence).count()
    }

    pub(super) fn next_start(&self, from: u64) -> Option<u64> {
        self.starts.range(from..).next().copied()
    }

    pub(super) fn unmatched(&self) -> &[u32] {
        &self.unmatched
    }

    /// Returns the first of these positions that has a message with this checksum.
    pub(super) fn find(&self, checksum: u32, positions: Range<u64>) -> Option<u64> {
        let (found, position) = *self
            .by_checksum
            .range((checksum, positions.start)..)
            .next()?;
        (found == checksum && position < positions.end).then_some(position)
    }

    /// Returns the position, checksum and message of each message from this position on.
    pub(super) fn messages_from(&self, from: u64) -> impl Iterator<Item = (u64, u32, &T)> {
        let messages = self.messages.range(from..);
        messages.map(|(position, (checksum, _, message))| (*position, *checksum, message))
    }
}
