//! Decides which redelivered messages a consumer has already committed.
//!
//! ```text
//! receive ─► retain a new stamp ─► handler ─► the broker has accepted all ─► commit keys and receipt ─► PUBACK
//! ```
//!
//! A *receipt* has the packet ids and checksums of the last committed batch. Earlier batches cannot come again, since
//! their PUBACKs preceded the stamp. A successor skips the messages in the receipt, unless their ids may have been reused:
//!
//! - **Most brokers reuse ids at once.** Only one that numbers a session's messages in sequence is trusted.
//! - **A broker that restores an older file** hands out recent ids again. That file also has an older *stamp*, a retained
//!   message with a random number. The receipt counts only if the broker has its stamp, which followed those messages.
//! - **A new session** starts at 1. It gets no message before a leader subscribes, and a leader that finds no message
//!   waiting *retires* the receipt before it subscribes. That keeps only its stamp and its last id, by which an older
//!   file is still noticed.
//! - **A broker that restarts** can lose its DUP flags, and can begin at 1 again. A message that matches the receipt but
//!   lacks the flag may be either a repeat or new. So it is handled, and the receipt is no longer trusted.
//! - **Ids wrap.** Each commit replaces the receipt, and one that falls far behind is deleted.
//!
//! Two cases remain, in which an equal message gets an id of the receipt, and no client can tell it from a repeat. Either
//! the broker drops almost exactly 65,535 messages in a row. Or it has begun at 1 again, and the first delivery of that
//! message is lost with its connection.

use serde::{Deserialize, Serialize};

use super::{IDS, Report, distance};

/// The record that is committed together with a handler's changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    stamp: u64,
    messages: Vec<(u16, u32)>,
    /// The messages up to this id may have been committed before the broker went back.
    doubtful_until: Option<u16>,
    /// The last id so far, if `messages` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retired_at: Option<u16>,
    /// The reports of this batch. A successor repeats them, since the leader may have ended before it sent them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<Report>,
}

impl Receipt {
    fn last(&self) -> Option<u16> {
        self.messages.last().map(|(id, _)| *id).or(self.retired_at)
    }
}

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// Handle it.
    New,
    /// Handle it, but mark it as a possible repeat.
    Doubtful,
    /// Like `Doubtful`, and the doubt is new: the message matches the receipt, but has no DUP flag.
    Ambiguous,
    /// Only acknowledge it.
    Committed,
}

/// The state of one connection.
#[derive(Clone, Debug, Default)]
pub struct Receipts {
    /// The stamp of the stored receipt, if the broker is known to have it.
    stamp: Option<u64>,
    /// The committed messages that may still arrive.
    expected: Vec<(u16, u32)>,
    /// The last id of the stored receipt.
    last: Option<u16>,
    doubtful_until: Option<u16>,
}

impl Receipts {
    /// Begins a connection. `retained` is the broker's stamp, or `None` if it has none or is not trusted.
    pub fn resume(receipt: Receipt, retained: Option<&str>) -> Receipts {
        let stamp = format!("{:x}", receipt.stamp);
        let last = receipt.last();
        match retained.is_some_and(|it| it.split(' ').any(|it| it == stamp)) {
            true => Receipts {
                stamp: Some(receipt.stamp),
                expected: receipt.messages,
                last,
                doubtful_until: receipt.doubtful_until,
            },
            false => Receipts {
                last,
                doubtful_until: receipt.doubtful_until.or(last),
                ..Receipts::default()
            },
        }
    }

    /// Whether the broker has the stamp of the stored receipt.
    pub fn is_confirmed(&self) -> bool {
        self.stamp.is_some()
    }

    /// Whether there is a receipt that cannot be trusted.
    pub fn is_unsure(&self) -> bool {
        self.last.is_some() && self.stamp.is_none()
    }

    /// Whether the stored receipt has to be deleted or retired first. `next` is the id of the next message, or `None` before
    /// subscribing to a session in which no message waits.
    pub fn has_expired(&self, next: Option<u16>) -> bool {
        let is_far = |last, next| {
            (IDS / 4..IDS / 2).contains(&distance(last, next))
                && self.expected.iter().all(|(id, _)| *id != next)
        };
        self.last.is_some_and(|last| match next {
            Some(next) => is_far(last, next),
            None => self.is_unsure() || !self.expected.is_empty(),
        })
    }

    /// Retires the receipt. Returns what to store in its place, or `None` if the broker does not have its stamp.
    pub fn retire(&mut self) -> Option<Receipt> {
        let (stamp, last) = (self.stamp, self.stamp.and(self.last));
        *self = Receipts {
            stamp,
            last,
            ..Receipts::default()
        };
        Some(Receipt {
            stamp: stamp?,
            retired_at: last,
            ..Receipt::default()
        })
    }

    /// Judges the messages for the handler, in their order.
    pub fn judge(&mut self, id: u16, checksum: u32, has_dup_flag: bool) -> Judgement {
        let is_expected = self.expected.contains(&(id, checksum));
        if is_expected && has_dup_flag {
            return Judgement::Committed;
        }
        self.expected.clear();
        if is_expected {
            (self.stamp, self.doubtful_until) = (None, self.last);
            return Judgement::Ambiguous;
        }
        match self.is_doubtful(id) {
            true => Judgement::Doubtful,
            false => Judgement::New,
        }
    }

    /// Returns the message to retain before a commit with this `stamp`. It also has the last one, since the commit may fail.
    pub fn retained(&self, stamp: u64) -> String {
        match self.stamp {
            Some(last) => format!("{last:x} {stamp:x}"),
            None => format!("{stamp:x}"),
        }
    }

    /// Returns the receipt for these ids and checksums. A batch without ids keeps those that may still arrive.
    pub fn receipt(&self, stamp: u64, messages: Vec<(u16, u32)>) -> Receipt {
        let is_doubtful = messages.last().is_none_or(|(id, _)| self.is_doubtful(*id));
        let messages = match messages.is_empty() {
            true => self.expected.clone(),
            false => messages,
        };
        Receipt {
            stamp,
            retired_at: self.last.filter(|_| messages.is_empty()),
            messages,
            doubtful_until: self.doubtful_until.filter(|_| is_doubtful),
            reports: Vec::new(),
        }
    }

    /// The receipt has been committed.
    pub fn on_committed(&mut self, receipt: &Receipt) {
        self.last = receipt.last();
        (self.stamp, self.doubtful_until) = (Some(receipt.stamp), receipt.doubtful_until);
    }

    fn is_doubtful(&self, id: u16) -> bool {
        self.doubtful_until
            .is_some_and(|last| distance(id, last) < IDS / 2)
    }
}
