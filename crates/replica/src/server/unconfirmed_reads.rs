//! Reads that wait until a quorum has confirmed the leader. All that come in one step wait for one confirmation.

use std::collections::BTreeMap;

use raft::{ReadId, Time};

use crate::context::{Context, Phase, Requester};
use crate::server::{Read, Server};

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
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn push(&mut self, requester: Requester, read: Read) {
        self.new.push((requester, read));
        self.count += 1;
    }

    /// Holds a read back until `until`, or until the reads that are already held are released.
    pub(super) fn hold(&mut self, requester: Requester, read: Read, until: Time) {
        let (_, held) = self.held.get_or_insert((until, Vec::new()));
        held.push((requester, read));
        self.count += 1;
    }

    /// Takes the reads that waited for this confirmation.
    pub(super) fn take(&mut self, id: ReadId) -> Vec<(Requester, Read)> {
        let reads = self.asked.remove(&id).unwrap_or_default();
        self.count -= reads.len();
        reads
    }
}

impl Server {
    pub(super) fn held_reads_deadline(&self, cx: &Context) -> Option<Time> {
        let held = self.unconfirmed_reads.held.as_ref();
        held.map(|(until, _)| *until)
            .filter(|_| cx.phase == Phase::Running)
    }

    /// Returns the input that asks a quorum to confirm this leader, if reads have arrived in this step.
    pub(crate) fn confirm_reads(&mut self, cx: &Context) -> Option<raft::Input> {
        let UnconfirmedReads { new, held, .. } = &mut self.unconfirmed_reads;
        if let Some((_, gathered)) = held.take_if(|(until, _)| cx.now >= *until) {
            new.extend(gathered);
        }
        let new = std::mem::take(new);
        if new.is_empty() {
            return None;
        }
        let id = self.next_read();
        self.unconfirmed_reads.asked.insert(id, new);
        Some(raft::Input::Read(id))
    }
}
