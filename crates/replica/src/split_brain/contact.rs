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
//! The right of rule 3 outlasts the process, and passes to a cluster that the node creates after a *notice*. That is
//! a broadcast which every other node takes for another cluster's heartbeat.
//!
//! X does not depend on the cluster's current lease, so a new node needs no knowledge of its predecessor. If it does
//! learn of a longer X, it listens for that. The rules assume one broker process. `docs/internals/split-brain.md` has the full argument.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{Lease, NodeKey, Raft, Settings, Term, Time};

use super::situation::Situation;
use super::{Action, SplitBrain};

/// Broadcasts that follow each other more closely than this count as one heartbeat.
const HEARTBEAT_RESOLUTION: Duration = Duration::from_millis(5);

/// The interval of probes while a node listens.
const LISTENING_PROBES: Duration = Duration::from_millis(400);

/// The right after a restart is rounded down to this, so that it is not stored after every heartbeat.
const RESTART_RESOLUTION_MICROS: u64 = 200_000;

/// How long a notice may take to pass the broker on a fast link.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// No configuration has a longer X.
const MAX_LEASE: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Contact {
    /// X: the longest lease that a node with this configuration holds.
    longest_lease: Duration,
    /// The longest X that is known of any node which may still lead.
    awaited_lease: Duration,
    /// The greatest value that `awaited_lease` has had.
    longest_awaited: Duration,
    session: BrokerContact,
    /// How many sessions this node has had.
    sessions: u32,
    /// The newest confirmed heartbeat, while this node has the right to lead.
    confirmed: Option<Time>,
    /// Since when it has had that right without a break.
    has_right_since: Option<Time>,
    /// That heartbeat is a predecessor's. It gives the right to continue, but no lease.
    is_inherited: bool,
    /// The last term of this leader that the broker or another voter is known to have.
    recorded_term: Term,
    /// This node has taken over without an election, and has yet to acquire the right. Other leaders of its cluster
    /// may belong to the history that it has left.
    is_taking_over: bool,
    /// Another cluster was met, and has not given way to this node.
    is_opposed: bool,
    probed_at: Time,
    /// This node leaves the founding to others. It sends no probes, so this time does not count as listening.
    stands_by: bool,
}

/// The state of the current session with the broker.
#[derive(Default)]
struct BrokerContact {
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
    /// The leader's term, and when it was published. That waits for the first confirmed heartbeat (`announcer/hint.rs`).
    published: Option<(Term, Time)>,
    /// The leader that was asked whether it is exclusive, and when.
    asked: Option<(NodeKey, Time)>,
    /// When another node of this cluster last sent what may have been a heartbeat.
    other_leader_at: Option<Time>,
    /// When this node gave notice that it is about to create a cluster.
    notice_at: Option<Time>,
}

impl BrokerContact {
    /// Whether a probe has come back that was sent after the leader published this term.
    fn has_recorded(&self, term: Term) -> bool {
        (self.published).is_some_and(|(it, at)| it == term && self.heard_until > Some(at))
    }
}

impl Contact {
    pub(super) fn new(longest_lease: Duration) -> Contact {
        Contact {
            longest_lease,
            awaited_lease: longest_lease,
            ..Contact::default()
        }
    }

    pub(super) fn on_reconnected(&mut self, now: Time) {
        self.sessions = self.sessions.saturating_add(1);
        self.session = BrokerContact {
            started_at: now,
            quiet_since: Some(now),
            alive_at: now,
            ..BrokerContact::default()
        };
    }

    /// The leader of another cluster may have renewed its lease just now.
    fn give_way(&mut self, now: Time) {
        (self.confirmed, self.session.quiet_since) = (None, Some(now));
    }

    /// How long a confirmed heartbeat keeps other clusters from leading.
    fn longest_gap(&self, node: &Situation<'_>) -> Duration {
        let patience = node.peer_patience.unwrap_or(self.longest_lease);
        patience.clamp(self.lease(node), self.longest_lease)
    }

    /// The newest heartbeat that a lease may count from.
    fn lease_start(&self) -> Option<Time> {
        self.confirmed.filter(|_| !self.is_inherited)
    }

    fn update(&mut self, node: &Situation<'_>) {
        let longest_gap = self.longest_gap(node);
        self.confirmed.take_if(|at| node.now >= *at + longest_gap);
        self.has_right_since = self.confirmed.and(self.has_right_since);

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
        session.published.take_if(|(term, _)| *term != node.term());
        if node.leads() && session.passed.is_some() {
            session.published.get_or_insert((node.term(), node.now));
        }
        // No other node stores a sole voter's term, so the broker has to have it before the first claim in that term.
        let is_recorded = !node.votes_alone() || session.has_recorded(node.term());
        if node.leads() && is_recorded {
            self.recorded_term = node.term();
        }
        if self.confirmed.is_some() || (heard_until >= listens_until && is_recorded) {
            let passed = session.passed.filter(|at| node.now < *at + longest_gap);
            self.confirmed = self.confirmed.max(passed);
            self.is_inherited &= !(is_recorded && passed.is_some());
        }
        self.has_right_since = self.confirmed.and(self.has_right_since.or(Some(node.now)));
        self.is_taking_over &= node.votes_alone();
        if node.leads() && self.lease_start().is_some() {
            (self.awaited_lease, self.is_taking_over) = (self.longest_lease, false);
        }
    }

    /// Whether this node had listened for X at the time `at`, and has heard no other leader since it began.
    fn has_heard_nobody(&self, node: &Situation<'_>, at: Time) -> bool {
        // A leader that does not follow these rules may hold the whole lease of the log.
        let wait = self.listening_time(node).max(settings(node).lease_wait());
        let leader_ends_at = self.session.other_leader_at.map(|heard_at| heard_at + wait);
        self.listens_until(node).max(leader_ends_at) <= Some(at)
    }

    fn listening_time(&self, node: &Situation<'_>) -> Duration {
        settings(node).with_lease(self.awaited_lease).lease_wait()
    }

    /// When the lease of any leader that this node has not heard is over.
    pub(super) fn listens_until(&self, node: &Situation<'_>) -> Option<Time> {
        Some(self.session.quiet_since? + self.listening_time(node))
    }

    /// Whether this node is waiting for the right to lead, and has had a sign of the broker since it began.
    pub(super) fn is_listening(&self, node: &Situation<'_>) -> bool {
        self.confirmed.is_none()
            && self.session.heard_until >= self.session.quiet_since
            && Some(node.now) < self.listens_until(node)
    }

    /// The newest confirmed heartbeat, while this node has the right to lead.
    pub(super) fn confirmed_at(&self) -> Option<Time> {
        self.confirmed
    }

    fn lease(&self, node: &Situation<'_>) -> Duration {
        settings(node).lease().min(self.longest_lease)
    }

    fn probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        if !(node.is_running && node.is_connected) || self.stands_by {
            return None;
        }
        let due = [
            self.listening_probe_at(node),
            self.renewal_probe_at(node),
            self.record_probe_at(node),
        ];
        due.into_iter().flatten().min()
    }

    /// A node that may soon lead probes while it listens, to notice lost messages, and once more when its wait ends.
    /// Afterwards it probes only before a long silence would restart the wait.
    fn listening_probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        let may_lead =
            node.leads() || node.raft.is_none() || (!node.is_led && node.is_voter(node.key));
        if !may_lead {
            return None;
        }
        let is_listening =
            |at: &Time| self.confirmed.is_none() && self.session.heard_until < Some(*at);
        let Some(ends_at) = self.listens_until(node).filter(is_listening) else {
            return Some(self.probed_at.max(self.session.alive_at) + self.longest_lease / 2);
        };
        let next = self.probed_at + LISTENING_PROBES.max(round_trip(node) / 2);
        Some(if self.probed_at < ends_at {
            next.min(ends_at)
        } else {
            next
        })
    }

    /// No other voter answers a sole voter's heartbeats, so it sends a probe after each. So does a leader that has just
    /// reconnected, because a probe returns sooner than an answer, and its right may be about to end.
    fn renewal_probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        let is_resuming = self.lease_start().is_some() && self.session.passed.is_none();
        let raft = node
            .raft
            .filter(|raft| raft.leads() && (node.votes_alone() || is_resuming))?;
        let heartbeat = *self.session.heartbeats.back()?;
        let gap = match self.session.passed {
            Some(_) => raft.heartbeat_interval().max(round_trip(node)) / 2,
            None => HEARTBEAT_RESOLUTION,
        };
        (heartbeat > self.probed_at).then(|| heartbeat.max(self.probed_at + gap))
    }

    /// A sole voter sends a probe right behind the record of its term.
    fn record_probe_at(&self, node: &Situation<'_>) -> Option<Time> {
        let (_, at) = self.session.published?;
        (node.leads() && node.votes_alone() && self.probed_at <= at)
            .then(|| at + HEARTBEAT_RESOLUTION)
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
    pub(crate) fn on_lease_released(&mut self, since: Time, now: Time) {
        self.on_other_leader(now);
        if let Some(Contact { session, .. }) = &mut self.contact {
            session.quiet_since.take_if(|at| *at <= since);
        }
    }

    /// The former leader has released its lease to this node, which was elected at `since`.
    pub(crate) fn on_vouched(&mut self, since: Time, now: Time) {
        let before = self.contact.as_ref().map(|it| it.session.other_leader_at);
        self.on_lease_released(since, now);
        // It repeats that for a whole lease, although no other node has led since the election.
        if let Some((contact, before)) = self.contact.as_mut().zip(before) {
            contact.session.other_leader_at = before.max(Some(since));
        }
    }

    /// A node says that it is the exclusive leader.
    pub(crate) fn on_exclusive_leader(&mut self, leader: NodeKey, now: Time) {
        if let Some(Contact { session, .. }) = &mut self.contact
            && let Some((_, since)) = session.asked.filter(|(asked, _)| *asked == leader)
        {
            session.other_leader_at = Some(now);
            session.quiet_since.take_if(|at| *at <= since);
        }
    }

    /// Records the newest confirmed heartbeat, and sends a probe or a question if one is due.
    pub(crate) fn keep_contact(&mut self, node: &Situation<'_>) {
        if self.contact.is_none() {
            return;
        }
        let has_others = self.has_foreign_nodes();
        // A first hello lacks facts for the rank. The other side cannot lead before it has bid, so a leader waits for that.
        let is_outranked = self.senior().is_some() && (!node.leads() || self.others.may_go_on());
        let is_opposed = has_others && !self.is_unopposed(node) && !self.are_others_waiting(node);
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

    /// Another node of this cluster has sent a broadcast that may have been a heartbeat.
    pub(crate) fn on_other_leader(&mut self, now: Time) {
        if let Some(contact) = &mut self.contact {
            contact.session.other_leader_at = Some(now);
            if contact.is_taking_over {
                contact.give_way(now);
            }
        }
    }

    /// A take-over starts another history. The last leader may restart with its right, so it counts as another cluster's.
    pub(super) fn leave_history(&mut self) {
        if let Some(contact) = &mut self.contact {
            let session = &mut contact.session;
            session.quiet_since = session.quiet_since.max(session.other_leader_at);
            (contact.confirmed, contact.is_taking_over) = (None, true);
        }
    }

    /// Whether a cluster that this node creates now could lead without listening first.
    pub(super) fn may_give_notice(&self, node: &Situation<'_>) -> bool {
        let has_listened = |contact: &Contact| contact.has_heard_nobody(node, node.now);
        self.contact.as_ref().is_some_and(has_listened) && !self.has_foreign_nodes()
    }

    /// Gives notice of a new cluster, if that spares its wait. Returns whether the node may leave its cluster now.
    pub(super) fn give_notice(&mut self, node: &Situation<'_>) -> bool {
        let may = self.may_give_notice(node);
        let Some(contact) = self.contact.as_mut().filter(|_| may) else {
            return true;
        };
        let Some(at) = contact.session.notice_at else {
            contact.session.notice_at = Some(node.now);
            contact.session.heartbeats.push_back(node.now);
            self.actions.extend([Action::Notice, Action::Probe]);
            return false;
        };
        contact.session.passed >= Some(at) || node.now >= at + node.time_limit(NOTICE_TIMEOUT, 2)
    }

    /// The node stays in its cluster after all.
    pub(super) fn withdraw_notice(&mut self) {
        if let Some(contact) = &mut self.contact {
            contact.session.notice_at = None;
        }
    }

    /// The right that a cluster inherits if this node creates one now: rule 2, with the notice as its first heartbeat.
    pub(crate) fn right_of_successor(&self, node: &Situation<'_>) -> Option<(Time, Time)> {
        let contact = self.contact.as_ref()?;
        let at = contact.session.notice_at?;
        let has_passed = contact.session.passed >= Some(at);
        (has_passed && contact.has_heard_nobody(node, at) && !self.has_foreign_nodes())
            .then(|| (at, at + contact.longest_gap(node)))
    }

    /// The right that the next process on this data directory inherits. It would not know of a handshake under way.
    pub(crate) fn right_after_restart(&self, node: &Situation<'_>) -> Option<(Time, Time)> {
        let contact = self.contact.as_ref().filter(|it| !it.is_opposed)?;
        let at = contact.confirmed?;
        let at = Time(at.0 - at.0 % RESTART_RESOLUTION_MICROS);
        (!self.has_foreign_nodes()).then(|| (at, at + contact.longest_gap(node)))
    }

    pub(crate) fn inherit_right(&mut self, (at, until): (Time, Time), now: Time) {
        if let Some(contact) = self.contact.as_mut().filter(|_| at <= now) {
            // The shorter X of the two processes counts.
            let micros = contact.longest_lease.as_micros() as u64;
            contact.confirmed = until.0.checked_sub(micros).map(|it| at.min(Time(it)));
            contact.is_inherited = true;
        }
    }

    /// Whether this node could lead without listening first.
    pub(crate) fn has_right(&self) -> bool {
        (self.contact.as_ref()).is_some_and(|contact| contact.confirmed.is_some())
    }

    /// Whether this leader's lease may go on without an echo, because all foreign nodes have said that they lack the
    /// right since it has had its own. They cannot conclude the same of it, and so need its echo.
    pub(super) fn are_others_waiting(&self, node: &Situation<'_>) -> bool {
        let contact = self.contact.as_ref().filter(|it| it.confirmed.is_some());
        let since = contact.and_then(|it| it.has_right_since);
        node.leads()
            && !self.yields(node)
            && since.is_some_and(|since| self.others.all_lack_right_after(since))
    }

    /// Whether this node has the right, for the ranking of clusters. A follower cannot speak for its leader.
    pub(super) fn may_work(&self, node: &Situation<'_>) -> Option<bool> {
        (self.contact.is_some() && (node.leads() || !node.is_led)).then(|| self.has_right())
    }

    /// Another node may have this X. Returns whether this node's wait has never been that long.
    pub(crate) fn on_longer_lease(&mut self, lease: Duration) -> bool {
        let lease = lease.min(MAX_LEASE);
        let Some(contact) = self.contact.as_mut().filter(|it| lease > it.awaited_lease) else {
            return false;
        };
        let is_news = lease > contact.longest_awaited;
        contact.awaited_lease = lease;
        contact.longest_awaited = contact.longest_awaited.max(lease);
        is_news
    }

    /// A leader with this X is exclusive, so it has waited for all longer leases.
    pub(crate) fn on_exclusive_lease(&mut self, lease: Duration) {
        if let Some(contact) = &mut self.contact {
            contact.awaited_lease = lease.clamp(contact.longest_lease, contact.awaited_lease);
        }
    }

    /// How long this node would listen before it leads.
    pub(crate) fn awaited_lease(&self) -> Duration {
        let contact = self.contact.as_ref();
        contact.map_or(Duration::ZERO, |contact| contact.awaited_lease)
    }

    /// How long a node that creates a cluster listens before it leads, at least.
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
        contact.is_some_and(|contact| contact.lease_start().is_none())
    }

    /// Ends a lease no later than one lease after the last confirmed heartbeat.
    pub(crate) fn limit_lease(&self, node: &Situation<'_>, granted: Lease) -> Option<Lease> {
        let Some(contact) = &self.contact else {
            return Some(granted);
        };
        if node.votes_alone() && contact.recorded_term != granted.epoch.term {
            return None;
        }
        let until = granted
            .until
            .min(contact.lease_start()? + contact.lease(node));
        Some(Lease { until, ..granted })
    }
}
