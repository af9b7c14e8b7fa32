//! Proposes the leases that `lease_policy` chooses.

use raft::{AgreedSettings, ChangeId};

use crate::interface::Event;
use crate::lease_policy::LeaseChange;
use crate::replica::Replica;

impl Replica {
    pub(super) fn adapt_lease(&mut self) {
        let (can_work, heartbeat) = (self.can_work(), self.split_brain.passed_heartbeat());
        self.lease_policy
            .watch_for_stalls(&mut self.cx, can_work, heartbeat);
        let Some(check) = self.lease_policy.begin_check(&mut self.cx) else {
            return;
        };
        self.cx.greet_voters();
        if let Some(settings) = self.lease_policy.unrecorded_founding_lease(&self.cx, check) {
            self.propose_settings(settings);
        }
        if let Some(LeaseChange { settings, reason }) =
            self.lease_policy.next_lease(&mut self.cx, check)
            && self.propose_settings(settings)
        {
            let lease = settings.settings.lease();
            self.cx.event(Event::LeaseChanged { lease, reason });
        }
    }

    /// Returns whether Raft has accepted the proposal.
    fn propose_settings(&mut self, settings: AgreedSettings) -> bool {
        if self.steering.is_leaving() || self.split_brain.is_retiring() {
            return false;
        }
        self.consensus(raft::Input::Reconfigure {
            id: ChangeId(0),
            members: Vec::new(),
            settings: Some(settings),
        });
        let raft = self.cx.raft.as_ref();
        raft.is_some_and(|raft| raft.settings() == settings)
    }
}
