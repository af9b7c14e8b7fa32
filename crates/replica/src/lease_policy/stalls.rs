//! Decides whether the lease should outlast stalls of the link.
//!
//! A stall stops all messages for a second or two, as on Wi-Fi, on the internet or while the broker restarts. It ends
//! a short lease, and so interrupts the leader's work. A long lease outlasts it, but delays every failover. So a leader
//! expects stalls only if its broker is far away, or if one has happened lately.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use raft::{NodeKey, Raft, Settings, Time};

use crate::context::Context;
use crate::failover::Failover;
use crate::interface::{Event, LeaseReason};
use crate::lease_policy::LeasePolicy;

/// A broker is distant if no recent round trip of a session is shorter than this. Load adds to single round trips, and
/// distance to all of them.
const DISTANT: Duration = Duration::from_millis(25);
const DISTANT_SAMPLES: u32 = 3;

/// How long a short round trip shows that the broker is near, at least. It is forgotten after twice that time.
const DISTANCE_MEMORY: Duration = Duration::from_mins(1);

/// The lease grows by this many times the round trip beyond [`DISTANT`], and so is the long lease from 56 ms on.
const DISTANCE_LEASE_FACTOR: u32 = 133;

/// After a stall, the lease grows to this many times its length.
const STALL_LEASE_FACTOR: u32 = 2;

/// How long further stalls are expected after one.
const STALL_MEMORY: Duration = Duration::from_mins(10);

/// A longer silence is an outage, which says nothing about stalls.
const LONGEST_STALL: Duration = Settings::LONG_LEASE.saturating_mul(2);

#[derive(Default)]
pub(super) struct Stalls {
    /// The shortest recent round trip to the broker in this session, and the number of samples.
    fastest: Option<(Duration, u32)>,
    /// The shortest one of the current period, and when that began.
    fastest_of_period: Option<(Duration, Time)>,
    /// The round trip, if the broker is distant.
    pub(super) distance: Option<Duration>,
    /// The last contact with the current leader, or as the leader.
    latest: Option<LeaderContact>,
    /// The last contact with the leader that this node has replaced, until that is heard again.
    predecessor: Option<LeaderContact>,
    /// When the last stall ended, and its length if this node has measured it.
    last_stall: Option<(Time, Option<Duration>)>,
    /// The lease that outlasts the stalls which are still remembered.
    stall_lease: Duration,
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
    fn recent_stall(&self, now: Time) -> Option<Option<Duration>> {
        let (at, length) = self.last_stall?;
        (now.since(at) < STALL_MEMORY).then_some(length)
    }

    fn on_stall(&mut self, now: Time, length: Option<Duration>, lease: Duration) {
        let earlier = self.recent_stall(now).map(|_| self.stall_lease);
        self.stall_lease = lease.max(earlier.unwrap_or_default());
        self.last_stall = Some((now, length));
    }

    /// The step of the lease that suits the distance and the recent stalls.
    pub(super) fn needed_lease(&self, now: Time) -> Duration {
        let for_distance = self
            .distance
            .map(|it| DISTANCE_LEASE_FACTOR * it.saturating_sub(DISTANT));
        let for_stalls = self.recent_stall(now).map(|_| self.stall_lease);
        Settings::long_lease_step(for_distance.max(for_stalls).unwrap_or_default())
    }

    /// Records a contact. Returns the previous one if this one is newer, or is of another leader.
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

impl LeasePolicy {
    /// Why this leader wants a lease that outlasts stalls; `None` if it does not.
    pub(super) fn expects_stalls(&self, cx: &Context) -> Option<LeaseReason> {
        if !self.depends_on_lease(cx) {
            return None;
        }
        let stalls = &self.stalls;
        let distant = stalls.distance.map(LeaseReason::DistantBroker);
        distant.or(stalls.recent_stall(cx.now).map(LeaseReason::Stall))
    }

    /// Whether the program's work stops when the lease ends. Services and locks have their own times to live, so a
    /// longer lease would only delay their failover.
    pub(crate) fn depends_on_lease(&self, cx: &Context) -> bool {
        cx.mode.is_elect() || (self.has_leader_work && self.is_program_interested)
    }

    /// Looks for a silence that the leader has survived. `passed_heartbeat` is this leader's last heartbeat that is
    /// known to have passed the broker.
    pub(crate) fn watch_for_stalls(
        &mut self,
        cx: &mut Context,
        can_work: bool,
        passed_heartbeat: Option<Time>,
    ) {
        let Some(raft) = &cx.raft else { return };
        let (now, me, leads) = (cx.now, raft.me(), raft.leads());
        let (lease, contact) = (
            raft.settings().settings.lease(),
            leader_contact(cx, can_work, passed_heartbeat, raft),
        );
        let is_back = |former: &LeaderContact| {
            let (key, incarnation) = former.process;
            raft.follower(key).is_some_and(|it| it.is_heard)
                && cx.endpoint.peers.incarnation(key) == incarnation
        };
        let returned = self.stalls.predecessor.filter(is_back);
        // A cluster starts with the default lease, which may be longer than its failover time asks for.
        let is_long = lease > self.short_lease(cx) && raft.settings().recorded_source.is_some();
        let is_loaded = cx.presence.rush.causes_load(now);

        let stalls = &mut self.stalls;
        // A follower does not learn why the lease has grown. It assumes a stall, so that it keeps the lease if it
        // becomes the leader.
        if std::mem::replace(&mut stalls.lease, lease) < lease && is_long && !leads && !is_loaded {
            stalls.on_stall(now, None, lease);
        }
        // Only the leader that has measured a stall warns of it. In a later term it is no news.
        if !leads && let Some((_, length)) = &mut stalls.last_stall {
            *length = None;
        }
        if let Some(former) = returned {
            stalls.predecessor = None;
            self.on_silence(cx, now.since(former.at), Silence::Replaced);
        }
        let Some(contact) = contact else { return };
        let Some(before) = self.stalls.on_contact(contact) else {
            return;
        };
        let (length, is_same) = (now.since(before.at), before.process == contact.process);
        match (before.process.0 == me, is_same) {
            (true, true) => self.on_silence(cx, length, Silence::Own),
            (true, false) => self.on_silence(cx, length, Silence::Replaced),
            // It may have been this follower's own link, which is no reason for a longer lease.
            (false, true) if is_long => self.on_silence(cx, length, Silence::Heard),
            (false, true) => {}
            (false, false) => self.stalls.predecessor = leads.then_some(before),
        }
    }

    fn on_silence(&mut self, cx: &mut Context, length: Duration, kind: Silence) {
        let is_explained = cx.presence.rush.causes_load(cx.now);
        if is_explained || length <= self.short_lease(cx) || length > LONGEST_STALL {
            return;
        }
        let lease = self.stalls.lease;
        let has_interrupted = match kind {
            Silence::Own => length > lease,
            Silence::Replaced => length > cx.campaign_timeout().min(lease),
            Silence::Heard => return self.stalls.on_stall(cx.now, None, lease),
        };
        self.stalls
            .on_stall(cx.now, Some(length), STALL_LEASE_FACTOR * length);
        let warns = has_interrupted && self.depends_on_lease(cx) && !self.may_lengthen_lease(cx);
        if warns && !std::mem::replace(&mut self.stalls.has_warned, true) {
            let timeout = length + length / 4;
            let agreed = cx.raft.as_ref().map(Raft::settings);
            let is_free = agreed.is_some_and(|agreed| self.may_change_lease(cx, agreed));
            let failover = is_free.then(|| Failover::with_election_timeout(timeout).time());
            cx.event(Event::LeaseLapsed {
                stall: length,
                failover,
            });
        }
    }

    /// A new session may take another route. The last result stands until that is measured.
    pub(crate) fn on_reconnected(&mut self) {
        (self.stalls.fastest, self.stalls.fastest_of_period) = (None, None);
    }

    /// Records a round trip to the broker. Under load, it can only show that the broker is near.
    pub(crate) fn on_round_trip(&mut self, took: Duration, is_loaded: bool, now: Time) {
        if is_loaded && took >= DISTANT {
            return;
        }
        let (mut before, samples) = self.stalls.fastest.unwrap_or((took, 0));
        let period = self.stalls.fastest_of_period.get_or_insert((took, now));
        period.0 = period.0.min(took);
        if now.since(period.1) >= DISTANCE_MEMORY {
            before = std::mem::replace(period, (took, now)).0;
        }
        let fastest = took.min(before);
        self.stalls.fastest = Some((fastest, samples.saturating_add(1)));
        if !self.needs_round_trip() {
            self.stalls.distance = (fastest >= DISTANT).then_some(fastest);
        }
    }

    /// Whether the broker seems distant, but has not been measured often enough.
    pub(crate) fn needs_round_trip(&self) -> bool {
        self.stalls
            .fastest
            .is_some_and(|(fastest, samples)| fastest >= DISTANT && samples < DISTANT_SAMPLES)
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

fn leader_contact(
    cx: &Context,
    can_work: bool,
    passed_heartbeat: Option<Time>,
    raft: &Raft,
) -> Option<LeaderContact> {
    let leader = raft.leader().filter(|_| can_work)?;
    let at = match cx.mode.is_elect() && raft.leads() {
        true => passed_heartbeat,
        false => raft.contact_at(),
    };
    let process = (leader, cx.endpoint.peers.incarnation(leader));
    Some(LeaderContact { process, at: at? })
}
