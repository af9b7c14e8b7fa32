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

use protocol::name::Name;
use protocol::state::LeaseId;
use raft::{Index, NodeKey, Time};

use super::{Action, Pair, Situation};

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
    /// The last claim whose renewal has waited here. It is remembered because a sole voter's renewals never wait.
    claim: Option<LeaseId>,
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
    pub(super) fn shorten(&self, node: &Situation<'_>, patience: Duration) -> Duration {
        let limits = self.holds_up_at.and(self.claim_limits(node));
        limits.map_or(patience, |(limit, _)| limit.min(patience))
    }

    /// Whether the peer answers quickly enough for a vote. Two answers must fit into a renewal's limit, and also into
    /// the claim's time to live, which is the shorter one if the link is too slow for the failover time.
    pub(super) fn keeps_up(&self, node: &Situation<'_>, peer: NodeKey) -> bool {
        let limits = node.raft.zip(self.claim_limits(node));
        limits.is_none_or(|(raft, (limit, ttl))| 2 * raft.answer_time_of(peer) <= limit.min(ttl))
    }

    fn claim_limits(&self, node: &Situation<'_>) -> Option<(Duration, Duration)> {
        limits(node, self.claim?)
    }

    fn compare_services(&mut self, node: &Situation<'_>, peer: &Name) {
        let applied = node.store.applied();
        let is_current = self.services.is_some() && self.counted == applied;
        if is_current || node.now < self.count_at {
            return;
        }
        let running_on = |machine| (node.services.count)(node.store, machine);
        let services = Some(running_on(node.name).cmp(&running_on(peer)));
        if std::mem::replace(&mut self.services, services) != services {
            self.hand_over_at = self.hand_over_at.max(node.now + STEADY);
        }
        (self.counted, self.count_at) = (applied, node.now + COUNT_INTERVAL);
    }

    fn time_renewals(&mut self, node: &Situation<'_>) {
        let Some(raft) = node.raft else { return };
        if self.services != Some(Ordering::Greater) {
            (self.claim, self.holds_up_at) = (None, None);
            return;
        }
        // A renewal may wait for two writes of this node's own disk, in an election.
        let sync = raft.commit_time() - raft.link_time();
        let own_disk = 2 * sync.max(node.disk_wait);
        let renewals = node.requests.renewals().filter_map(|(lease, since)| {
            let (limit, _) = limits(node, lease)?;
            let is_claim = node.store.holds_claim(lease);
            is_claim.then(|| (since + limit + own_disk, lease))
        });
        let first = renewals.min();
        self.holds_up_at = first.map(|(at, _)| at);
        self.claim = first.map(|(_, lease)| lease).or(self.claim);
    }
}

/// Returns how long a renewal of this lease may wait for the peer on the present link, and the lease's time to live.
fn limits(node: &Situation<'_>, lease: LeaseId) -> Option<(Duration, Duration)> {
    let raft = node.raft?;
    let ttl = Duration::from_millis(node.store.grant_of(lease)?.ttl_ms);
    let for_link = RENEWAL_ROUND_TRIPS * raft.broker_round_trip();
    let least = for_link.max(raft.options().election_timeout / 2);
    Some((least.max(ttl / RENEWAL_SHARE), ttl))
}

impl Pair {
    pub(crate) fn watch_standby(&mut self, node: &Situation<'_>) {
        match &self.peer {
            Some((_, peer)) => self.standby.compare_services(node, peer),
            None => self.standby.services = None,
        }
        self.standby.time_renewals(node);
    }

    /// The peer, if it is the active machine and is able to lead now.
    pub(crate) fn active_peer(&self, node: &Situation<'_>) -> Option<NodeKey> {
        let raft = node.raft.filter(|_| self.standby.is_here())?;
        let key = raft.partner()?;
        let commit_time = raft.commit_time() + node.disk_wait;
        let is_quick = TRANSFER_COMMITS * commit_time <= raft.election_timeout();
        let could_lead =
            raft.follower(key)?.is_caught_up && self.shares_tiebreaker(node.peers, key);
        (could_lead && is_quick).then_some(key)
    }

    /// Hands the lead to `successor` once it has been the active machine for long enough.
    pub(crate) fn follow_services(&mut self, node: &Situation<'_>, successor: Option<NodeKey>) {
        let hand_over_at = &mut self.standby.hand_over_at;
        if !node.leads() {
            *hand_over_at = node.now + STEADY;
        } else if let Some(to) = successor.filter(|_| node.now >= *hand_over_at) {
            *hand_over_at = node.now + TRANSFER_AGAIN;
            self.act(Action::HandOver(to));
        }
    }
}
