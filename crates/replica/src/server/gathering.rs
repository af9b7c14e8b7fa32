//! Gathers the keep-alives of leases, so that one round of a quorum confirms many.
//!
//! With rare heartbeats, keep-alives are most of the traffic. The leader therefore tells clients to send them at fixed
//! times, a little less than a heartbeat interval apart, and their confirmation replaces the heartbeat. A keep-alive that
//! is held back is still confirmed like any other read.

use protocol::state::LeaseId;
use protocol::wire::GatherHint;
use raft::{LeaseSource, Options};

use crate::context::{Context, Requester};
use crate::server::{Read, Server};

impl Server {
    /// Takes a keep-alive, and holds it back if others are about to come.
    pub(crate) fn on_keep_alive(&mut self, cx: &Context, requester: Requester, lease: LeaseId) {
        let ttl_ms = cx.store.grant_of(lease).map_or(0, |grant| grant.ttl_ms);
        let period_ms = gathering_period_ms(cx);
        let hint = period_ms.map(|period_ms| GatherHint {
            period_ms,
            phase_ms: (cx.now.0 / 1_000 % u64::from(period_ms)) as u32,
        });
        let read = Read::KeepAlive(lease, hint);
        let is_long = |hint: &GatherHint| ttl_ms > 2 * u64::from(hint.period_ms);
        match hint.filter(is_long).and_then(GatherHint::wait) {
            Some(wait) => self.unconfirmed_reads.hold(requester, read, cx.now + wait),
            None => self.read(requester, read),
        }
    }
}

fn gathering_period_ms(cx: &Context) -> Option<u32> {
    let agreed = cx.raft.as_ref()?.settings();
    let (settings, source) = (agreed.settings, agreed.lease_source());
    let is_rare = Options::heartbeat_interval(settings.lease()) >= Options::RARE_HEARTBEATS;
    (source == LeaseSource::Failover && is_rare).then_some(settings.lease_ms / 100 * 38)
}
