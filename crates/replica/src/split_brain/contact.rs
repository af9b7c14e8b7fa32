//! Keeps the leaders of two clusters apart where nodes may found a new cluster at any time (`refound.rs`).
//!
//! Raft's lease excludes only leaders of the same cluster, and a sole voter needs no answer for it. Two clusters exclude
//! each other by a handshake (`handshake.rs`), but only while both reach the broker. These two rules cover the rest:
//!
//! - A lease counts from the leader's last *contact*: an answer of a quorum, or its own probe coming back from the broker.
//! - After a time without contact, a node waits out one lease, as a new leader does.
//!
//! ```text
//! a   ── contact ──✕ ── its lease ends ──│
//! b                  │── in contact for one lease ──│── may lead
//! ```
//!
//! If `a` were still in contact while `b` waits, the two would hear each other. The rules assume one broker process, and
//! that all nodes are configured with the same lease.

use std::time::Duration;

use raft::{Lease, Raft, Settings, Time};

use super::SplitBrain;
use super::situation::Situation;
use crate::failover::Failover;

/// How long a session must have lasted before a contact counts, so that another cluster has had time to be heard.
const LISTEN: Duration = Duration::from_millis(500);

/// The round trips to the broker that two clusters need to notice each other.
const MEETING_ROUND_TRIPS: u32 = 8;

#[derive(Default)]
pub(super) struct Contact {
    /// The wait for the lease that this node's failover time asks for. A new cluster starts with a shorter lease.
    configured_wait: Duration,
    connected_at: Time,
    probed_at: Time,
    /// When the newest probe that came back was sent.
    echoed: Option<Time>,
    /// The newest contact of any kind.
    latest: Option<Time>,
    /// The start of the present series of contacts, each of which came within a lease of the one before.
    since: Option<Time>,
    /// The newest contact of that series that a lease may count from.
    confirmed: Option<Time>,
}

impl Contact {
    pub(super) fn new(failover: Option<Failover>) -> Contact {
        let wait = |failover: Failover| {
            Settings::default()
                .with_lease(failover.lease())
                .lease_wait()
        };
        Contact {
            configured_wait: failover.map_or(Duration::ZERO, wait),
            ..Contact::default()
        }
    }

    pub(super) fn on_reconnected(&mut self, now: Time) {
        self.connected_at = now;
    }

    fn update(&mut self, node: &Situation<'_>, is_outranked: bool) {
        let has_lapsed = self.latest.is_some_and(|at| node.now >= at + lease(node));
        // The leader of the other cluster may use up its lease after we last hear of it.
        if has_lapsed || is_outranked {
            (self.since, self.confirmed) = (None, None);
        }
        let with_members = node.raft.and_then(Raft::contact_at);
        let contact = self
            .echoed
            .max(with_members.filter(|_| !node.votes_alone()));
        if contact > self.latest {
            self.latest = contact;
            self.since.get_or_insert(node.now);
        }
        if self
            .counts_from(node)
            .is_some_and(|at| self.latest >= Some(at))
        {
            self.confirmed = self.latest;
        }
    }

    /// The earliest contact that a lease may count from.
    fn counts_from(&self, node: &Situation<'_>) -> Option<Time> {
        let since = self.since?;
        let meeting = lease(node).min(MEETING_ROUND_TRIPS * round_trip(node));
        let listened = self.connected_at + LISTEN.max(meeting);
        // A leader releases its lease only if it was exclusive, so its successor has nothing to wait for.
        let lease_in_raft = node.raft.and_then(Raft::lease);
        let was_released = lease_in_raft.is_some_and(|it| it.from <= node.leads_since);
        if self.confirmed.is_some() || (was_released && since <= node.leads_since) {
            return Some(listened);
        }
        let waited = since + settings(node).lease_wait().max(self.configured_wait) + meeting;
        Some(waited.max(listened))
    }

    /// When a leader next needs a probe: to end its wait on time, and regularly if no other voter answers it.
    fn probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        if !(node.leads() && node.is_running && node.is_connected) {
            return None;
        }
        let mut retry_at = self.probed_at + lease(node) / 8;
        if self.echoed < Some(self.probed_at) {
            retry_at = retry_at.max(self.probed_at + 2 * round_trip(node));
        }
        let awaited = self.counts_from(node).filter(|at| self.latest < Some(*at));
        let awaited = awaited.map(|at| if self.probed_at < at { at } else { retry_at });
        let interval = raft::Options::heartbeat_interval(lease(node));
        let renewal = self
            .latest
            .map_or(retry_at, |at| retry_at.max(at + interval));
        let renewal = node.votes_alone().then_some(renewal);
        awaited.into_iter().chain(renewal).min()
    }
}

fn settings(node: &Situation<'_>) -> Settings {
    let settings = node.raft.map(|raft| raft.configuration().settings);
    settings.unwrap_or_default()
}

fn lease(node: &Situation<'_>) -> Duration {
    settings(node).lease()
}

fn round_trip(node: &Situation<'_>) -> Duration {
    node.raft.map_or(Duration::ZERO, Raft::broker_round_trip)
}

impl SplitBrain {
    /// A probe that was sent at `sent_at` has come back.
    pub(crate) fn on_echo(&mut self, sent_at: Time) {
        if let Some(contact) = &mut self.contact {
            contact.echoed = contact.echoed.max(Some(sent_at));
        }
    }

    /// Records the newest contact, and sends a probe if one is due.
    pub(crate) fn keep_contact(&mut self, node: &Situation<'_>) {
        let is_outranked = self.senior().is_some();
        let Some(contact) = &mut self.contact else {
            return;
        };
        contact.update(node, is_outranked);
        if contact.probe_at(node).is_some_and(|at| node.now >= at) {
            contact.probed_at = node.now;
            self.act(super::Action::Probe);
        }
    }

    pub(super) fn contact_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        self.contact.as_ref()?.probe_at(node)
    }

    /// Whether the leader of another cluster may still hold a lease.
    pub(crate) fn awaits_contact(&self) -> bool {
        let contact = self.contact.as_ref();
        contact.is_some_and(|contact| contact.confirmed.is_none())
    }

    /// Ends a lease no later than one lease after the last confirmed contact.
    pub(crate) fn limit_lease(&self, node: &Situation<'_>, granted: Lease) -> Option<Lease> {
        let Some(contact) = &self.contact else {
            return Some(granted);
        };
        let until = granted.until.min(contact.confirmed? + lease(node));
        Some(Lease { until, ..granted })
    }
}
