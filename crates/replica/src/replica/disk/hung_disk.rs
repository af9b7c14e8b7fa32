//! A disk that does not finish a write, while process and network go on.
//!
//! Such a node confirms nothing, so the next failure of another voter stops all writes. It reports that, and as leader
//! it hands over. It cannot be elected again, since a candidate's own vote has to reach its disk.

use std::time::Duration;

use raft::{PersistSeq, Time};

use crate::context::Phase;
use crate::interface::{Event, TransferReason};
use crate::replica::Replica;
use crate::trouble::Trouble;

/// A disk that finishes no write for so long hangs. Slow memory cards take a second or two for a sync.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The last part of that time counts from when the node notices it: after a pause of the process the answer may wait.
const LAST_WAIT: Duration = Duration::from_secs(2);

/// How long after a failed transfer a leader with a hung disk tries again: each attempt withdraws its claim.
const TRANSFER_AGAIN: Duration = Duration::from_secs(10);

/// The progress of this node's writes.
#[derive(Default)]
pub(crate) struct DiskProgress {
    /// The newest write that was asked for.
    asked: PersistSeq,
    /// Since when the disk has had work and finished none.
    waiting_since: Option<Time>,
    /// Since when the node knows that only [`LAST_WAIT`] is left.
    noticed_at: Option<Time>,
    is_hung: bool,
    transfer_at: Time,
    /// The last report of the runtime on the disk, such as little free space.
    pub(crate) warning: Option<protocol::wire::Problem>,
}

impl DiskProgress {
    pub(crate) fn on_asked(&mut self, seq: PersistSeq, now: Time) {
        self.asked = seq;
        self.waiting_since.get_or_insert(now);
    }

    pub(crate) fn on_persisted(&mut self, seq: PersistSeq, now: Time) {
        self.waiting_since = (seq < self.asked).then_some(now);
        self.noticed_at = None;
    }

    /// For how long the disk has had work and finished none.
    pub(crate) fn wait(&self, now: Time) -> Duration {
        now.since(self.waiting_since.unwrap_or(now))
    }

    /// When the disk counts as hung if it finishes nothing until then.
    fn hung_at(&self) -> Option<Time> {
        self.noticed_at.map(|at| at + LAST_WAIT)
    }

    fn suspect_at(&self) -> Option<Time> {
        self.waiting_since
            .map(|since| since + (HUNG_AFTER - LAST_WAIT))
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.hung_at()
            .or(self.suspect_at())
            .filter(|_| !self.is_hung)
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.is_hung.then_some(Trouble::HungDisk)
    }

    /// All troubles with the disk.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        let warning = self.warning.clone().map(Trouble::Disk);
        warning.into_iter().chain(self.trouble())
    }
}

impl Replica {
    /// Notices a disk that hangs or works again, and gives the lead to a voter whose disk works.
    pub(crate) fn check_disk_progress(&mut self) {
        if self.disk.suspect_at().is_some_and(|at| self.cx.now >= at) {
            self.disk.noticed_at.get_or_insert(self.cx.now);
        }
        let is_hung = self.disk.hung_at().is_some_and(|at| self.cx.now >= at);
        if is_hung != std::mem::replace(&mut self.disk.is_hung, is_hung) {
            self.cx.event(Event::StatusChanged);
        }
        let leads = self.cx.leads() && self.cx.phase == Phase::Running;
        if !is_hung || !leads || self.cx.now < self.disk.transfer_at {
            return;
        }
        if let Some(to) = self.best_successor() {
            self.disk.transfer_at = self.cx.now + TRANSFER_AGAIN;
            self.hand_over(to, TransferReason::HungDisk);
        }
    }
}
