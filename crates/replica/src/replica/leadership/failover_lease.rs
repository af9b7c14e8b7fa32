//! The lease that follows from the voters' failover times.
//!
//! A cluster is formed with the default lease, so its nodes need not agree on a failover time. Each says in its
//! handshake which lease it asks for, and the leader proposes the shortest, as an operator would. Heartbeats follow the
//! lease, so they come often enough for every voter.

use std::time::Duration;

use raft::{AgreedSettings, LeaseSource, Measured, NodeKey, Settings};

use crate::failover::Failover;
use crate::replica::{Event, Replica};

/// How many round trips a lease has to last to be chosen, and to be kept.
const ROUND_TRIPS_TO_CHOOSE: u32 = 4;
const ROUND_TRIPS_TO_KEEP: u32 = 3;

impl Replica {
    /// Whether the failover times decide the lease. They do not if no voter has one, or if the link is too slow for it.
    pub(super) fn follow_failover(&mut self, agreed: AgreedSettings, measured: Measured) -> bool {
        let asked = self.leases_asked_for();
        let Some(&(lease, source, voter)) = asked
            .iter()
            .min_by_key(|(lease, _, voter)| (*lease, *voter))
        else {
            return false;
        };
        let settings = agreed.settings;
        let follows_failover = agreed.lease_source() == LeaseSource::Failover;
        let wanted = settings.with_lease(lease);
        if source != LeaseSource::Failover && !follows_failover {
            return false;
        }
        if wanted == settings {
            return lease >= ROUND_TRIPS_TO_KEEP * measured.round_trip;
        }
        // A voter that needs a shorter lease than a long one must get it, and the link has its say afterwards.
        let is_needed = follows_failover && lease < settings.lease();
        let fits = lease >= ROUND_TRIPS_TO_CHOOSE * measured.longest_round_trip;
        if !(fits || is_needed) {
            return false;
        }
        if self.propose_settings(wanted, source) {
            let differ = asked.iter().any(|(other, ..)| *other != lease);
            let shortest = differ.then(|| self.called(voter).to_string());
            self.event(Event::LeaseFollows { lease, shortest });
        }
        true
    }

    /// The lease that each voter asks for, as far as it has been heard since this process started.
    fn leases_asked_for(&self) -> Vec<(Duration, LeaseSource, NodeKey)> {
        let Some(raft) = &self.raft else {
            return Vec::new();
        };
        let usual = Settings::default();
        let asked_by = |key| {
            if key == self.endpoint.key {
                return Some(self.pace.failover.map(Failover::lease));
            }
            let lease_ms = self.endpoint.peers.lease_ms(key)?;
            let asked = lease_ms.map(|lease_ms| Settings { lease_ms, ..usual });
            let asked = asked.filter(|asked| asked.are_valid() && asked.has_failover_lease());
            Some(asked.map(Settings::lease))
        };
        let voters = raft.configuration().all_voters();
        voters
            .filter_map(|key| match asked_by(key)? {
                Some(lease) => Some((lease, LeaseSource::Failover, key)),
                None => Some((usual.lease(), LeaseSource::Automatic, key)),
            })
            .collect()
    }
}
