//! Notices a disk that no longer finishes its writes, while the process and the network keep working.
//!
//! Such a node acknowledges nothing, so the failure of one more voter stops all writes. It reports that, and hands over
//! if it leads. It cannot be elected again, because a candidate must store its own vote.

use std::time::Duration;

use raft::{PersistSeq, Time};

use crate::context::{Context, Phase};
use crate::disk::Disk;
use crate::interface::Event;

/// A disk counts as hung if it finishes no write for this long. Slow memory cards take a second or two for a sync.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The last part of [`HUNG_AFTER`], which starts only when the node notices the delay. After a pause of the process,
/// the disk's answer may already be waiting.
const LAST_WAIT: Duration = Duration::from_secs(2);

/// The pause between two attempts to hand over. Each attempt interrupts the lease.
const TRANSFER_AGAIN: Duration = Duration::from_secs(10);

/// The progress of this node's writes.
#[derive(Default)]
pub(super) struct Progress {
    /// The newest write that was requested.
    requested: PersistSeq,
    /// Since when the disk has had work and finished none.
    waiting_since: Option<Time>,
    /// Since when the node knows that only [`LAST_WAIT`] is left.
    noticed_at: Option<Time>,
    is_hung: bool,
    transfer_at: Time,
}

impl Progress {
    /// When the disk counts as hung if it finishes nothing until then.
    fn hung_at(&self) -> Option<Time> {
        self.noticed_at.map(|at| at + LAST_WAIT)
    }

    fn suspect_at(&self) -> Option<Time> {
        self.waiting_since
            .map(|since| since + (HUNG_AFTER - LAST_WAIT))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.hung_at()
            .or(self.suspect_at())
            .filter(|_| !self.is_hung)
    }
}

impl Disk {
    /// Records that a write was passed to the runtime.
    pub(crate) fn on_write_requested(&mut self, seq: PersistSeq, now: Time) {
        self.progress.requested = seq;
        self.progress.waiting_since.get_or_insert(now);
    }

    pub(crate) fn on_persisted(&mut self, seq: PersistSeq, now: Time) {
        self.progress.waiting_since = (seq < self.progress.requested).then_some(now);
        self.progress.noticed_at = None;
    }

    /// How long the disk has had work without finishing any.
    pub(crate) fn wait(&self, now: Time) -> Duration {
        now.since(self.progress.waiting_since.unwrap_or(now))
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.progress.is_hung
    }

    /// Notices a disk that hangs or works again. Returns whether this node should try to hand over the lead now.
    pub(crate) fn check_progress(&mut self, cx: &mut Context) -> bool {
        let progress = &mut self.progress;
        if progress.suspect_at().is_some_and(|at| cx.now >= at) {
            progress.noticed_at.get_or_insert(cx.now);
        }
        let is_hung = progress.hung_at().is_some_and(|at| cx.now >= at);
        if is_hung != std::mem::replace(&mut progress.is_hung, is_hung) {
            cx.event(Event::StatusChanged);
        }
        let leads = cx.leads() && cx.phase == Phase::Running;
        is_hung && leads && cx.now >= progress.transfer_at
    }

    /// A hand-over because of the disk has begun.
    pub(crate) fn on_hand_over(&mut self, now: Time) {
        self.progress.transfer_at = now + TRANSFER_AGAIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, leader};

    #[test]
    fn a_leader_whose_disk_hangs_hands_over_with_pauses() {
        let (mut cx, mut disk) = (leader(&config()), Disk::new(1));
        let start = cx.now;
        disk.on_write_requested(PersistSeq(1), start);
        while !disk.check_progress(&mut cx) {
            cx.now = disk.deadline(&cx).unwrap();
        }
        assert_eq!(cx.now.since(start), HUNG_AFTER);

        disk.on_hand_over(cx.now);
        assert!(!disk.check_progress(&mut cx) && disk.is_hung());
        disk.on_persisted(PersistSeq(1), cx.now);
        assert!(!disk.check_progress(&mut cx) && !disk.is_hung());
    }
}
