//! Reads that wait until a quorum has confirmed the leader. All that come in one step wait for one confirmation.

use std::collections::BTreeMap;

use raft::ReadId;

use crate::replica::Replica;
use crate::replica::serve::asked::{Asked, Read};

#[derive(Default)]
pub(super) struct UnconfirmedReads {
    /// The reads of this step: consensus knows nothing of them yet.
    new: Vec<(Asked, Read)>,
    asked: BTreeMap<ReadId, Vec<(Asked, Read)>>,
    count: usize,
}

impl UnconfirmedReads {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn push(&mut self, asked: Asked, read: Read) {
        self.new.push((asked, read));
        self.count += 1;
    }

    /// Takes the reads that waited for this confirmation.
    pub(crate) fn take(&mut self, id: ReadId) -> Vec<(Asked, Read)> {
        let reads = self.asked.remove(&id).unwrap_or_default();
        self.count -= reads.len();
        reads
    }
}

impl Replica {
    /// Asks a quorum whether we lead, if reads have come in this step.
    pub(crate) fn confirm_reads(&mut self) {
        let new = std::mem::take(&mut self.serving.unconfirmed_reads.new);
        if new.is_empty() {
            return;
        }
        let id = self.serving.next_read();
        self.serving.unconfirmed_reads.asked.insert(id, new);
        self.consensus(raft::Input::Read(id));
    }
}
