//! Reads that wait until a quorum has confirmed the leader. All that come in one step wait for one confirmation.

use super::*;

type Read = (Asked, Wanted);

#[derive(Default)]
pub(super) struct UnconfirmedReads {
    /// Those of this step: consensus knows nothing of them yet.
    new: Vec<Read>,
    asked: BTreeMap<ReadId, Vec<Read>>,
    count: usize,
}

impl UnconfirmedReads {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn push(&mut self, asked: Asked, wanted: Wanted) {
        self.new.push((asked, wanted));
        self.count += 1;
    }

    /// Those that waited for this confirmation.
    pub(super) fn take(&mut self, id: ReadId) -> Vec<Read> {
        let reads = self.asked.remove(&id).unwrap_or_default();
        self.count -= reads.len();
        reads
    }
}

impl Replica {
    /// Asks a quorum whether we lead, if reads have come in this step.
    pub(super) fn confirm_reads(&mut self) {
        let new = std::mem::take(&mut self.reads.new);
        if new.is_empty() {
            return;
        }
        self.last_read = self.last_read.next();
        self.reads.asked.insert(self.last_read, new);
        self.consensus(raft::Input::Read(self.last_read));
    }
}
