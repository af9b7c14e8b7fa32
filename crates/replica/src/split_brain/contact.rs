//! Keeps the leaders of two clusters apart where nodes may create a new cluster at any time (`refound.rs`).
//!
//! Raft's lease excludes only leaders of the same cluster, and a sole voter needs no answer for it. Two clusters exclude
//! each other by a handshake (`handshake.rs`), but only while both reach the broker. These rules cover the rest, where X
//! is the *longest lease*:
//!
//! 1. A lease ends at most X after a heartbeat that is known to have passed the broker.
//! 2. A node starts to lead only after it has listened for X in one session, has heard no other cluster meanwhile, and
//!    has had no sign of lost messages.
//! 3. It continues without listening again if each heartbeat is confirmed within X of the one before.
//!
//! ```text
//! a   ── heartbeat ──✕ ── its lease ends ──│
//! b                    │── listens for X ───│── may lead
//! ```
//!
//! X does not depend on the cluster's current lease, so a new node needs no knowledge of its predecessor. The rules
//! assume one broker process. `docs/internals/split-brain.md` has the full argument.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{Lease, NodeKey, Raft, Settings, Time};

use super::situation::Situation;
use super::{Action, SplitBrain};

/// Broadcasts that follow each other more closely than this count as one heartbeat.
const HEARTBEAT_RESOLUTION: Duration = Duration::from_millis(5);

/// The interval of probes while a node listens.
const LISTENING_PROBES: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(super) struct Contact {
    /// X: the longest lease that a node with this configuration holds.
    longest_lease: Duration,
    session: Session,
    /// How many sessions this node has had.
    sessions: u32,
    /// The newest heartbeat that a lease may count from.
    confirmed: Option<Time>,
    /// Another cluster was met, and has not given way to this node.
    is_opposed: bool,
    probed_at: Time,
    /// This node leaves the founding to others. It sends no probes, so this time does not count as listening.
    stands_by: bool,
}

/// The state of the current session with the broker.
#[derive(Default)]
struct Session {
    started_at: Time,
    /// Since when no other cluster has been heard. `None` once this cluster's leader has ruled one out.
    quiet_since: Option<Time>,
    /// This node has received all that the broker forwarded before this time.
    heard_until: Option<Time>,
    /// When this node last knew a leader or got a probe back.
    alive_at: Time,
    /// The heartbeats that are not yet known to have passed the broker, oldest first.
    heartbeats: VecDeque<Time>,
    /// The newest heartbeat that has passed it.
    passed: Option<Time>,
    /// When the first one was confirmed. The leader then publishes its term (`announcer/hint.rs`).
    first_confirmed_at: Option<Time>,
    /// The leader that was asked whether it is exclusive, and when.
    asked: Option<(NodeKey, Time)>,
}

impl Contact {
    pub(super) fn new(longest_lease: Duration) -> Contact {
        Contact {
            longest_lease,
            ..Contact::default()
        }
    }

    pub(super) fn on_reconnected(&mut self, now: Time) {
        self.sessions = self.sessions.saturating_add(1);
        self.session = Session {
            started_at: now,
            quiet_since: Some(now),
            alive_at: now,
            ..Session::default()
        };
    }

    /// The leader of another cluster may have renewed its lease just now.
    fn give_way(&mut self, now: Time) {
        (self.confirmed, self.session.quiet_since) = (None, Some(now));
    }

    fn update(&mut self, node: &Situation<'_>) {
        // If such a peer creates a cluster, it may listen only for the length of its own lease.
        let longest_gap = match node.has_impatient_peer {
            true => self.lease(node),
            false => self.longest_lease,
        };
        self.confirmed.take_if(|at| node.now >= *at + longest_gap);

        // A broker may drop messages for a client that does not read, so a long silence proves nothing.
        let session = &mut self.session;
        if node.now >= session.alive_at + self.longest_lease {
            session.quiet_since = Some(node.now);
        }
        let with_others = node.raft.filter(|_| !node.votes_alone());
        let by_quorum = with_others.and_then(Raft::confirmed_at);
        let heard_until = session.heard_until.max(by_quorum);
        session.heard_until = heard_until;
        let alive_at = heard_until.max(with_others.and_then(Raft::contact_at));
        session.alive_at = session.alive_at.max(alive_at.unwrap_or_default());

        let listens_until = self.listens_until(node);
        let session = &mut self.session;
        let (heartbeats, through) = (&mut session.heartbeats, session.passed.max(by_quorum));
        while let Some(at) = heartbeats.pop_front_if(|at| Some(*at) <= through) {
            session.passed = Some(at);
        }
        if session.passed.is_some() {
            session.first_confirmed_at.get_or_insert(node.now);
        }
        // No other node stores a sole voter's term, so the broker has to have it before the first claim.
        let is_recorded = !node.votes_alone() || session.passed > session.first_confirmed_at;
        if self.confirmed.is_some() || (heard_until >= listens_until && is_recorded) {
            let passed = session.passed.filter(|at| node.now < *at + longest_gap);
            self.confirmed = self.confirmed.max(passed);
        }
    }

    /// When the lease of any leader that this node has not heard is over.
    fn listens_until(&self, node: &Situation<'_>) -> Option<Time> {
        let wait = settings(node).with_lease(self.longest_lease).lease_wait();
        Some(self.session.quiet_since? + wait)
    }

    fn lease(&self, node: &Situation<'_>) -> Duration {
        settings(node).lease().min(self.longest_lease)
    }

    fn probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        if !(node.is_running && node.is_connected) || self.stands_by {
            return None;
        }
        let due = [self.listening_probe_at(node), self.renewal_probe_at(node)];
        due.into_iter().flatten().min()
    }

    /// A node that may soon lead probes while it listens, to notice lost messages, and once more when its wait ends.
    /// One that has yet to create its cluster goes on slowly, since a long silence would restart the wait.
    fn listening_probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        let may_lead =
            node.leads() || node.raft.is_none() || (!node.is_led && node.is_voter(node.key));
        let ends_at = self
            .listens_until(node)
            .filter(|_| may_lead && self.confirmed.is_none())?;
        if self.session.heard_until >= Some(ends_at) {
            return node
                .raft
                .is_none()
                .then(|| self.probed_at + self.longest_lease / 3);
        }
        let next = self.probed_at + LISTENING_PROBES.max(round_trip(node) / 2);
        Some(if self.probed_at < ends_at {
            next.min(ends_at)
        } else {
            next
        })
    }

    /// No other voter answers a sole voter's heartbeats, so it sends a probe after each.
    fn renewal_probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        let raft = node
            .raft
            .filter(|raft| raft.leads() && node.votes_alone())?;
        let heartbeat = *self.session.heartbeats.back()?;
        let gap = raft.heartbeat_interval().max(round_trip(node)) / 2;
        (heartbeat > self.probed_at).then(|| heartbeat.max(self.probed_at + gap))
    }

    /// The leader to ask whether it is exclusive, which spares a new member the wait. In a later session, the answer
    /// could be an old one.
    fn leader_to_ask(&self, node: &Situation<'_>) -> Option<NodeKey> {
        let is_waiting = self.listens_until(node).is_some_and(|at| node.now < at);
        let asks = is_waiting && self.sessions == 1 && node.is_member(node.key) && !node.leads();
        let leader = node.raft?.leader().filter(|_| asks);
        leader.filter(|key| self.session.asked.is_none_or(|(asked, _)| asked != *key))
    }
}

fn settings(node: &Situation<'_>) -> Settings {
    let settings = node.raft.map(|raft| raft.configuration().settings);
    settings.unwrap_or_default()
}

fn round_trip(node: &Situation<'_>) -> Duration {
    node.raft
        .map_or(node.first_link_time / 2, Raft::broker_round_trip)
}

impl SplitBrain {
    /// This node has sent a broadcast of consensus, which the nodes of other clusters hear too.
    pub(crate) fn on_heartbeat(&mut self, now: Time) {
        let Some(contact) = &mut self.contact else {
            return;
        };
        let heartbeats = &mut contact.session.heartbeats;
        heartbeats.pop_front_if(|at| now >= *at + contact.longest_lease);
        if (heartbeats.back()).is_none_or(|at| now >= *at + HEARTBEAT_RESOLUTION) {
            heartbeats.push_back(now);
        }
    }

    pub(crate) fn set_standing_by(&mut self, stands_by: bool, now: Time) {
        if let Some(contact) = &mut self.contact
            && (std::mem::replace(&mut contact.stands_by, stands_by) || stands_by)
        {
            contact.session.quiet_since = Some(now);
        }
    }

    /// The heartbeat that a probe would confirm if it were sent now.
    pub(crate) fn unconfirmed_heartbeat(&self) -> Option<Time> {
        self.contact.as_ref()?.session.heartbeats.back().copied()
    }

    /// A probe has come back that was sent at `sent_at`, after this heartbeat.
    pub(crate) fn on_echo(&mut self, sent_at: Time, heartbeat: Option<Time>) {
        if let Some(Contact { session, .. }) = &mut self.contact
            && sent_at >= session.started_at
        {
            session.heard_until = session.heard_until.max(Some(sent_at));
            session.passed = session.passed.max(heartbeat);
        }
    }

    /// A probe has not come back, although a later one has. Another cluster's heartbeats may have been lost with it.
    pub(crate) fn on_probe_lost(&mut self, sent_at: Time, now: Time) {
        if let Some(Contact { session, .. }) = &mut self.contact
            && sent_at >= session.started_at
        {
            session.quiet_since = Some(now);
        }
    }

    /// A node of another cluster has sent a broadcast. If that node was met in this session, the handshake decides.
    pub(crate) fn on_foreign_broadcast(&mut self, sender: NodeKey, now: Time) {
        if let Some(Contact { session, .. }) = &mut self.contact
            && self.others.met_at(sender) < Some(session.started_at)
        {
            session.quiet_since = Some(now);
        }
    }

    /// A leader of this cluster has released its lease, after it received a message that this node sent at `since`.
    pub(crate) fn on_lease_released(&mut self, since: Time) {
        if let Some(Contact { session, .. }) = &mut self.contact {
            session.quiet_since.take_if(|at| *at <= since);
        }
    }

    /// A node says that it is the exclusive leader.
    pub(crate) fn on_exclusive_leader(&mut self, leader: NodeKey) {
        if let Some(Contact { session, .. }) = &mut self.contact
            && let Some((_, since)) = session.asked.filter(|(asked, _)| *asked == leader)
        {
            session.quiet_since.take_if(|at| *at <= since);
        }
    }

    /// Records the newest confirmed heartbeat, and sends a probe or a question if one is due.
    pub(crate) fn keep_contact(&mut self, node: &Situation<'_>) {
        if self.contact.is_none() {
            return;
        }
        let (has_others, is_outranked) = (self.has_foreign_nodes(), self.senior().is_some());
        let is_opposed = has_others && !self.is_unopposed(node);
        let Some(contact) = &mut self.contact else {
            return;
        };
        // A cluster that has vanished without giving way may still use up its lease.
        let was_opposed = std::mem::replace(&mut contact.is_opposed, is_opposed);
        if is_outranked || (was_opposed && !has_others) {
            contact.give_way(node.now);
        }
        contact.update(node);
        if let Some(leader) = contact.leader_to_ask(node) {
            contact.session.asked = Some((leader, node.now));
            self.actions.push(Action::AskStatus(leader));
        }
        if contact.probe_at(node).is_some_and(|at| node.now >= at) {
            contact.probed_at = node.now;
            self.act(Action::Probe);
        }
    }

    pub(super) fn contact_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        self.contact.as_ref()?.probe_at(node)
    }

    /// How long a node that creates a cluster listens before it leads.
    pub(super) fn founding_wait(&self) -> Duration {
        let contact = self.contact.as_ref();
        contact.map_or(Duration::ZERO, |contact| contact.longest_lease)
    }

    /// The newest heartbeat of this session that has passed the broker.
    pub(crate) fn passed_heartbeat(&self) -> Option<Time> {
        self.contact.as_ref()?.session.passed
    }

    /// Whether the leader of another cluster may still hold a lease.
    pub(crate) fn awaits_contact(&self) -> bool {
        let contact = self.contact.as_ref();
        contact.is_some_and(|contact| contact.confirmed.is_none())
    }

    /// Ends a lease no later than one lease after the last confirmed heartbeat.
    pub(crate) fn limit_lease(&self, node: &Situation<'_>, granted: Lease) -> Option<Lease> {
        let Some(contact) = &self.contact else {
            return Some(granted);
        };
        let until = granted.until.min(contact.confirmed? + contact.lease(node));
        Some(Lease { until, ..granted })
    }
}
