//! The lease that follows from the voters' failover times.
//!
//! A cluster is formed with the default lease, so its nodes need not agree on a failover time. Each says in its
//! handshake which lease it asks for, and the leader proposes the shortest, as an operator would. Heartbeats follow the
//! lease, so they come often enough for every voter. If all voters ask for the same and the link stalls, the lease takes
//! most of the failover time.

use std::time::Duration;

use raft::{AgreedSettings, LeaseSource, Measured, NodeKey, Options, Settings};

use crate::context::Context;
use crate::failover::Failover;
use crate::interface::{Event, LeaseReason};
use crate::lease_policy::{LeaseChange, LeasePolicy};

/// A lease must last this many round trips to be chosen, or to be kept.
const ROUND_TRIPS_TO_CHOOSE: u32 = 4;
const ROUND_TRIPS_TO_KEEP: u32 = 3;

/// How long a member that was stopped is expected back. The nodes that a rollout has replaced stay members for good.
const RESTART_TIME: Duration = Duration::from_mins(10);

/// What the voters' failover times demand of the lease.
pub(super) enum FailoverLease {
    /// No voter has a failover time, or the link is too slow for it.
    NotApplicable,
    Keep,
    Change(LeaseChange),
}

impl LeasePolicy {
    pub(super) fn lease_for_failover(
        &self,
        cx: &Context,
        agreed: AgreedSettings,
        measured: Measured,
    ) -> FailoverLease {
        let asked = self.leases_asked_for(cx);
        let Some(&(lease, source, voter)) = asked
            .iter()
            .min_by_key(|(lease, _, voter)| (*lease, *voter))
        else {
            return FailoverLease::NotApplicable;
        };
        let settings = agreed.settings;
        let differ = asked.iter().any(|(other, ..)| *other != lease);
        let reason = LeaseReason::Failover(differ.then(|| cx.display_name(voter).to_string()));
        let (lease, reason) = self
            .stall_lease(cx)
            .filter(|_| source == LeaseSource::Failover)
            .unwrap_or((lease, reason));
        // A voter without a failover time asks for no more than the link allows.
        let lease = match source {
            LeaseSource::Failover => lease.min(self.lease_limit()),
            _ => lease.max(settings.fitted_to(measured.round_trip).lease()),
        };
        let follows_failover = agreed.lease_source() == LeaseSource::Failover;
        let wanted = settings.with_lease(lease);
        if source != LeaseSource::Failover && !follows_failover {
            return FailoverLease::NotApplicable;
        }
        if wanted == settings {
            return match lease >= ROUND_TRIPS_TO_KEEP * measured.round_trip {
                true => FailoverLease::Keep,
                false => FailoverLease::NotApplicable,
            };
        }
        // A shorter failover time always shortens the lease. If the link is too slow for that, a later check notices.
        let is_needed = follows_failover && lease < settings.lease();
        let fits = lease >= ROUND_TRIPS_TO_CHOOSE * measured.longest_round_trip;
        if !(fits || is_needed) {
            return FailoverLease::NotApplicable;
        }
        FailoverLease::Change(LeaseChange::new(wanted, source, reason))
    }

    /// The lease that outlasts stalls; `None` if it could break a voter's failover time.
    pub(super) fn long_lease(&self, cx: &Context) -> Option<Duration> {
        let own = self
            .failover
            .map_or(Settings::default().lease(), Failover::lease);
        if self
            .leases_asked_for(cx)
            .iter()
            .any(|(lease, ..)| *lease != own)
        {
            return None;
        }
        let settings = cx.raft.as_ref()?.settings().settings;
        let round_trip = self.stalls.distance.unwrap_or_default();
        match self.failover {
            // A successor commits nothing before a lease for reads has ended.
            Some(failover) => (!settings.lease_reads)
                .then(|| failover.long_lease(round_trip).min(self.lease_limit())),
            // A test cluster starts with a lease below the default.
            None if cx.options.election_timeout < own => Some(own),
            None => Some(Settings::LONG_LEASE),
        }
    }

    /// The longest lease that a member with a shorter failover time waits out before it creates a new cluster.
    fn lease_limit(&self) -> Duration {
        match self.shorter_failover {
            None => Duration::MAX,
            Some(_) => Settings::LONG_LEASE,
        }
    }

    /// Sends heartbeats more often while stalls are expected, which leaves more of the election timeout for a stall.
    /// Rare heartbeats leave enough, and an interval that the user has set stays.
    pub(super) fn fit_heartbeats(&self, cx: &mut Context) {
        let configured = cx.options.heartbeat_interval;
        let is_derived = self.failover.map(Failover::heartbeat_interval) == Some(configured);
        let is_hurried = is_derived
            && configured < Options::RARE_HEARTBEATS
            && self.expects_stalls(cx).is_some();
        let mut interval = match is_hurried {
            true => configured.min(Options::default().heartbeat_interval),
            false => configured,
        };
        // A member with a shorter failover time would take rare heartbeats for a lost leader.
        if let Some((lease, _)) = self.shorter_failover.filter(|_| is_derived) {
            interval = interval.min(lease / 3);
        }
        if let Some(raft) = &mut cx.raft {
            raft.set_heartbeat_interval(interval);
        }
    }

    /// Looks for a member that would create a new cluster before this node's longest lease has ended, and warns of it.
    pub(super) fn watch_for_shorter_failover(&mut self, cx: &mut Context) {
        self.shorter_failover = self.find_shorter_failover(cx);
        if let Some((lease, key)) = self.shorter_failover
            && self.reported_shorter.replace(lease) != Some(lease)
        {
            let node = cx.display_name(key).to_string();
            cx.event(Event::ShorterFailover { node });
        }
    }

    /// Returns the longest lease of a peer that asks for a longer failover time than this node.
    pub(crate) fn longer_lease_of(&self, cx: &Context, peer: NodeKey) -> Option<Duration> {
        let (lease, ..) = self.lease_asked_by(cx, peer)?;
        let (own, ..) = self.lease_asked_by(cx, cx.endpoint.key)?;
        (lease > own).then(|| Failover::with_lease(lease).long_lease(Duration::ZERO))
    }

    fn find_shorter_failover(&self, cx: &Context) -> Option<(Duration, NodeKey)> {
        let own = self.failover.filter(|own| {
            cx.mode.is_elect() && own.long_lease(Duration::ZERO) > Settings::LONG_LEASE
        })?;
        let members = cx.raft.as_ref()?.configuration().all_members();
        let members = members.filter(|key| {
            let stopped_at = cx.presence.stopped_at(&cx.display_name(*key), *key);
            stopped_at.is_none_or(|at| cx.now.since(at) < RESTART_TIME)
        });
        let asked = members.filter_map(|key| self.lease_asked_by(cx, key));
        let shortest = asked.map(|(lease, _, key)| (lease, key)).min();
        shortest.filter(|(lease, _)| *lease < own.lease())
    }

    /// The leases that the voters ask for.
    fn leases_asked_for(&self, cx: &Context) -> Vec<(Duration, LeaseSource, NodeKey)> {
        let voters = cx
            .raft
            .iter()
            .flat_map(|it| it.configuration().all_voters());
        voters
            .filter_map(|key| self.lease_asked_by(cx, key))
            .collect()
    }

    /// Returns the lease that a node asks for, or `None` if it has not been heard since this process started.
    fn lease_asked_by(
        &self,
        cx: &Context,
        key: NodeKey,
    ) -> Option<(Duration, LeaseSource, NodeKey)> {
        let usual = Settings::default();
        let asked = if key == cx.endpoint.key {
            self.failover.map(Failover::lease)
        } else {
            let lease_ms = cx.endpoint.peers.lease_ms(key)?;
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
