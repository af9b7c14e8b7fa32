//! A node's tiebreaker (`pair/`) at work: which node is its peer, when that is missing, and carrying out its actions.
//!
//! ```text
//! both vote ── the peer is missing, and permission is given ──► one votes, the peer is a learner
//!     ▲                                                                   │
//!     └──────────── the peer is back, up to date, and in a new epoch ─────┘
//! ```
//!
//! With three voters or more the tiebreaker rests. `standby.rs` keeps a standby's troubles from the active machine.

use std::time::Duration;

use raft::{Configuration, MemberChange, NodeKey, Raft, Time};

use crate::channel::endpoint::{Endpoint, Publish};
use crate::channel::link::Link;
use crate::name::Name;
use crate::pair::flag::Flag;
use crate::pair::tiebreak::{Action, Owner, Situation, Tiebreak};
use crate::pair::{PairEvent, PairStatus, Tiebreaker};
use crate::presence::PresenceEvent;
use crate::replica::members::standby::Standby;
use crate::replica::{Effect, Event, Phase, Replica};
use crate::state::LeaseId;
use crate::trouble::Trouble;
use crate::wire::{Body, Pairing, Settled};

/// How soon a question to the broker or the peer is repeated, on a fast link.
const RETRY: Duration = Duration::from_millis(250);

/// How many campaigns a peer has that is heard while no node leads, or that is to take the lead.
const CAMPAIGNS: u32 = 3;

/// How much later the machine with fewer services runs its fence command, so that a cut does not switch both off.
const FENCE_DELAY: Duration = Duration::from_secs(1);

/// A peer is fenced after an election timeout and as long again, but at most this: TCP's pauses between
/// retransmissions can double a drop of the network.
const FENCE_RECOVERY: Duration = Duration::from_secs(5);

/// How long a leader stays beyond that, so that its services outlast the fence command.
const FENCE_COMMAND: Duration = Duration::from_secs(10);

/// For how many election timeouts the leader of a pair stays without its peer, so that a short outage needs no election.
const LEADER_TIMEOUTS: u32 = 2;

/// How long the peer has to reconnect before it is fenced, when this node had no broker either, or its last fence
/// command has failed. Reconnects are up to 5 s apart.
const RECONNECT_GRACE: Duration = Duration::from_secs(10);

/// A node's tiebreaker, and what it has heard of its peer.
pub(crate) struct Pair {
    pub(crate) tiebreak: Tiebreak,
    pub(super) standby: Standby,
    pub(super) peer: Option<(NodeKey, Name)>,
    /// When consensus last worked with the peer.
    contact_at: Time,
    /// When this node last led, or knew a leader.
    led_at: Time,
    /// When the peer last said anything in consensus.
    heard_at: Time,
    /// The peer's session has ended since the last contact.
    is_gone: bool,
    /// No fence command runs before this.
    grace_until: Time,
    was_ready: bool,
    /// The fencing tokens that an operator has had this process skip.
    pub(crate) skipped_tokens: u64,
}

impl Pair {
    pub(crate) fn new(kind: Tiebreaker) -> Pair {
        Pair {
            tiebreak: Tiebreak::new(kind),
            standby: Standby::default(),
            peer: None,
            contact_at: Time(0),
            led_at: Time(0),
            heard_at: Time(0),
            is_gone: false,
            grace_until: Time(0),
            was_ready: false,
            skipped_tokens: 0,
        }
    }

    fn is_peer(&self, key: NodeKey) -> bool {
        self.peer.as_ref().is_some_and(|(peer, _)| *peer == key)
    }
}

impl Replica {
    /// The tiebreaker that this node was started with.
    pub fn tiebreaker(&self) -> Option<Tiebreaker> {
        self.pair.as_ref().map(|pair| pair.tiebreak.kind())
    }

    /// The status of this node's tiebreaker, if it has one.
    pub fn pair_status(&self) -> Option<PairStatus> {
        let pair = self.pair.as_ref()?;
        Some(PairStatus {
            tiebreaker: pair.tiebreak.kind(),
            peer: pair.peer.as_ref().map(|(_, name)| name.to_string()),
            is_ready: self.is_ready_to_go_alone(),
            awaits_operator: self.may_take_over(),
            is_split: self.split_brain.is_split(),
            set_aside: self.set_aside.clone(),
        })
    }

    /// Whether another node's process was started with the same tiebreaker as this one.
    pub(crate) fn shares_tiebreaker(&self, key: NodeKey) -> bool {
        self.pair.is_some() && self.endpoint.peers.tiebreaker(key) == Some(self.endpoint.tiebreaker)
    }

    /// Whether this node has a tiebreaker, and the cluster has too few voters to do without.
    pub(crate) fn is_in_pair(&self) -> bool {
        self.pair.as_ref().is_some_and(|pair| pair.peer.is_some())
    }

    /// Whether a fence command is about to decide.
    pub(super) fn is_fencing(&self) -> bool {
        self.pair
            .as_ref()
            .is_some_and(|pair| pair.tiebreak.is_fencing())
    }

    fn is_armed_against(&self, key: NodeKey) -> bool {
        let pair = self.pair.as_ref();
        pair.is_some_and(|pair| pair.is_peer(key) && pair.tiebreak.is_armed())
    }

    fn is_ready_to_go_alone(&self) -> bool {
        let partner = self
            .pair
            .as_ref()
            .and(self.raft.as_ref())
            .and_then(Raft::partner);
        let fails = self.pair.as_ref().is_some_and(|pair| pair.tiebreak.fails());
        let has_only_direct_paths = !self.live.is_empty() && !self.reaches_broker();
        !fails
            && !has_only_direct_paths
            && self.is_permitted_for(Duration::ZERO)
            && partner.is_some_and(|partner| self.is_armed_against(partner))
    }

    /// Whether this node is to be silent, so that its peer goes on: with a disk that hangs it would hold up every write.
    pub(crate) fn stands_back(&self) -> bool {
        self.disk.trouble().is_some() && self.is_ready_to_go_alone()
    }

    /// The other voter, or beside a sole voter the learner that is to vote.
    fn find_peer(&self, configuration: &Configuration, known: Option<NodeKey>) -> Option<NodeKey> {
        let me = self.endpoint.key;
        let mut others = configuration.all_voters().filter(|key| *key != me);
        let peer = match (others.next(), others.next()) {
            (Some(voter), None) => voter,
            (Some(_), Some(_)) => return None,
            (None, _) => {
                let learners = configuration.learners.keys().copied();
                let sharing = learners.filter(|key| self.shares_tiebreaker(*key));
                let is_online = |key| self.reaches(key, &self.called(key));
                sharing.max_by_key(|key| (is_online(*key), Some(*key) == known))?
            }
        };
        (configuration.is_member(me) && !configuration.is_witness(peer)).then_some(peer)
    }

    // Votes.

    /// Whether this leader and another member are to be the two voters. A learner gets its vote only in an epoch, so
    /// that it may fail at any moment of the change.
    pub(super) fn may_pair_with(&self, configuration: &Configuration, key: NodeKey) -> bool {
        let is_prepared =
            configuration.is_voter(key) || self.is_armed_against(key) && self.peer_keeps_up();
        is_prepared && self.shares_tiebreaker(key) && !configuration.is_witness(key)
    }

    /// In a cluster that was told its voters: gives the vote back to a node that lost it to the tiebreaker.
    pub(super) fn next_pair_vote(&self) -> Option<(Vec<MemberChange>, String)> {
        let raft = self.raft.as_ref()?;
        let configuration = raft.configuration();
        if self.pair.is_none() || !self.may_change_voters() {
            return None;
        }
        let gets_vote = |key: &NodeKey| match configuration.voters.len() {
            1 => self.may_pair_with(configuration, *key),
            2 => self.shares_tiebreaker(*key),
            _ => false,
        };
        let learners = configuration.learners.keys().copied();
        let key = learners.filter(gets_vote).find(|key| self.is_spare(*key))?;
        let why = format!("{} gets a vote", self.called(key));
        Some((vec![MemberChange::Promote(key)], why))
    }

    /// Whether this node is no member, and has the name of the one that lost its vote to the tiebreaker.
    pub(crate) fn replaces_peer(&self) -> bool {
        let (Some(_), Some(raft)) = (&self.pair, &self.raft) else {
            return false;
        };
        let (configuration, name) = (raft.configuration(), self.endpoint.name.as_str());
        let is_outside = configuration.voters.len() == 1 && !configuration.is_member(raft.me());
        is_outside
            && configuration
                .learners
                .values()
                .any(|learner| learner == name)
    }

    // What comes in.

    pub(crate) fn note_peer_heard(&mut self, key: NodeKey) {
        if let Some(pair) = self.pair.as_mut().filter(|pair| pair.is_peer(key)) {
            pair.heard_at = self.now;
        }
    }

    pub(crate) fn note_peer_gone(&mut self, event: &PresenceEvent) {
        if let (Some(pair), PresenceEvent::Departed(node)) = (&mut self.pair, event) {
            pair.is_gone |= pair.is_peer(node.key);
        }
    }

    /// A session with a broker has begun or ended, or the cluster key has changed.
    pub(crate) fn on_pair_session(&mut self, was_cut_off: bool) {
        let Some(pair) = &mut self.pair else { return };
        pair.tiebreak.on_session();
        if was_cut_off {
            pair.grace_until = self.now + RECONNECT_GRACE;
        }
    }

    pub(crate) fn on_pairing(&mut self, from: NodeKey, pairing: Pairing) {
        // After an outage the peer may be heard before any election. It is not missing.
        let pair = self.pair.as_mut().filter(|pair| pair.is_peer(from));
        if let Some(pair) = pair.filter(|pair| !pair.tiebreak.has_epoch()) {
            (pair.heard_at, pair.is_gone) = (self.now, false);
        }
        if !self.reaches_broker() {
            return; // It came over a direct path, and an epoch needs the broker.
        }
        self.with_tiebreak(|pair, at, endpoint| {
            if pair.is_peer(from) {
                pair.tiebreak.on_pairing(pairing, at, &mut endpoint.nonces);
            }
        });
    }

    pub(crate) fn on_flag(&mut self, node: &Name, payload: &[u8], is_read: bool) {
        self.with_tiebreak(|pair, at, endpoint| {
            let owner = match &pair.peer {
                Some((_, peer)) if peer == node => Owner::Peer,
                _ if *node == endpoint.name => Owner::Own,
                _ => return,
            };
            let flag = Flag::parse(&endpoint.ring, &endpoint.topics.flag(node), payload);
            pair.tiebreak.on_flag(owner, flag, is_read, at);
        });
    }

    pub(crate) fn on_fenced(&mut self, is_off: bool) {
        self.with_tiebreak(|pair, at, _| pair.tiebreak.on_fenced(is_off, at));
    }

    /// A probe has come back from a broker. If that had hung, the peer's messages come now too.
    pub(crate) fn on_broker_answered(&mut self) {
        let pair = self.pair.as_ref();
        if pair.is_some_and(|pair| pair.tiebreak.awaits_probe()) {
            let mut fence_at = self.now + self.link_time().max(RETRY);
            if !self.fences_first() {
                fence_at = fence_at + self.time_limit(FENCE_DELAY, 2);
            }
            self.with_tiebreak(|pair, at, _| pair.tiebreak.on_probe(fence_at, at));
        }
    }

    /// Whether this machine runs more services than its peer, or as many and has the lower name.
    fn fences_first(&self) -> bool {
        let Some((_, peer)) = self.pair.as_ref().and_then(|pair| pair.peer.as_ref()) else {
            return false;
        };
        let running_on = |machine| (self.count_services)(&self.store, machine);
        let me = &self.endpoint.name;
        (running_on(me), peer) > (running_on(peer), me)
    }

    /// Whether this leader keeps a lease alive without asking its peer. With a fence, the peer leads only by this node's
    /// vote or after switching it off, and then counts all leases anew. The epoch shows that no command which has
    /// switched off an earlier process can still give permission.
    pub(crate) fn renews_alone(&self, lease: LeaseId) -> bool {
        // A new leader may not have applied the grant yet, so only a quorum can tell that there is no such lease.
        let Some(ttl_ms) = self.store.grant_of(lease).map(|grant| grant.ttl_ms) else {
            return false;
        };
        let Some(raft) = self.raft.as_ref().filter(|raft| raft.leads()) else {
            return false;
        };
        let is_in_time = |at: Time| self.now < at + raft.quorum_timeout();
        self.tiebreaker() == Some(Tiebreaker::Fence)
            && raft.partner().is_some_and(|key| self.is_armed_against(key))
            && raft.contact_at().is_some_and(is_in_time)
            && self.is_permitted_for(Duration::from_millis(ttl_ms))
            && !self.live.is_empty()
            && !self.is_silent()
    }

    /// How long a leader stays without its peer. No other node can be elected meanwhile.
    fn leader_patience(&self, raft: &Raft) -> Duration {
        let is_paired = raft
            .partner()
            .is_some_and(|key| self.shares_tiebreaker(key));
        match self.tiebreaker().filter(|_| is_paired) {
            None => Duration::ZERO,
            Some(Tiebreaker::Broker) => LEADER_TIMEOUTS * raft.election_timeout(),
            Some(Tiebreaker::Fence) => fence_patience(raft) + FENCE_COMMAND,
        }
    }

    /// The patience shrinks when the link turns out to be fast again, and may then be over already.
    fn set_leader_patience(&mut self, patience: Duration) {
        let Some(raft) = &mut self.raft else { return };
        let before = raft.quorum_timeout();
        raft.set_quorum_patience(patience);
        if raft.leads() && raft.quorum_timeout() < before {
            self.consensus(raft::Input::Tick);
        }
    }

    // Each step.

    pub(crate) fn keep_pair(&mut self) {
        let (Some(pair), Some(raft)) = (&self.pair, &self.raft) else {
            return;
        };
        let known = pair.peer.as_ref().map(|(key, _)| *key);
        let peer = self.find_peer(raft.configuration(), known);
        let peer = peer.and_then(|key| Some((key, self.name_of(key)?)));
        let (contact_at, patience) = (raft.contact_at(), self.leader_patience(raft));
        self.set_leader_patience(patience);
        let Some(pair) = &mut self.pair else { return };
        if pair.peer != peer {
            pair.peer = peer;
            pair.tiebreak.leave_epoch();
        }
        if contact_at.is_some() {
            pair.led_at = self.now;
        }
        if let Some(at) = contact_at.filter(|at| *at > pair.contact_at) {
            (pair.contact_at, pair.is_gone) = (at, false);
            pair.grace_until = Time(0);
        }
        self.watch_standby();
        self.with_tiebreak(|pair, at, _| pair.tiebreak.cancel_needless_fence(at));
        if self.reaches_broker() {
            self.with_tiebreak(|pair, at, endpoint| {
                pair.tiebreak.on_time(at, &mut endpoint.nonces);
            });
        }
        self.report_pair();
    }

    pub(crate) fn pair_deadline(&self) -> Option<Time> {
        let pair = self.pair.as_ref().filter(|_| self.reaches_broker())?;
        pair.tiebreak.deadline(self.tiebreak_situation()?)
    }

    fn tiebreak_situation(&self) -> Option<Situation> {
        let raft = self
            .raft
            .as_ref()
            .filter(|_| self.phase == Phase::Running)?;
        let pair = self.pair.as_ref()?;
        let peer = pair.peer.as_ref().map(|(key, _)| *key);
        let is_there = |(key, name): &(NodeKey, Name)| {
            self.shares_tiebreaker(*key)
                && self.reaches(*key, name.as_str())
                && !self.split_brain.is_foreign(*key)
        };
        let settled = Settled {
            configured: raft.configuration_index(),
            committed: raft.commit_index(),
        };
        let may_agree =
            settled.committed >= settled.configured && pair.peer.as_ref().is_some_and(is_there);
        let may_go_alone = peer.is_some()
            && raft.partner() == peer
            && self.leaving.is_none()
            && self.disk.trouble().is_none()
            && !self.is_silent();
        let patience = self.patience_with_peer(pair, raft);
        let notice = match pair.tiebreak.kind() {
            Tiebreaker::Broker => RETRY.min(patience.saturating_sub(raft.heartbeat_interval()) / 2),
            Tiebreaker::Fence => Duration::ZERO,
        };
        Some(Situation {
            now: self.now,
            settled: may_agree.then_some(settled),
            missing_at: may_go_alone.then(|| self.peer_missing_at(pair, raft, patience)),
            patience: match pair.tiebreak.kind() {
                Tiebreaker::Broker => pair.standby.shorten(patience),
                Tiebreaker::Fence => patience,
            },
            notice,
            retry: RETRY.max(2 * self.link_time()),
            invites_first: Some(self.endpoint.key) < peer,
        })
    }

    /// How long consensus may be without the peer.
    fn patience_with_peer(&self, pair: &Pair, raft: &Raft) -> Duration {
        let is_electing = match raft.leads() {
            true => !self.transfers.is_idle(),
            false => pair.heard_at > pair.led_at,
        };
        match pair.tiebreak.kind() {
            Tiebreaker::Broker if pair.is_gone => Duration::ZERO,
            _ if is_electing => CAMPAIGNS * raft.campaign_timeout(),
            // Before its lease ends, so that a leader's claim has no gap. The active machine's vote matters more.
            Tiebreaker::Broker if raft.leads() && !pair.standby.is_here() => raft.overdue_after(),
            Tiebreaker::Broker => raft.election_timeout(),
            Tiebreaker::Fence => fence_patience(raft),
        }
    }

    fn peer_missing_at(&self, pair: &Pair, raft: &Raft, patience: Duration) -> Time {
        let mut missing_at = pair.contact_at + patience;
        if !raft.leads() {
            // The peer may be waiting for this disk. The moment recedes for as long as the disk hangs.
            missing_at = missing_at + 2 * self.disk.wait(self.now);
        }
        match pair.tiebreak.kind() {
            Tiebreaker::Broker => missing_at.min(pair.standby.holds_up_at().unwrap_or(missing_at)),
            // A machine that still speaks is not switched off.
            Tiebreaker::Fence => missing_at
                .max(pair.heard_at + fence_patience(raft))
                .max(pair.grace_until),
        }
    }

    /// Gives the tiebreaker an input, and carries out its actions.
    pub(crate) fn with_tiebreak(
        &mut self,
        input: impl FnOnce(&mut Pair, Situation, &mut Endpoint),
    ) {
        let (Some(at), Some(pair)) = (self.tiebreak_situation(), &mut self.pair) else {
            return;
        };
        input(pair, at, &mut self.endpoint);
        let (actions, peer) = (pair.tiebreak.take_actions(), pair.peer.clone());
        for action in actions {
            self.carry_out_for_pair(action, peer.as_ref());
        }
    }

    fn carry_out_for_pair(&mut self, action: Action, peer: Option<&(NodeKey, Name)>) {
        let Endpoint {
            topics, name, ring, ..
        } = &self.endpoint;
        match (action, peer) {
            (Action::Write(flag), _) => {
                let topic = topics.flag(name);
                let payload = flag.sign(ring, &topic);
                let publish = Publish::retained(topic, payload);
                self.effects.push(Effect::PublishOver(Link::FIRST, publish));
            }
            (Action::Read(Owner::Own), _) => self.effects.push(Effect::Read(topics.flag(name))),
            (Action::Probe, _) => self.probe(),
            (Action::CancelFence, _) => self.effects.push(Effect::CancelFence),
            (_, None) => {}
            (Action::Read(Owner::Peer), Some((_, peer))) => {
                self.effects.push(Effect::Read(topics.flag(peer)));
            }
            (Action::Send(pairing), Some((_, peer))) => {
                self.endpoint.send(peer, &Body::Pairing(pairing));
            }
            (Action::Fence { is_repeated }, Some((_, peer))) => {
                let delay = u32::from(is_repeated) * RECONNECT_GRACE;
                self.effects.push(Effect::Fence(peer.clone(), delay));
            }
            (Action::GoAlone, Some((key, peer))) => {
                let (peer, by) = (peer.to_string(), self.tiebreaker());
                self.go_alone(
                    raft::Input::GoAlone(*key),
                    PairEvent::GoesAlone { peer, by },
                );
            }
        }
    }

    /// Has consensus drop the other votes, and says so if it did.
    pub(crate) fn go_alone(&mut self, input: raft::Input, event: PairEvent) {
        let configured_at = |node: &Replica| node.raft.as_ref().map(Raft::configuration_index);
        let before = configured_at(self);
        self.consensus(input);
        if configured_at(self) != before {
            self.split_brain.on_gone_alone();
            self.voter_reports.is_stale = true;
            self.event(Event::Pair(event));
            self.event(Event::StatusChanged);
        }
    }

    // Reports.

    fn report_pair(&mut self) {
        let is_ready = self.is_ready_to_go_alone();
        let Some(pair) = &mut self.pair else { return };
        if std::mem::replace(&mut pair.was_ready, is_ready) == is_ready {
            return;
        }
        if let Some((_, peer)) = pair.peer.as_ref().filter(|_| is_ready) {
            let peer = peer.to_string();
            self.event(Event::Pair(PairEvent::Ready { peer }));
        }
        self.event(Event::StatusChanged);
    }

    /// Why the tiebreaker cannot become ready.
    pub(crate) fn tiebreaker_trouble(&self) -> Option<Trouble> {
        let (pair, raft) = (self.pair.as_ref()?, self.raft.as_ref()?);
        let ours = pair.tiebreak.kind();
        if ours == Tiebreaker::Broker && pair.tiebreak.fails() && pair.peer.is_some() {
            let topics = format!("{}/pair/+", self.endpoint.topics.root());
            return Some(Trouble::NoFlags { topics });
        }
        let configuration = raft.configuration();
        let me = self.endpoint.key;
        if configuration.member_count() != 2 || !configuration.is_member(me) {
            return None;
        }
        let key = configuration.all_members().find(|key| *key != me)?;
        let is_silent = self
            .autopilot
            .has_been(key, false, Duration::ZERO, self.now);
        if is_silent && !configuration.is_voter(key) && !self.reaches(key, &self.called(key)) {
            let peer = self.called(key);
            return Some(Trouble::Alone { peer });
        }
        let theirs = self.endpoint.peers.tiebreaker(key)?;
        let other = self
            .name_of(key)
            .filter(|_| theirs != self.endpoint.tiebreaker)?;
        Some(Trouble::OtherTiebreaker { other, ours })
    }
}

/// How long a peer is silent before it is fenced.
fn fence_patience(raft: &Raft) -> Duration {
    let timeout = raft.election_timeout();
    timeout + timeout.min(FENCE_RECOVERY)
}
