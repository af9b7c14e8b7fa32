//! Where heartbeats are rare, keep-alives of leases are most of the traffic, since a quorum confirms each. So the
//! leader names moments at which it gathers them, a little less than a heartbeat interval apart. One round confirms all
//! that come then, and takes the place of the heartbeat.
//!
//! A keep-alive that waits here is confirmed afterwards like any other read, so this changes only when it is answered.

use protocol::state::LeaseId;
use protocol::wire::GatherHint;
use raft::{LeaseSource, Options};

use crate::context::Requester;
use crate::replica::Replica;
use crate::replica::serve::Read;

impl Replica {
    /// Takes a keep-alive, and holds it back if others are about to come.
    pub(super) fn gather(&mut self, requester: Requester, lease: LeaseId) {
        let ttl_ms = self
            .cx
            .store
            .grant_of(lease)
            .map_or(0, |grant| grant.ttl_ms);
        let period_ms = self.gathering_period_ms();
        let hint = period_ms.map(|period_ms| GatherHint {
            period_ms,
            phase_ms: (self.cx.now.0 / 1_000 % u64::from(period_ms)) as u32,
        });
        let read = Read::KeepAlive(lease, hint);
        let is_long = |hint: &GatherHint| ttl_ms > 2 * u64::from(hint.period_ms);
        match hint.filter(is_long).and_then(GatherHint::wait) {
            Some(wait) => self
                .serving
                .unconfirmed_reads
                .hold(requester, read, self.cx.now + wait),
            None => self.read(requester, read),
        }
    }

    fn gathering_period_ms(&self) -> Option<u32> {
        let agreed = self.cx.raft.as_ref()?.settings();
        let (settings, source) = (agreed.settings, agreed.lease_source());
        let is_rare = Options::heartbeat_interval(settings.lease()) >= Options::RARE_HEARTBEATS;
        (source == LeaseSource::Failover && is_rare).then_some(settings.lease_ms / 100 * 38)
    }
}
