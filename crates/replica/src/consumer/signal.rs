//! The messages by which a consumer's nodes compare their places in its stream.

use serde::{Deserialize, Serialize};

/// The most entries in one report, which usually keeps it below 1 kB.
const MAX_DONE: usize = 64;

/// The size of a report without entries, with its topic, and that of the longest entry.
const REPORT_BYTES: usize = 400;
const DONE_BYTES: usize = 34;

/// A message on one of the consumer's own topics. The numbers of marks and fences are random.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Signal {
    /// A place among the messages with QoS 1, which the session and all listeners receive.
    Mark(u64),
    /// A mark from which on a listener has every message.
    Start(u64),
    /// The place of that start among the messages with QoS 0.
    Starting(u64),
    /// A place among the messages with QoS 0, which can overtake a mark in the session.
    Fence(u64),
    /// The leader of this term is going to report what it handles.
    Leads(u64),
    /// The leader has handled messages without reporting them.
    Reset,
    /// The leader has created the session, so it has none of the starts so far, and no message from before them.
    NewSession,
    /// The leader's progress.
    Report(Report),
    /// A report that was committed, and may have been sent before.
    Repeat(Report),
    /// A fence at which each standby sends its buffer to the leader.
    Request(Request),
    /// A fence at which a leader that is handing over sends its buffer to the standbys.
    Offer(Request),
    /// A listener has heard messages that the leader has passed without handling them.
    Missed {
        /// The mark before which they came.
        mark: u64,
        /// How many there are.
        count: u32,
        /// The checksum of the listener's filters.
        filters: u32,
    },
}

/// Returns the number of the fence that the [`Signal::Starting`] of this start stands for.
pub(super) fn fence_before(start: u64) -> u64 {
    !start
}

/// The place at which the leader and the standbys exchange their buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The number of the fence.
    pub fence: u64,
    /// The checksum of the leader's filters.
    pub filters: u32,
    /// The leader's last report.
    pub(super) report: ReportId,
    /// The number of the oldest messages, which the leader has, and the checksum of their checksums.
    pub(super) known: (usize, u32),
}

impl Signal {
    /// Returns `None` for a payload that is no signal.
    pub fn parse(payload: &[u8]) -> Option<Signal> {
        serde_json::from_slice(payload).ok()
    }

    /// Returns the payload.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a signal is plain data")
    }
}

/// What the leader has finished since its previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub(super) id: ReportId,
    pub(super) done: Vec<Done>,
    /// The connection ends in order, so the handler has seen no further message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_last: bool,
}

/// Orders the reports of all leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ReportId {
    pub(super) term: u64,
    /// The leader's clock when it connected.
    pub(super) connection: u64,
    /// Counts the reports of that connection from 0.
    pub(super) number: u64,
}

impl ReportId {
    /// Whether a report can be missing between `last` and this one.
    pub(super) fn skips(self, last: ReportId) -> bool {
        match (self.term, self.connection) == (last.term, last.connection) {
            true => self.number.abs_diff(last.number) > 1,
            false => self.number > 0,
        }
    }
}

/// One entry of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Done {
    /// The checksum of a message that was handled or given up.
    Message(u32),
    /// A start, and the checksum of a message with QoS 0 that has overtaken it in the session.
    Ahead(u64, u32),
    /// The leader has finished all that came before this mark.
    Mark {
        /// The mark's number.
        mark: u64,
    },
}

/// Cuts the progress of one connection into reports.
#[derive(Clone, Debug)]
pub struct Reporter {
    next: ReportId,
    unsent: Vec<Done>,
    per_report: usize,
}

impl Reporter {
    /// `connection` has to grow within a term. `max_packet` is the broker's limit.
    pub fn new(term: u64, connection: u64, max_packet: usize) -> Reporter {
        let fitting = max_packet.saturating_sub(REPORT_BYTES) / DONE_BYTES;
        Reporter {
            next: ReportId {
                term,
                connection,
                number: 0,
            },
            unsent: Vec::new(),
            per_report: fitting.clamp(1, MAX_DONE),
        }
    }

    /// Adds entries to the next reports.
    pub fn extend(&mut self, done: impl IntoIterator<Item = Done>) {
        self.unsent.extend(done);
    }

    /// Whether all entries have been sent.
    pub fn is_empty(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Whether the entries fill a report.
    pub fn is_full(&self) -> bool {
        self.unsent.len() >= self.per_report
    }

    /// Returns the next report, which may be empty. It stays the next until [`on_sent`](Self::on_sent).
    pub fn next_report(&self, is_last: bool) -> Report {
        Report {
            id: self.next,
            done: self.unsent.iter().take(self.per_report).copied().collect(),
            is_last,
        }
    }

    /// The next report has been published.
    pub fn on_sent(&mut self) {
        self.unsent.drain(..self.per_report.min(self.unsent.len()));
        self.next.number += 1;
    }

    /// Returns the id of the last report. One must have been sent.
    pub(super) fn last_id(&self) -> ReportId {
        let number = self.next.number - 1;
        ReportId {
            number,
            ..self.next
        }
    }

    /// Returns the reports that will be sent if these entries are added.
    pub fn preview(&self, done: impl IntoIterator<Item = Done>) -> Vec<Report> {
        let (mut copy, mut reports) = (self.clone(), Vec::new());
        copy.extend(done);
        while !copy.is_empty() {
            reports.push(copy.next_report(false));
            copy.on_sent();
        }
        reports
    }
}
