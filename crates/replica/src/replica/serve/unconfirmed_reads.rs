//! Reads that wait until a quorum has confirmed the leader. All that come in one step wait for one confirmation.

use std::collections::BTreeMap;

use raft::{ReadId, Time};

use crate::context::{Phase, Requester};
use crate::replica::Replica;
use crate::replica::serve::Read;

#[derive(Default)]
pub(super) struct UnconfirmedReads {
    /// The reads of this step: consensus knows nothing of them yet.
    new: Vec<(Requester, Read)>,
    /// Keep-alives that wait for others, and until when.
    held: Option<(Time, Vec<(Requester, Read)>)>,
    asked: BTreeMap<ReadId, Vec<(Requester, Read)>>,
    count: usize,
}

impl UnconfirmedReads {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn push(&mut self, requester: Requester, read: Read) {
        self.new.push((requester, read));
        self.count += 1;
    }

    /// The read counts as new at `until`, or with those that are held already.
    pub(crate) fn hold(&mut self, requester: Requester, read: Read, until: Time) {
        let (_, held) = self.held.get_or_insert((until, Vec::new()));
        held.push((requester, read));
        self.count += 1;
    }

    /// Takes the reads that waited for this confirmation.
    pub(crate) fn take(&mut self, id: ReadId) -> Vec<(Requester, Read)> {
        let reads = self.asked.remove(&id).unwrap_or_default();
        self.count -= reads.len();
        reads
    }
}

impl Replica {
    pub(crate) fn held_reads_deadline(&self) -> Option<Time> {
        let held = self.serving.unconfirmed_reads.held.as_ref();
        held.map(|(until, _)| *until)
            .filter(|_| self.cx.phase == Phase::Running)
    }

    /// Asks a quorum whether we lead, if reads have come in this step.
    pub(crate) fn confirm_reads(&mut self) {
        let UnconfirmedReads { new, held, .. } = &mut self.serving.unconfirmed_reads;
        if let Some((_, gathered)) = held.take_if(|(until, _)| self.cx.now >= *until) {
            new.extend(gathered);
        }
        let new = std::mem::take(new);
        if new.is_empty() {
            return;
        }
        let id = self.serving.next_read();
        self.serving.unconfirmed_reads.asked.insert(id, new);
        self.consensus(raft::Input::Read(id));
    }
}
