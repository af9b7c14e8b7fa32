//! Describes the node's situation to `pair`, and carries out its actions.

use std::time::Duration;

use protocol::channel::endpoint::{Endpoint, Publish};
use protocol::channel::keys::Nonces;
use protocol::channel::link::Link;
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::{Body, Hello, PairStatus, Tiebreaker, Write};
use raft::{MemberChange, NodeKey, Time};

use super::split_brain::situation;
use crate::context::Phase;
use crate::interface::{Effect, Event, TransferReason};
use crate::pair::flag::Flag;
use crate::pair::tiebreak::{self, Owner};
use crate::pair::{Action, Pair, PairEvent, Situation};
use crate::presence::Interest;
use crate::replica::Replica;
use crate::trouble::Trouble;

macro_rules! pair_situation {
    ($node:ident) => {
        Situation {
            node: situation!($node),
            split_brain: &$node.split_brain,
            backing: &$node.backing,
            peers: &$node.cx.endpoint.peers,
            requests: &$node.cx.requests,
            ring: &$node.cx.endpoint.ring,
            other_key: $node.announcer.nodes_with_other_key(),
            reaches_broker: $node.cx.reaches_broker(),
            machine: $node.announcer.machine(),
            hosts_broker: $node.announcer.hosts_broker(),
            is_cut_off: $node.cx.live.is_empty(),
            is_leaving: $node.steering.is_leaving() || $node.interest() == Interest::Stopping,
            is_transferring: $node.steering.is_transferring(),
            has_hung_disk: $node.disk.is_hung(),
            disk_wait: $node.disk.wait($node.cx.now),
        }
    };
}

impl Replica {
    /// The tiebreaker that this node was started with.
    pub fn tiebreaker(&self) -> Option<Tiebreaker> {
        self.pair.as_ref().map(Pair::kind)
    }

    /// The status of this node's tiebreaker, if it has one.
    pub fn pair_status(&self) -> Option<PairStatus> {
        self.ask_pair(|pair, node| {
            Some(pair.status(node, self.no_quorum().as_ref(), self.set_aside.clone()))
        })
    }

    /// Returns the pair's answer, or the default for a node without a tiebreaker.
    pub(super) fn ask_pair<T: Default>(
        &self,
        question: impl FnOnce(&Pair, &Situation<'_>) -> T,
    ) -> T {
        match &self.pair {
            Some(pair) => question(pair, &pair_situation!(self)),
            None => T::default(),
        }
    }

    /// Gives the pair an input, and carries out the actions that follow.
    pub(super) fn with_pair(&mut self, input: impl FnOnce(&mut Pair, &Situation<'_>, &mut Nonces)) {
        if self.pair.is_none() {
            return;
        }
        let node = pair_situation!(self);
        let Some(pair) = &mut self.pair else { return };
        input(pair, &node, &mut self.cx.endpoint.nonces);
        for action in pair.take_actions() {
            self.carry_out_for_pair(action);
        }
    }

    /// Whether this node has a tiebreaker, and the cluster has too few voters to do without.
    pub(super) fn is_in_pair(&self) -> bool {
        self.pair.as_ref().is_some_and(Pair::has_peer)
    }

    pub(super) fn is_fencing(&self) -> bool {
        self.pair.as_ref().is_some_and(Pair::is_fencing)
    }

    /// Whether new claims must wait, because the peer could take over before they end.
    pub(crate) fn awaits_permit(&self) -> bool {
        let pair = self.pair.as_ref();
        pair.is_some_and(|pair| {
            pair.awaits_permit(Duration::MAX, self.cx.raft.as_ref(), self.cx.now)
        })
    }

    pub(super) fn lacks_permit_for_lease(&self) -> bool {
        let both = self.pair.as_ref().zip(self.cx.raft.as_ref());
        both.is_some_and(|(pair, raft)| {
            pair.awaits_permit(
                raft.configuration().settings.lease(),
                Some(raft),
                self.cx.now,
            )
        })
    }

    /// Whether this node is the only voter of a pair, and keeps working when it has no session.
    pub fn may_work_offline(&self) -> bool {
        self.pair.as_ref().is_some_and(Pair::may_work_offline)
    }

    /// Whether this node has a session, or works without one.
    pub(super) fn can_work(&self) -> bool {
        !self.cx.live.is_empty() || self.may_work_offline()
    }

    /// The time at which a member of a pair starts to run if it still has no session.
    pub(super) fn offline_start(&self) -> Option<Time> {
        let waits = self.cx.phase == Phase::Waiting && self.cx.is_formed();
        self.pair.as_ref().filter(|_| waits).map(Pair::starts_at)
    }

    /// Whether this node stays silent so that its peer can continue alone. With a hung disk, it would block every
    /// write.
    pub(super) fn stands_back(&self) -> bool {
        self.disk.is_hung() && self.ask_pair(Pair::is_ready_to_go_alone)
    }

    pub(super) fn pair_troubles(&self) -> [Option<Trouble>; 3] {
        let is_silent = |key| self.steering.is_silent(key, self.cx.now);
        let root = self.cx.endpoint.topics.root();
        self.ask_pair(|pair, node| pair.troubles(node, self.no_quorum().as_ref(), root, is_silent))
    }

    // Votes.

    pub(super) fn count_pairing(&mut self, changes: &[MemberChange]) {
        if let Some(count) = self.ask_pair(|pair, node| pair.count_pairing(node, changes)) {
            self.cx.propose_own(Write::Own(vec![count]));
            let proposals = std::mem::take(&mut self.cx.consensus.proposals);
            self.consensus(raft::Input::Propose(proposals));
        }
    }

    // Inputs.

    /// A frame that is sealed with the cluster key has come on this topic.
    pub(super) fn note_meeting(&mut self, over: Link, topic: &Topic) {
        if let Topic::Broadcast { from } | Topic::Unicast { from, .. } = topic
            && over == Link::FIRST
            && self.pair.as_ref().is_some_and(Pair::awaits_meeting)
        {
            self.with_pair(|pair, node, _| pair.on_met(node, from));
        }
    }

    /// A session with a broker has begun or ended, or the cluster key has changed.
    pub(super) fn on_pair_session(&mut self, was_cut_off: bool) {
        if let Some(pair) = &mut self.pair {
            pair.on_session(was_cut_off, self.cx.now);
        }
    }

    pub(crate) fn on_peer_hello(&mut self, from: &Name, key: NodeKey, hello: &Hello) {
        self.with_pair(|pair, node, _| pair.on_hello(node, from, key, hello));
    }

    pub(super) fn on_flag(&mut self, owner: &Name, payload: &[u8], is_read: bool) {
        let Endpoint { ring, topics, .. } = &self.cx.endpoint;
        let flag = Flag::parse(ring, &topics.flag(owner), payload);
        self.with_pair(|pair, node, _| pair.on_flag(node, owner, flag, is_read));
    }

    // Each step. Each part sees what the actions of the one before have changed.

    pub(super) fn keep_timed_take_over(&mut self) {
        if self.cx.phase == Phase::Running {
            self.with_pair(|pair, node, _| pair.keep_timed_take_over(node));
        }
    }

    pub(super) fn keep_lone(&mut self) {
        let could_work = self.can_work();
        self.with_pair(|pair, node, _| pair.keep_lone(node));
        if self.can_work() != could_work {
            self.lease_at_cut_off = None;
            self.announce_sessions();
            self.watch_quorum();
            self.cx.event(Event::StatusChanged);
        }
    }

    pub(super) fn keep_pair(&mut self) {
        if self.cx.raft.is_none() {
            return;
        }
        self.with_pair(|pair, node, _| pair.follow_peer(node));
        self.with_pair(|pair, node, _| pair.watch_standby(node));
        let active = self.ask_pair(Pair::active_peer);
        let successor = active.filter(|key| {
            self.steering.may_hand_over_to(&self.cx, *key)
                && !self.server.has_doubtful_claim(&self.cx)
        });
        self.with_pair(|pair, node, _| pair.follow_services(node, successor));
        self.with_pair(Pair::advance_tiebreak);
        self.with_pair(|pair, node, _| pair.report_readiness(node));
    }

    // Actions.

    fn carry_out_for_pair(&mut self, action: Action) {
        match action {
            Action::Tiebreak(action, peer) => self.carry_out_tiebreak(action, peer),
            Action::SetPatience(patience) => {
                let Some(raft) = &mut self.cx.raft else {
                    return;
                };
                let before = raft.quorum_timeout();
                raft.set_quorum_patience(patience);
                // The patience shrinks when the link turns out to be fast again, and may then be over already.
                if raft.leads() && raft.quorum_timeout() < before {
                    self.consensus(raft::Input::Tick);
                }
            }
            Action::HandOver(to) => self.hand_over(to, TransferReason::Services),
            Action::Ask(rivals) => {
                for (rival, key) in rivals {
                    self.send_hello(&rival, key, true);
                }
                self.probe();
                let probe = self.cx.endpoint.last_out().cloned().unwrap_or_default();
                self.with_pair(|pair, node, _| pair.on_asked(node, probe));
            }
            Action::ReadHint => self
                .cx
                .effects
                .push(Effect::Read(self.cx.endpoint.topics.leader())),
            Action::Propose(writes) => drop(self.cx.propose_own(Write::Own(writes))),
            Action::TakeOver(event) => self.take_over_for_pair(event),
            Action::SaveNotes(file) => self.cx.effects.push(Effect::SavePairNotes(file)),
            Action::Report(event) => self.cx.event(Event::Pair(event)),
            Action::StatusChanged => self.cx.event(Event::StatusChanged),
        }
    }

    fn carry_out_tiebreak(&mut self, action: tiebreak::Action, peer: Option<(NodeKey, Name)>) {
        use tiebreak::Action;
        let Endpoint {
            topics, name, ring, ..
        } = &self.cx.endpoint;
        match (action, peer) {
            (Action::Write(flag), _) => {
                let topic = topics.flag(name);
                let payload = flag.sign(ring, &topic);
                let publish = Publish::retained(topic, payload);
                self.cx
                    .effects
                    .push(Effect::PublishOver(Link::FIRST, publish));
            }
            (Action::Read(Owner::Own), _) => self.cx.effects.push(Effect::Read(topics.flag(name))),
            (Action::Probe, _) => self.probe(),
            (Action::CancelFence, _) => self.cx.effects.push(Effect::CancelFence),
            (_, None) => {}
            (Action::Read(Owner::Peer), Some((_, peer))) => {
                self.cx.effects.push(Effect::Read(topics.flag(&peer)));
            }
            (Action::Send(pairing), Some((_, peer))) => {
                self.cx.endpoint.send(&peer, &Body::Pairing(pairing));
            }
            (Action::Fence { is_repeated }, Some((_, peer))) => {
                let delay = u32::from(is_repeated) * crate::pair::RECONNECT_GRACE;
                self.cx.effects.push(Effect::Fence(peer, delay));
            }
            (Action::GoAlone, Some((key, peer))) => {
                let (peer, by) = (peer.to_string(), self.tiebreaker());
                self.go_alone(
                    raft::Input::GoAlone(key),
                    Event::Pair(PairEvent::GoesAlone { peer, by }),
                );
            }
        }
    }

    pub(super) fn watch_quorum(&mut self) {
        let is_fencing = self.is_fencing();
        self.voter_monitor.watch_quorum(&self.cx, is_fencing);
    }
}
