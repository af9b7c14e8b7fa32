//! Answers the confirmed reads of other processes in portions.
//!
//! One round can confirm thousands of reads. Answering them all at once would delay heartbeats and overflow the queue to
//! the broker, and the clients would then repeat their requests.
//!
//! A read that waits here is answered from a later state. That state has everything that was committed when the quorum
//! confirmed the leader, and nothing uncommitted, so the read is still linearizable.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use protocol::wire::{Answer, Operation, Reading};
use raft::{ClientId, RequestNumber, Time};

use crate::context::{Context, Requester};
use crate::interface::Backlog;
use crate::server::Server;

/// How many bytes of answers may wait for the broker, and the pause once that is reached.
const PORTION: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(4);

/// The least that one answer counts for, since the queue to the broker also limits the number of messages.
const LEAST: usize = 2 << 10;

/// The cost of a key in an answer that only counts keys: it takes time, but no room.
const COUNTED: usize = 16;

/// The confirmed reads that are yet to be answered, in order.
#[derive(Default)]
pub(super) struct ConfirmedReads {
    waiting: VecDeque<(Requester, Operation)>,
    /// The reads of `waiting` by number: a client that has no answer yet asks again.
    known: BTreeSet<(ClientId, RequestNumber)>,
    /// No read is answered before this.
    paused_until: Time,
}

impl ConfirmedReads {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn push(&mut self, requester: Requester, read: Operation) {
        if self.known.insert((requester.client, requester.number)) {
            self.waiting.push_back((requester, read));
        }
    }

    fn pop(&mut self) -> Option<(Requester, Operation)> {
        let (requester, read) = self.waiting.pop_front()?;
        self.known.remove(&(requester.client, requester.number));
        Some((requester, read))
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.known.clear();
    }
}

impl Server {
    pub(super) fn answer_confirmed_reads(&mut self, cx: &mut Context, backlog: Backlog) {
        if cx.now < self.confirmed_reads.paused_until {
            return;
        }
        let mut bytes = backlog.bytes.max(backlog.messages * LEAST);
        while bytes < PORTION {
            let Some((requester, read)) = self.confirmed_reads.pop() else {
                return;
            };
            let answer = self.answer_to(cx, &read);
            bytes += cost(&answer);
            cx.reply(&requester, answer);
        }
        self.confirmed_reads.paused_until = cx.now + PAUSE;
    }

    pub(super) fn confirmed_reads_deadline(&self) -> Option<Time> {
        let reads = &self.confirmed_reads;
        (!reads.waiting.is_empty()).then_some(reads.paused_until)
    }
}

fn cost(answer: &Answer) -> usize {
    let bytes = match answer {
        Answer::Read(Reading {
            value: Some(value), ..
        }) => value.0.len(),
        Answer::Range(reading) => {
            let pairs = reading.pairs.iter();
            let pairs: usize = pairs.map(|pair| pair.key.len() + pair.value.len()).sum();
            pairs + reading.count.unwrap_or_default() as usize * COUNTED
        }
        _ => 0,
    };
    bytes.max(LEAST)
}
