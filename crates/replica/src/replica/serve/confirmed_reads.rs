//! Confirmed reads of other processes, answered in portions.
//!
//! One round may confirm thousands of them. If all were answered at once, the leader would say nothing else
//! meanwhile, and lose what the queue to the broker has no room for, other answers too. Then clients would ask
//! again, and all would be read and sealed once more. So only as much is answered as the broker takes soon.
//!
//! A read that waits here is answered from the state as it is by then. That holds everything that was committed
//! when the quorum confirmed the leader, and nothing that is not committed: so the answer was right at some moment
//! between question and answer.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use protocol::wire::{Answer, Reading};
use raft::{ClientId, RequestNumber, Time};

use crate::context::Requester;
use crate::replica::Replica;
use crate::replica::serve::Read;

/// How many bytes of answers may wait for the broker, and for how long others wait then.
const PORTION: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(4);

/// The least that an answer counts: the queue to the broker is bounded by messages too.
const LEAST: usize = 2 << 10;

/// The cost of a key in an answer that only counts keys: it takes time, but no room.
const COUNTED: usize = 16;

/// The confirmed reads that are yet to be answered, in order.
#[derive(Default)]
pub(super) struct ConfirmedReads {
    waiting: VecDeque<(Requester, Read)>,
    /// The reads of `waiting` by number: a client that has no answer yet asks again.
    known: BTreeSet<(ClientId, RequestNumber)>,
    /// No read is answered before this.
    paused_until: Time,
}

impl ConfirmedReads {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, requester: Requester, read: Read) {
        if self.known.insert((requester.client, requester.number)) {
            self.waiting.push_back((requester, read));
        }
    }

    fn pop(&mut self) -> Option<(Requester, Read)> {
        let (requester, read) = self.waiting.pop_front()?;
        self.known.remove(&(requester.client, requester.number));
        Some((requester, read))
    }

    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
        self.known.clear();
    }
}

impl Replica {
    pub(crate) fn answer_confirmed_reads(&mut self) {
        if self.cx.now < self.serving.confirmed_reads.paused_until {
            return;
        }
        let mut bytes = self.backlog.bytes.max(self.backlog.messages * LEAST);
        while bytes < PORTION {
            let Some((requester, read)) = self.serving.confirmed_reads.pop() else {
                return;
            };
            let answer = self.answer_to(read);
            bytes += cost(&answer);
            self.cx.reply(&requester, answer);
        }
        self.serving.confirmed_reads.paused_until = self.cx.now + PAUSE;
    }

    pub(crate) fn confirmed_reads_deadline(&self) -> Option<Time> {
        let reads = &self.serving.confirmed_reads;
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
