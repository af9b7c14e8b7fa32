//! Lets the machine that hosts the broker shut down without stopping its peer's services.
//!
//! Without a broker, the peer's permit would run out (`silence.rs`). So the host *waives* its take-over by time:
//!
//! 1. The host stores the waiver, and then reports it in a hello.
//! 2. Once the peer votes alone, it works as if an operator had declared the host off.
//! 3. The peer drops the waiver when it hears a new process of the host. It agrees to no epoch until that is durable.
//! 4. The host drops the waiver when it has a new epoch.
//!
//! A host that has waived cannot start alone, so it does not waive if its peer is stopping too. A UPS does not reach
//! both machines at the same instant, and the host therefore waits briefly before it decides.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::wire::PairReport;

use super::{Pair, Situation};
use crate::presence::Interest;

/// How long a host that shuts down waits to see whether its peer does the same.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(5);

impl Pair {
    /// Whether the broker may stop with this machine, while the other voter is online on another.
    fn hosts_broker_for_peer(&self, node: &Situation<'_>) -> bool {
        let machines = node.machine.zip(self.peer_machine);
        let partner = node.raft.and_then(raft::Raft::partner);
        self.timed.is_some()
            && node.hosts_broker
            && machines.is_some_and(|(own, peer)| own != peer)
            && partner.is_some_and(|key| node.is_online(key))
    }

    /// Whether the node has been told to stop, and is waiting to see whether its peer stops too.
    pub(crate) fn delays_leave(&self) -> bool {
        self.leaves_at.is_some()
    }

    /// Waives the take-over if the peer stays. Any orderly stop counts, because an operator may stop the node first
    /// and the machine later. Call this again in each step while [`Pair::delays_leave`] holds.
    pub(crate) fn on_leave(&mut self, node: &Situation<'_>) {
        let is_needed = self.hosts_broker_for_peer(node);
        let may_wait = is_needed && self.is_system_stopping && !self.is_leaving;
        let until = self.leaves_at.unwrap_or(node.now + SHUTDOWN_WAIT);
        self.leaves_at = (may_wait && node.now < until).then_some(until);
        if self.delays_leave() || node.raft.and_then(raft::Raft::partner).is_none() {
            return;
        }
        let stays = |peer| node.presence.interest(&peer) != Interest::Stopping;
        self.is_leaving = true;
        self.notebook.notes.has_waived |= is_needed && node.rival().is_some_and(stays);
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
