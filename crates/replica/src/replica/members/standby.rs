//! Keeping the troubles of a pair's standby from the active machine, the one that runs more services.
//!
//! Each renewal of a claim needs both voters, so a standby that answers slowly could end a healthy service. Two rules
//! prevent that:
//!
//! - The lead follows the services. A renewal then crosses the standby's link twice and not four times, and with a fence
//!   not at all.
//! - A peer that holds a renewal up counts as missing, as a silent one does. It gets its vote back once it is quick again.
//!
//! Both decide only when a node asks its tiebreaker, so neither matters for safety.

use std::cmp::Ordering;
use std::time::Duration;

use raft::{Index, NodeKey, Raft, Time};

use crate::replica::{Replica, TransferReason};

/// How often the services are counted at most.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

/// For how long the peer must have been the active machine, and this node the leader, before the lead moves.
const STEADY: Duration = Duration::from_secs(1);

/// How long after a transfer the next one is tried: each withdraws the leader's lease.
const TRANSFER_AGAIN: Duration = Duration::from_secs(10);

/// Renewals wait during a transfer, so it is made only where so many commits fit into an election timeout.
const TRANSFER_COMMITS: u32 = 4;

/// A renewal may take its lease's time to live divided by this. Two such renewals in a row leave a program running.
const RENEWAL_SHARE: u32 = 4;

/// So many round trips to the broker are no fault of the peer: a follower's renewal takes four, and may wait for another.
const RENEWAL_ROUND_TRIPS: u32 = 8;

/// Which machine is active, and how long its renewals have waited.
#[derive(Default)]
pub(super) struct Standby {
    /// This machine's number of services compared with its peer's.
    services: Option<Ordering>,
    /// The state in which they were counted.
    counted: Index,
    count_at: Time,
    /// When the lead may go to the peer.
    hand_over_at: Time,
    /// How long the last renewal of the active machine was allowed to take.
    limit: Option<Duration>,
    holds_up_at: Option<Time>,
}

impl Standby {
    /// Whether this machine is the standby.
    pub(super) fn is_here(&self) -> bool {
        self.services == Some(Ordering::Less)
    }

    /// When a renewal of this machine will have waited too long.
    pub(super) fn holds_up_at(&self) -> Option<Time> {
        self.holds_up_at
    }

    /// Shortens the time that a peer gets, while a renewal waits. Timeouts may have followed a slow standby.
    pub(super) fn shorten(&self, patience: Duration) -> Duration {
        let limit = self.holds_up_at.and(self.limit);
        limit.map_or(patience, |limit| limit.min(patience))
    }
}

impl Replica {
    pub(super) fn watch_standby(&mut self) {
        self.compare_services();
        self.time_renewals();
        self.follow_services();
    }

    fn compare_services(&mut self) {
        let Some(pair) = &mut self.pair else { return };
        let (standby, applied) = (&mut pair.standby, self.store.applied());
        let Some((_, peer)) = &pair.peer else {
            standby.services = None;
            return;
        };
        let is_current = standby.services.is_some() && standby.counted == applied;
        if is_current || self.now < standby.count_at {
            return;
        }
        let running_on = |machine| (self.count_services)(&self.store, machine);
        let services = Some(running_on(&self.endpoint.name).cmp(&running_on(peer)));
        if std::mem::replace(&mut standby.services, services) != services {
            standby.hand_over_at = standby.hand_over_at.max(self.now + STEADY);
        }
        (standby.counted, standby.count_at) = (applied, self.now + COUNT_INTERVAL);
    }

    fn time_renewals(&mut self) {
        let (Some(pair), Some(raft)) = (&mut self.pair, &self.raft) else {
            return;
        };
        let standby = &mut pair.standby;
        if standby.services != Some(Ordering::Greater) {
            (standby.limit, standby.holds_up_at) = (None, None);
            return;
        }
        let round_trip = raft.broker_round_trip();
        let least = (raft.options().election_timeout / 2).max(RENEWAL_ROUND_TRIPS * round_trip);
        // A renewal may wait for two writes of this node's own disk, in an election.
        let sync = raft.commit_time() - raft.link_time();
        let own_disk = 2 * sync.max(self.disk.wait(self.now));
        let renewals = self.requests.renewals().filter_map(|(lease, since)| {
            let ttl = Duration::from_millis(self.store.grant_of(lease)?.ttl_ms);
            let limit = least.max(ttl / RENEWAL_SHARE);
            let is_claim = self.store.holds_claim(lease);
            is_claim.then(|| (since + limit + own_disk, limit))
        });
        let first = renewals.min();
        standby.holds_up_at = first.map(|(at, _)| at);
        standby.limit = first.map(|(_, limit)| limit).or(standby.limit);
    }

    /// Whether the peer answers quickly enough for a vote.
    pub(super) fn peer_keeps_up(&self) -> bool {
        let limit = self.pair.as_ref().and_then(|pair| pair.standby.limit);
        limit.is_none_or(|limit| 2 * self.link_time() <= limit)
    }

    fn follow_services(&mut self) {
        let (leads, successor) = (self.leads(), self.active_peer());
        let Some(pair) = &mut self.pair else { return };
        let hand_over_at = &mut pair.standby.hand_over_at;
        if !leads {
            *hand_over_at = self.now + STEADY;
        } else if let Some(to) = successor.filter(|_| self.now >= *hand_over_at) {
            *hand_over_at = self.now + TRANSFER_AGAIN;
            self.hand_over(to, TransferReason::Services);
        }
    }

    /// The peer, if it is the active machine and could take the lead now. Metrics that differ decide by themselves.
    fn active_peer(&self) -> Option<NodeKey> {
        let (pair, raft) = (self.pair.as_ref()?, self.raft.as_ref()?);
        if pair.standby.services != Some(Ordering::Less) || !self.hand_over.is_allowed() {
            return None;
        }
        let key = raft.partner().filter(|_| !self.has_doubtful_claim())?;
        let is_quick = |raft: &Raft| {
            let commit_time = raft.commit_time() + self.disk.wait(self.now);
            TRANSFER_COMMITS * commit_time <= raft.election_timeout()
        };
        let could_lead = raft.follower(key)?.is_caught_up
            && self.shares_tiebreaker(key)
            && self.metric_of(key) == Some(self.metric)
            && !self.is_stopping(key);
        (could_lead && is_quick(raft) && self.may_change_voters()).then_some(key)
    }
}
