//! Reads: each waits until a quorum has confirmed the leader.

use crate::effect::{Effect, Refusal};
use crate::id::{Index, ReadId, Round};
use crate::raft::{Raft, State};

/// How many reads wait for their round.
pub(crate) const MAX_READS: usize = 65_536;

/// A read and the round that must be confirmed before it is answered.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) id: ReadId,
    round: Round,
    index: Index,
}

impl Raft {
    /// ReadIndex (Raft thesis §6.4): what is committed now may be read once a quorum confirms
    /// that no newer leader had been elected by then.
    pub(crate) fn on_read(&mut self, id: ReadId) {
        let refusal = self.not_leader();
        let commit_index = self.commit_index;
        let connected = !self.sessions.is_empty() && !self.is_witness();
        if self.lease_reads_are_on() && self.is_exclusive() {
            let index = commit_index;
            return self.emit(Effect::ReadReady { id, index });
        }
        let State::Leader(leadership) = &mut self.state else {
            return self.emit(Effect::ReadRefused { id, refusal });
        };
        if !connected || leadership.reads.len() >= MAX_READS {
            let refusal = match connected {
                true => Refusal::Busy,
                false => Refusal::NotLeader { leader: None },
            };
            return self.emit(Effect::ReadRefused { id, refusal });
        }
        // A leader does not know what is committed before its own first entry is.
        let index = commit_index.max(leadership.opened);
        let round = leadership.round.next();
        let first = leadership.reads.is_empty();
        leadership.reads.push_back(Read { id, round, index });
        if first {
            self.broadcast_read_round();
            self.schedule_probe();
        }
        self.answer_reads();
    }

    /// Answers the reads whose round a quorum has confirmed; those that came meanwhile get one
    /// round together.
    pub(crate) fn answer_reads(&mut self) {
        let commit_index = self.commit_index;
        let State::Leader(leadership) = &self.state else {
            return;
        };
        if leadership.reads.is_empty() {
            return;
        }
        let Some((confirmed, _)) = self.quorum_round(leadership) else {
            return;
        };
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let ready = |read: &mut Read| read.round <= confirmed && read.index <= commit_index;
        let mut answers = Vec::new();
        while let Some(read) = leadership.reads.pop_front_if(ready) {
            answers.push(Effect::ReadReady {
                id: read.id,
                index: read.index,
            });
        }
        let unasked = leadership
            .reads
            .front()
            .is_some_and(|read| read.round > leadership.round);
        answers.into_iter().for_each(|answer| self.emit(answer));
        if unasked {
            self.broadcast_round();
            self.schedule_probe();
            self.answer_reads();
        }
    }
}
