//! Renews and ends leases, as far as other clusters and the pair's peer allow. `lease_clock.rs` keeps their times.

use std::time::Duration;

use protocol::state::LeaseId;
use protocol::wire::{Answer, Write};

use crate::replica::Replica;

impl Replica {
    /// A quorum has confirmed that we lead: the lease lives, if there is one.
    pub(super) fn keep_alive(&mut self, lease: LeaseId) -> Answer {
        let Some(grant) = self.cx.store.grant_of(lease) else {
            return Answer::NoSuchLease;
        };
        let ttl = Duration::from_millis(grant.ttl_ms);
        let must_run_out = self.split_brain.has_outdated_claims(&self.situation())
            || self.ask_pair(|pair, node| pair.lacks_permit_for(ttl, node.raft, node.now));
        // The lease's end is on its way into the log: whether it gets there is to be seen.
        if !self.lease_clock.may_prolong(lease, self.cx.term())
            || self.yields()
            || (must_run_out && self.cx.store.holds_claim(lease))
        {
            return Answer::Busy;
        }
        self.lease_clock.prolong(lease, grant.ttl_ms, self.cx.now);
        Answer::Granted(grant)
    }

    /// With lease reads, a new leader commits nothing until its predecessor's lease has ended. That wait would stop the
    /// service of a machine whose standby has failed while it led. A sole voter knows all that will be committed, so it
    /// renews a claim that its whole log keeps. It gives the claim its whole time again when it begins to count.
    pub(super) fn renew_before_commit(&self, lease: LeaseId) -> Option<Answer> {
        let waits = self.cx.raft.as_ref()?.waits_as_sole_voter();
        let is_frozen = || self.split_brain.has_cause_to_freeze(&self.situation());
        if !waits || !self.cx.store.holds_claim(lease) || is_frozen() {
            return None;
        }
        let logged = self.situation().logged_state();
        let grant = logged.grant_of(lease)?;
        (logged.token_floor() == self.cx.store.token_floor()).then_some(Answer::Granted(grant))
    }

    /// Proposes the end of the leases whose time is over.
    pub(crate) fn end_leases(&mut self) {
        let Some(mut leases) = self.lease_clock.take_due(&self.cx.store, self.cx.now) else {
            return;
        };
        let are_frozen = self.are_claims_frozen();
        self.lease_clock
            .postpone_claims(&mut leases, &self.cx.store, are_frozen, self.cx.now);
        if !leases.is_empty() {
            let by = self
                .cx
                .propose_own(Write::Expire(leases.iter().copied().collect()));
            self.lease_clock.on_expiry_proposed(by, leases);
        }
    }
}
