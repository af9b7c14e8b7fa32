//! Lets the machine that hosts the broker shut down without stopping its peer's services.
//!
//! Without a broker, the peer's permit would run out (`silence.rs`). So the host *waives* its take-over by time:
//!
//! 1. The host stores the waiver, and then reports it in a hello.
//! 2. Once the peer votes alone, it works as if an operator had declared the host off.
//! 3. The peer drops the waiver when it hears a new process of the host. It agrees to no epoch until that is durable.
//! 4. The host drops the waiver when it has a new epoch.

use protocol::channel::keys::Incarnation;
use protocol::wire::PairReport;

use super::{Pair, Situation};

impl Pair {
    /// Waives the take-over if the broker may stop with this machine, and the peer would not. Any orderly stop counts,
    /// because an operator may stop the node first and the machine later.
    pub(crate) fn on_leave(&mut self, node: &Situation<'_>) {
        self.is_leaving = true;
        let is_apart = node
            .machine
            .zip(self.peer_machine)
            .is_some_and(|(own, peer)| own != peer);
        self.notebook.notes.has_waived |= self.timed.is_some() && node.hosts_broker && is_apart;
    }

    pub(super) fn announces_waiver(&self) -> bool {
        self.is_leaving && self.notebook.versions().all(|notes| notes.has_waived)
    }

    /// Whether the peer may be working under this node's waiver.
    pub(super) fn is_bound_by_waiver(&self, node: &Situation<'_>) -> bool {
        self.notebook.notes.has_waived && !node.votes_alone()
    }

    /// Takes a report from this process of the peer.
    pub(super) fn note_waiver(&mut self, report: PairReport, process: Option<Incarnation>) {
        self.peer_machine = report.machine;
        if report.waives {
            self.notebook.notes.waived_by = process.map(|it| it.0);
        }
    }

    /// Whether a restart might find a waiver that has ended.
    pub(super) fn is_dropping_waiver(&self) -> bool {
        self.notebook.notes.waived_by.is_none()
            && self
                .notebook
                .versions()
                .any(|notes| notes.waived_by.is_some())
    }

    pub(super) fn update_waiver(&mut self, node: &Situation<'_>) {
        let is_paired_anew = self.tiebreak.is_armed() && !self.is_leaving;
        let (notes, rivals) = (&mut self.notebook.notes, node.rivals().count());
        notes.has_waived &= !is_paired_anew;
        // A third member has waived nothing.
        notes.waived_by = notes.waived_by.filter(|_| rivals == 1);
        notes.is_vouched |= notes.waived_by.is_some() && node.votes_alone();
    }
}
