//! The lease that follows from the voters' failover times.
//!
//! A cluster is formed with the default lease, so its nodes need not agree on a failover time. Each says in its
//! handshake which lease it asks for, and the leader proposes the shortest, as an operator would. Heartbeats follow the
//! lease, so they come often enough for every voter. If all voters ask for the same and the link stalls, the lease takes
//! most of the failover time.

use std::time::Duration;

use raft::{AgreedSettings, LeaseSource, Measured, NodeKey, Options, Settings};

use crate::failover::Failover;
use crate::interface::{Event, LeaseReason};
use crate::replica::Replica;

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
        let differ = asked.iter().any(|(other, ..)| *other != lease);
        let reason = LeaseReason::Failover(differ.then(|| self.cx.display_name(voter).to_string()));
        let (lease, reason) = self
            .stall_lease()
            .filter(|_| source == LeaseSource::Failover)
            .unwrap_or((lease, reason));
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
        self.propose_lease(wanted, source, reason);
        true
    }

    /// The lease that outlasts stalls; `None` if it could break a voter's failover time.
    pub(super) fn long_lease(&self) -> Option<Duration> {
        let own = self
            .pace
            .failover
            .map_or(Settings::default().lease(), Failover::lease);
        if self
            .leases_asked_for()
            .iter()
            .any(|(lease, ..)| *lease != own)
        {
            return None;
        }
        let settings = self.cx.raft.as_ref()?.settings().settings;
        let round_trip = self.pace.stalls.distance.unwrap_or_default();
        match self.pace.failover {
            // A successor commits nothing before a lease for reads has ended.
            Some(failover) => (!settings.lease_reads).then(|| failover.long_lease(round_trip)),
            // A test cluster starts with a lease below the default.
            None if self.cx.options.election_timeout < own => Some(own),
            None => Some(Settings::LONG_LEASE),
        }
    }

    /// Sends heartbeats more often while stalls are expected, which leaves more of the election timeout for a stall.
    /// Rare heartbeats leave enough, and an interval that the user has set stays.
    pub(super) fn fit_heartbeats(&mut self) {
        let configured = self.cx.options.heartbeat_interval;
        let is_derived = self.pace.failover.map(Failover::heartbeat_interval) == Some(configured);
        let is_hurried =
            is_derived && configured < Options::RARE_HEARTBEATS && self.expects_stalls().is_some();
        let interval = match is_hurried {
            true => configured.min(Options::default().heartbeat_interval),
            false => configured,
        };
        if let Some(raft) = &mut self.cx.raft {
            raft.set_heartbeat_interval(interval);
        }
    }

    /// Looks for a member that would create a new cluster before this node's longest lease has ended, and warns of it.
    pub(super) fn watch_for_shorter_failover(&mut self) {
        let found = self.find_shorter_failover();
        if std::mem::replace(&mut self.pace.shorter_failover, found) != found
            && let Some(key) = found
        {
            let node = self.cx.display_name(key).to_string();
            self.cx.event(Event::ShorterFailover { node });
        }
    }

    fn find_shorter_failover(&self) -> Option<NodeKey> {
        let own = self.pace.failover.filter(|own| {
            self.cx.mode.is_elect() && own.long_lease(Duration::ZERO) > Settings::LONG_LEASE
        })?;
        let members = self.cx.raft.as_ref()?.configuration().all_members();
        let asked = members.filter_map(|key| self.lease_asked_by(key));
        let (lease, key) = asked.map(|(lease, _, key)| (lease, key)).min()?;
        (lease < own.lease()).then_some(key)
    }

    /// The leases that the voters ask for, and that of a member which would not wait out a longer one.
    fn leases_asked_for(&self) -> Vec<(Duration, LeaseSource, NodeKey)> {
        let voters = self
            .cx
            .raft
            .iter()
            .flat_map(|it| it.configuration().all_voters());
        let nodes = voters.chain(self.pace.shorter_failover);
        nodes.filter_map(|key| self.lease_asked_by(key)).collect()
    }

    /// `None` if the node has not been heard since this process started.
    fn lease_asked_by(&self, key: NodeKey) -> Option<(Duration, LeaseSource, NodeKey)> {
        let usual = Settings::default();
        let asked = if key == self.cx.endpoint.key {
            self.pace.failover.map(Failover::lease)
        } else {
            let lease_ms = self.cx.endpoint.peers.lease_ms(key)?;
            let asked = lease_ms.map(|lease_ms| Settings { lease_ms, ..usual });
            let asked = asked.filter(|asked| asked.are_valid() && asked.has_failover_lease());
            asked.map(Settings::lease)
        };
        Some(match asked {
            Some(lease) => (lease, LeaseSource::Failover, key),
            None => (usual.lease(), LeaseSource::Automatic, key),
        })
    }
}
