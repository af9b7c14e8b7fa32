//! Decides whether the lease should outlast stalls of the link.
//!
//! A stall stops all messages for a second or two, as on Wi-Fi, on the internet or while the broker restarts. It ends
//! a short lease, and so interrupts the leader's work. A long lease outlasts it, but delays every failover. So a leader
//! expects stalls only if its broker is far away, or if one has happened lately. `pace.rs` then proposes the lease.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use raft::{NodeKey, Raft, Settings, Time};

use crate::failover::Failover;
use crate::interface::{Event, LeaseReason};
use crate::presence::Interest;
use crate::replica::Replica;

/// A broker is distant if no round trip of a session is shorter than this. Load adds to single round trips, and
/// distance to all of them.
const DISTANT: Duration = Duration::from_millis(25);
const DISTANT_SAMPLES: u32 = 3;

/// How long further stalls are expected after one.
const STALL_MEMORY: Duration = Duration::from_secs(10 * 60);

/// A longer silence is an outage, which says nothing about stalls.
const LONGEST_STALL: Duration = Settings::LONG_LEASE.saturating_mul(2);

#[derive(Default)]
pub(crate) struct Stalls {
    /// The shortest round trip to the broker in this session, and the number of samples.
    fastest: Option<(Duration, u32)>,
    /// The round trip, if the broker is distant.
    pub(super) distance: Option<Duration>,
    /// The last contact with the current leader, or as the leader.
    latest: Option<LeaderContact>,
    /// The last contact with the leader that this node has replaced, until that is heard again.
    predecessor: Option<LeaderContact>,
    /// When the last stall ended, and its length if this node has measured it.
    last_stall: Option<(Time, Option<Duration>)>,
    /// The lease in the last step.
    lease: Duration,
    has_warned: bool,
}

#[derive(Clone, Copy)]
struct LeaderContact {
    process: (NodeKey, Option<Incarnation>),
    at: Time,
}

impl Stalls {
    /// The new session may take another route. Until it is measured, the last result stands.
    pub(crate) fn on_reconnected(&mut self) {
        self.fastest = None;
    }

    pub(crate) fn on_round_trip(&mut self, took: Duration) {
        let (before, samples) = self.fastest.unwrap_or((took, 0));
        let fastest = took.min(before);
        self.fastest = Some((fastest, samples.saturating_add(1)));
        if !self.needs_round_trip() {
            self.distance = (fastest >= DISTANT).then_some(fastest);
        }
    }

    /// Under load, a round trip can only show that the broker is near.
    pub(crate) fn on_loaded_round_trip(&mut self, took: Duration) {
        if took < DISTANT {
            self.on_round_trip(took);
        }
    }

    /// Whether the broker seems distant, but has not been measured often enough.
    pub(crate) fn needs_round_trip(&self) -> bool {
        self.fastest
            .is_some_and(|(fastest, samples)| fastest >= DISTANT && samples < DISTANT_SAMPLES)
    }

    /// Records a contact. Returns the one before it, if that is over: because this one is newer, or of another leader.
    fn on_contact(&mut self, contact: LeaderContact) -> Option<LeaderContact> {
        // A node that gets the lead back still has the last heartbeat of its earlier term.
        let is_known = |latest: LeaderContact| {
            latest.at > contact.at || latest.at == contact.at && latest.process == contact.process
        };
        match self.latest.is_some_and(is_known) {
            true => None,
            false => self.latest.replace(contact),
        }
    }
}

impl Replica {
    /// Why this leader wants a lease that outlasts stalls; `None` if it does not.
    pub(super) fn expects_stalls(&self) -> Option<LeaseReason> {
        if !self.depends_on_lease() || self.pace.older_release.is_some() {
            return None;
        }
        let stalls = &self.pace.stalls;
        let recent = stalls.last_stall;
        let recent = recent.filter(|(at, _)| self.cx.now.since(*at) < STALL_MEMORY);
        let distant = stalls.distance.map(LeaseReason::DistantBroker);
        distant.or(recent.map(|(_, length)| LeaseReason::Stall(length)))
    }

    /// Services and locks have their own times to live, so a longer lease would only delay their failover.
    pub(super) fn depends_on_lease(&self) -> bool {
        let is_interested = matches!(self.interest(), Interest::Watching | Interest::Working);
        self.cx.mode.is_elect() || (self.pace.has_leader_work && is_interested)
    }

    /// Looks for a silence that the leader has survived.
    pub(crate) fn watch_for_stalls(&mut self) {
        let Some(raft) = &self.cx.raft else { return };
        let (now, me, leads) = (self.cx.now, raft.me(), raft.leads());
        let (lease, contact) = (raft.settings().settings.lease(), self.leader_contact(raft));
        let is_back = |former: &LeaderContact| {
            let (key, incarnation) = former.process;
            raft.follower(key).is_some_and(|it| it.is_heard)
                && self.cx.endpoint.peers.incarnation(key) == incarnation
        };
        let returned = self.pace.stalls.predecessor.filter(is_back);
        // A cluster starts with the default lease, which may be longer than its failover time asks for.
        let is_long = lease > self.short_lease() && raft.settings().recorded_source.is_some();
        let is_loaded = self.cx.presence.rush.causes_load(now);

        let stalls = &mut self.pace.stalls;
        // A follower is not told why the lease has grown, and is to keep it if it becomes the leader.
        if std::mem::replace(&mut stalls.lease, lease) < lease && is_long && !leads && !is_loaded {
            stalls.last_stall = Some((now, None));
        }
        if let Some(former) = returned {
            stalls.predecessor = None;
            self.on_silence(now.since(former.at), Silence::Replaced);
        }
        let Some(contact) = contact else { return };
        let Some(before) = self.pace.stalls.on_contact(contact) else {
            return;
        };
        let (length, is_same) = (now.since(before.at), before.process == contact.process);
        match (before.process.0 == me, is_same) {
            (true, true) => self.on_silence(length, Silence::Own),
            (true, false) => self.on_silence(length, Silence::Replaced),
            // It may have been this follower's own link, which is no reason for a longer lease.
            (false, true) if is_long => self.on_silence(length, Silence::Heard),
            (false, true) => {}
            (false, false) => self.pace.stalls.predecessor = leads.then_some(before),
        }
    }

    fn leader_contact(&self, raft: &Raft) -> Option<LeaderContact> {
        let leader = raft.leader().filter(|_| self.can_work())?;
        let at = match self.cx.mode.is_elect() && raft.leads() {
            true => self.split_brain.passed_heartbeat(),
            false => raft.contact_at(),
        };
        let process = (leader, self.cx.endpoint.peers.incarnation(leader));
        Some(LeaderContact { process, at: at? })
    }

    fn on_silence(&mut self, length: Duration, kind: Silence) {
        let is_explained = self.cx.presence.rush.causes_load(self.cx.now);
        if is_explained || length <= self.short_lease() || length > LONGEST_STALL {
            return;
        }
        self.pace.stalls.last_stall = Some((self.cx.now, Some(length)));
        let lease = self.pace.stalls.lease;
        let has_interrupted = match kind {
            Silence::Own => length > lease,
            Silence::Replaced => length > self.cx.campaign_timeout().min(lease),
            Silence::Heard => false,
        };
        let warns = has_interrupted && self.depends_on_lease() && !self.may_lengthen_lease();
        if warns && !std::mem::replace(&mut self.pace.stalls.has_warned, true) {
            let timeout = length + length / 4;
            let agreed = self.cx.raft.as_ref().map(Raft::settings);
            let is_free = agreed.is_some_and(|agreed| self.may_change_lease(agreed));
            let failover = is_free.then(|| Failover::with_election_timeout(timeout).time());
            self.cx.event(Event::LeaseLapsed {
                stall: length,
                failover,
            });
        }
    }

    /// A node that would not wait out a long lease before it leads a new cluster.
    pub(super) fn find_older_release(&self) -> Option<NodeKey> {
        let members = self
            .cx
            .raft
            .iter()
            .flat_map(|it| it.configuration().all_members());
        let mut nodes = members.chain(self.cx.presence.active().map(|node| node.key));
        nodes.find(|key| self.cx.endpoint.peers.knows_long_lease(*key) == Some(false))
    }
}

/// Who has noticed that a leader was silent.
#[derive(Clone, Copy)]
enum Silence {
    /// The leader itself, which still leads.
    Own,
    /// The leader or its successor, after an election.
    Replaced,
    /// One of its followers.
    Heard,
}
